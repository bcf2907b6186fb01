// The keys of the v2 API. It has no history, and its values are text.

import { useState } from "preact/hooks";
import { ApiError, callV2, logInToV2 } from "../api.ts";
import { type Bytes, fromText, parseKey, shortKey, showKey, toText } from "../bytes.ts";
import { useCluster, useLoad } from "../cluster.ts";
import { Action, FormDialog, openDialog } from "../components/dialog.tsx";
import { LoginForm } from "../components/login.tsx";
import { Field, Heading, Show } from "../components/parts.tsx";
import { ExportDialog, type Import, ImportDialog } from "../components/transfer.tsx";
import { type Item, type Source, Tree } from "../components/tree.tsx";
import { ValueEditor } from "../components/value.tsx";
import { count, duration, plural, size } from "../format.ts";
import type { V2Node } from "../messages.ts";
import { go, link, type Query } from "../router.ts";

const PAGE_KEYS = 100;
const NOT_FOUND = 100;
/** The key has changed, is missing, or exists. */
const CONFLICTS = [NOT_FOUND, 101, 105];

const hasCode = (error: unknown, codes: number[]): boolean =>
  error instanceof ApiError && codes.includes(error.v2Code ?? 0);
const flatten = (node: V2Node): V2Node[] => (node.nodes ?? []).flatMap((child) => [child, ...flatten(child)]);
const readAll = (directory: Bytes): Promise<V2Node> => callV2("GET", directory, { recursive: "true", quorum: "true" });

/** Returns false if the condition among `fields` does not hold. */
const put = (key: Bytes, fields: Record<string, string>): Promise<boolean> =>
  callV2("PUT", key, fields).then(
    () => true,
    (error: Error) => (hasCode(error, CONFLICTS) ? false : Promise.reject(error)),
  );

export function V2Keys({ query }: { query: Query }) {
  const { tick, refresh } = useCluster();
  const { key, prefix = "/", search = "" } = query;
  const [logins, setLogins] = useState(0);
  const access = useLoad(String(logins), 0, () =>
    callV2("GET", key ?? prefix, {}, "\xff").catch((error: Error) => error),
  );
  const item = (node: V2Node): Item => {
    const name = fromText(node.key ?? "");
    if (node.dir) return { key: `${name}/`, isFolder: true, href: link("v2", { prefix: `${name}/` }) };
    return {
      key: name,
      isFolder: false,
      href: link("v2", { key: name, search }),
      note: size(fromText(node.value ?? "").length),
      version: node.modifiedIndex,
    };
  };
  const source: Source = {
    id: search,
    // A search reads all keys, so it does not follow changes.
    version: search || tick,
    selected: key ?? prefix,
    async list(folder, from) {
      const wanted = (toText(search) ?? "").toLowerCase();
      const matches = (node: V2Node): boolean => !node.dir && (node.key ?? "").toLowerCase().includes(wanted);
      const nodes = search
        ? flatten(await readAll(folder))
            .filter(matches)
            .slice(Number(from))
        : ((await callV2("GET", folder, {}, from)).nodes ?? []);
      const next = search
        ? String(Number(from) + PAGE_KEYS)
        : fromText(nodes[PAGE_KEYS - 1]?.key?.split("/").at(-1) ?? "");
      return { items: nodes.slice(0, PAGE_KEYS).map(item), next: nodes.length > PAGE_KEYS ? next : undefined };
    },
  };
  if (access.data instanceof ApiError && access.data.status === 401) {
    const logIn = async (name: string, password: string): Promise<void> => {
      logInToV2(name, password);
      await callV2("GET", key ?? prefix, {}, "\xff");
      setLogins(logins + 1);
      refresh();
    };
    return <LoginForm title="Log in to the v2 API" logIn={logIn} />;
  }
  if (access.data instanceof ApiError && access.data.status === 501) {
    return <Heading title="v2 keys" note="This member does not serve the v2 API. The flag --enable-v2 turns it on." />;
  }
  return (
    <>
      <Heading title="v2 keys">
        <Action
          label="New key"
          title="New v2 key"
          submit="Continue"
          action={async ({ text }) => go("v2", { key: parseKey(text("key")) })}
        >
          <Field label="Key">
            <input name="key" class="key" required defaultValue={showKey(key ? key.replace(/[^/]*$/, "") : prefix)} />
          </Field>
        </Action>
      </Heading>
      {access.data && (
        <div class="split">
          <Tree
            root="/"
            source={source}
            search={showKey(search)}
            onSearch={(text) => go("v2", { ...query, search: parseKey(text) })}
          />
          <section class="card detail" aria-label="Selection">
            {key ? <KeyPane key={key} name={key} /> : <DirectoryPane name={prefix} />}
          </section>
        </div>
      )}
    </>
  );
}

