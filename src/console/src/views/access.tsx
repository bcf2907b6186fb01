// The users and roles of the v3 API. A user without the role root sees only itself and its roles.

import { useState } from "preact/hooks";
import { call, change } from "../api.ts";
import { fromBase64, parseKey, prefixRange, showRange, toBase64, toText } from "../bytes.ts";
import { useCluster, useLoad } from "../cluster.ts";
import { Action, type Values } from "../components/dialog.tsx";
import { Card, Field, Heading, Notice, Pager, Show } from "../components/parts.tsx";
import { Table } from "../components/table.tsx";
import type { Permission } from "../messages.ts";

const PAGE_NAMES = 25;
const ACCESS = { READ: "Read", WRITE: "Write", READWRITE: "Read and write" };

/** One page of `names`, each with what `load` returns for it. */
function usePage<T>(names: string[], version: unknown, load: (name: string) => Promise<T>) {
  const [page, setPage] = useState(0);
  const shown = names.slice(page * PAGE_NAMES, (page + 1) * PAGE_NAMES);
  const loaded = useLoad(String(page), `${version}${shown}`, () =>
    Promise.all(shown.map(async (name) => ({ name, details: await load(name) }))),
  );
  const pager = (
    <Pager
      onPrevious={page ? () => setPage(page - 1) : undefined}
      onNext={(page + 1) * PAGE_NAMES < names.length ? () => setPage(page + 1) : undefined}
    />
  );
  return { loaded, pager };
}

const input = (label: string, name: string, type: "text" | "password" = "text", required = true) => (
  <Field label={label}>
    {type === "text" ? (
      <input name={name} required={required} autocomplete="off" />
    ) : (
      <input name={name} type="password" required={required} autocomplete="new-password" />
    )}
  </Field>
);

const deletion = (kind: string, name: string, request: object) => (
  <Action
    label="Delete"
    isSmall
    title={`Delete ${kind}`}
    submit="Delete"
    isDangerous
    action={() => change(`auth/${kind}/delete`, request)}
  >
    <p class="key">{name}</p>
  </Action>
);

interface Props {
  users: string[];
  roles: string[];
  isRoot: boolean;
  version: unknown;
}

function Users({ users, roles, isRoot, version }: Props) {
  const { loaded, pager } = usePage(
    users,
    version,
    async (name) => (await call("auth/user/get", { name })).roles ?? [],
  );
  const add = ({ text }: Values) =>
    change("auth/user/add", {
      name: text("name"),
      password: text("password"),
      options: { no_password: !text("password") },
    });
  const row = ({ name, details }: { name: string; details: string[] }) => [
    <b key="name">{name}</b>,
    <div key="roles" class="chips">
      {details.map((role) => (
        <span key={role} class="badge">
          {role}
          {isRoot && (
            <Action
              label="×"
              name={`Revoke ${role} from ${name}`}
              isSmall
              title="Revoke role"
              submit="Revoke"
              isDangerous
              action={() => change("auth/user/revoke", { name, role })}
            >
              <p>
                The user {name} loses the role {role}.
              </p>
            </Action>
          )}
        </span>
      ))}
    </div>,
    isRoot && (
      <div key="actions" class="actions">
        <Action
          label="Grant role"
          isSmall
          title={`Grant a role to ${name}`}
          submit="Grant"
          action={({ text }) => change("auth/user/grant", { user: name, role: text("role") })}
        >
          <Field label="Role">
            <select name="role">
              {[...new Set([...roles, "root"])]
                .filter((role) => !details.includes(role))
                .map((role) => (
                  <option key={role} value={role}>
                    {role}
                  </option>
                ))}
            </select>
          </Field>
        </Action>
        <Action
          label="Password"
          isSmall
          title={`Change the password of ${name}`}
          submit="Change"
          action={({ text }) => change("auth/user/changepw", { name, password: text("password") })}
        >
          {input("New password", "password", "password")}
        </Action>
        {deletion("user", name, { name })}
      </div>
    ),
  ];
  const actions = isRoot && (
    <Action label="New user" title="New user" submit="Create" action={add}>
      {input("Name", "name")}
      {input("Password", "password", "password", false)}
      <p class="muted">A user without a password logs in with a client certificate.</p>
    </Action>
  );
  return (
    <Card title="Users" actions={actions}>
      <Show of={loaded}>{(page) => <Table wraps head={["User", "Roles", "#"]} rows={page.map(row)} />}</Show>
      {pager}
    </Card>
  );
}