function KeyPane({ name }: { name: Bytes }) {
  const { tick } = useCluster();
  const read = (): Promise<V2Node | null> =>
    callV2("GET", name, { quorum: "true" }, "\xff").catch((error: Error) =>
      hasCode(error, [NOT_FOUND]) ? null : Promise.reject(error),
    );
  return (
    <Show of={useLoad(name, tick, read)}>
      {(node) => {
        if (node?.dir) return <DirectoryPane name={name} />;
        const expiry = node?.ttl ? ` · expires in ${duration(node.ttl)}` : "";
        const save = (value: Bytes, version: string): Promise<boolean> =>
          put(name, {
            value: toText(value) ?? "",
            ...(version === "0" ? { prevExist: "false" } : { prevIndex: version }),
            // Without a TTL, a write would make the key permanent.
            ...(node?.ttl ? { ttl: String(node.ttl) } : {}),
          });
        return (
          <>
            <header>
              <div>
                <h2 class="key">{shortKey(name)}</h2>
                <p class="muted">
                  {node
                    ? `created at ${count(node.createdIndex)} · changed at ${count(node.modifiedIndex)}${expiry}`
                    : "This key does not exist."}
                </p>
              </div>
              {node && (
                <Action
                  label="Delete"
                  title="Delete key"
                  submit="Delete"
                  isDangerous
                  action={() => callV2("DELETE", name)}
                >
                  <p class="key">{shortKey(name)}</p>
                </Action>
              )}
            </header>
            <ValueEditor
              name={name}
              stored={{ value: fromText(node?.value ?? ""), version: String(node?.modifiedIndex ?? 0) }}
              save={save}
              isTextOnly
            />
          </>
        );
      }}
    </Show>
  );
}

function DirectoryPane({ name }: { name: Bytes }) {
  const { canWrite } = useCluster();
  const write = async (): Promise<string[]> => [JSON.stringify({ node: await readAll(name) }, null, 1)];
  return (
    <>
      <header>
        <h2 class="key">{shortKey(name)}</h2>
        <div class="actions">
          <button onClick={() => openDialog(<ExportDialog what={shortKey(name)} write={write} />)}>Export</button>
          {canWrite && <button onClick={() => openDialog(<ImportDialog read={readExport} />)}>Import</button>}
          {canWrite && name !== "/" && (
            <button onClick={() => openDialog(<DeleteDirectory name={name} />)}>Delete directory</button>
          )}
        </div>
      </header>
      <p class="empty">Choose a key in the tree. Names that begin with an underscore are hidden, as in the v2 API.</p>
    </>
  );
}

function DeleteDirectory({ name }: { name: Bytes }) {
  const counted = useLoad(name, 0, async () => flatten(await readAll(name)).filter((node) => !node.dir).length);
  const remove = async (): Promise<void> => {
    await callV2("DELETE", name, { recursive: "true" });
    go("v2");
  };
  return (
    <FormDialog
      title="Delete directory"
      submit={counted.data === undefined ? undefined : `Delete ${plural(counted.data, "key")}`}
      isDangerous
      action={remove}
    >
      <Show of={counted}>
        {(keys) => (
          <p>
            The directory <span class="key">{shortKey(name)}</span> has <b>{plural(keys, "key")}</b>. Its hidden keys
            are deleted, too.
          </p>
        )}
      </Show>
    </FormDialog>
  );
}

/** Takes the response to a recursive GET. */
function readExport(file: unknown): Import {
  const top = (file as { node?: V2Node } | null)?.node;
  if (!top) throw new Error('The file has no "node". Use an export of this view.');
  const nodes = [top, ...flatten(top)].filter((node) => node.key && !node.nodes?.length);
  const bad = nodes.find((node) => !String(node.key).startsWith("/") || typeof (node.value ?? "") !== "string");
  if (bad) throw new Error(`The entry ${bad.key} needs a key that begins with a slash, and a text as its value.`);
  return {
    keys: nodes.map((node) => fromText(node.key ?? "")),
    async *write(overwrites) {
      for (const { key = "", dir, value = "" } of nodes) {
        yield await put(fromText(key), {
          ...(dir ? { dir: "true" } : { value }),
          ...(overwrites && !dir ? {} : { prevExist: "false" }),
        });
      }
    },
  };
}