function Roles({ roles, isRoot, version }: Props) {
  const { loaded, pager } = usePage(roles, version, async (role) =>
    role === "root" ? [] : ((await call("auth/role/get", { role })).perm ?? []),
  );
  const grant = (name: string, { text, data }: Values) => {
    const key = parseKey(text("key"));
    if (!key && !data.has("prefix")) throw new Error("A permission for a single key needs its name.");
    // etcd writes the start of all keys as a zero byte.
    const range = data.has("prefix") ? prefixRange(key === "\0" ? "" : key) : { key: toBase64(key) };
    return change("auth/role/grant", {
      name,
      perm: { permType: text("access"), ...range },
    });
  };
  const permission = (role: string, { permType = "READ", key, range_end }: Permission) => {
    const range = showRange(fromBase64(key), fromBase64(range_end));
    return (
      <span key={`${key} ${range_end}`} class="badge">
        {ACCESS[permType as keyof typeof ACCESS]} <span class="key">{range}</span>
        {isRoot && (
          <Action
            label="×"
            name={`Revoke ${range} from ${role}`}
            isSmall
            title="Revoke permission"
            submit="Revoke"
            isDangerous
            action={() => change("auth/role/revoke", { role, key, range_end })}
          >
            <p>
              The role {role} loses its permission for <span class="key">{range}</span>.
            </p>
          </Action>
        )}
      </span>
    );
  };
  const row = ({ name, details }: { name: string; details: Permission[] }) => [
    <b key="name">{name}</b>,
    <div key="permissions" class="chips">
      {name === "root" ? "Everything" : details.map((one) => permission(name, one))}
    </div>,
    isRoot && name !== "root" && (
      <div key="actions" class="actions">
        <Action
          label="Grant permission"
          isSmall
          title={`Grant a permission to ${name}`}
          submit="Grant"
          action={(values) => grant(name, values)}
        >
          {input("Key", "key", "text", false)}
          <label>
            <input type="checkbox" name="prefix" defaultChecked /> All keys with this prefix
          </label>
          <p class="muted">An empty prefix grants all keys.</p>
          <Field label="Access">
            <select name="access">
              {Object.entries(ACCESS).map(([value, label]) => (
                <option key={value} value={value}>
                  {label}
                </option>
              ))}
            </select>
          </Field>
        </Action>
        {deletion("role", name, { role: name })}
      </div>
    ),
  ];
  const actions = isRoot && (
    <Action
      label="New role"
      title="New role"
      submit="Create"
      action={({ text }) => change("auth/role/add", { name: text("name") })}
    >
      {input("Name", "name")}
    </Action>
  );
  return (
    <Card title="Roles" actions={actions}>
      <Show of={loaded}>{(page) => <Table wraps head={["Role", "Permissions", "#"]} rows={page.map(row)} />}</Show>
      {pager}
    </Card>
  );
}

export function Access() {
  const { overview, tick, changes } = useCluster();
  const isRoot = overview.is_root === true;
  const version = `${changes} ${Math.floor(tick / 10)}`;
  const names = useLoad(String(isRoot), version, async () => {
    const name = toText(fromBase64(overview.user)) ?? "";
    if (!isRoot) return { users: [name], roles: (await call("auth/user/get", { name })).roles ?? [], version };
    const [{ users = [] }, { roles = [] }] = await Promise.all([call("auth/user/list"), call("auth/role/list")]);
    return { users, roles, version };
  });
  return (
    <>
      <Heading title="Users and roles" />
      {!overview.auth_enabled && (
        <Notice kind="warn">
          <span>
            Authentication is disabled, so every client has all permissions. Create the user root with the role root,
            and run <code>quoratectl auth enable</code>.
          </span>
        </Notice>
      )}
      <Show of={names}>
        {(found) => (
          <>
            <Users {...found} isRoot={isRoot} />
            <Roles {...found} isRoot={isRoot} />
          </>
        )}
      </Show>
    </>
  );
}
