// The keys of the v2 API. It has no history, and its values are text.

import { useState } from "preact/hooks";
import { ApiError, callV2, logInToV2 } from "../api.ts";
import { type Bytes, fromText, parseKey, showKey, toText } from "../bytes.ts";
import { useCluster, useLoad } from "../cluster.ts";
import { Action } from "../components/dialog.tsx";
import { GoToKey } from "../components/key-actions.tsx";
import { LoginForm } from "../components/login.tsx";
import { Field, Heading } from "../components/parts.tsx";
import { type Item, type Source, Tree } from "../components/tree.tsx";
import { size } from "../format.ts";
import type { V2Node } from "../messages.ts";
import { go, link, type Query } from "../router.ts";
import { DirectoryPane } from "./v2/directory.tsx";
import { KeyPane } from "./v2/key.tsx";
import { flatten, read, readAll } from "./v2/nodes.ts";

const PAGE_KEYS = 100;

const directoryOf = (key: Bytes): Bytes => key.slice(0, key.lastIndexOf("/") + 1);

/** A page begins after a name. This one sorts just before the child of `directory` that leads to `key`. */
function justBefore(directory: Bytes, key: Bytes): Bytes {
  const [name = ""] = key.slice(directory.length).split("/");
  const last = name.charCodeAt(name.length - 1);
  return name.slice(0, -1) + (last ? `${String.fromCharCode(last - 1)}\xff` : "");
}

/** The link of the first node that begins with `start`. */
async function find(start: Bytes): Promise<string | undefined> {
  const directory = directoryOf(start);
  const node = (await read(start, false)) ?? (await read(directory, false, justBefore(directory, start)))?.nodes?.[0];
  const name = fromText(node?.key ?? "") + (node?.dir ? "/" : "");
  return name.startsWith(start) ? link("v2", node?.dir ? { prefix: name } : { key: name }) : undefined;
}

export function V2Keys({ query }: { query: Query }) {
  const { tick, overview, refresh } = useCluster();
  const { key, prefix = "/", search = "" } = query;
  const openDirectory = key ? directoryOf(key) : prefix;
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
    pageOfSelection: search ? undefined : (directory) => justBefore(directory, key ?? prefix),
    async list(folder, from) {
      const wanted = (toText(search) ?? "").toLowerCase();
      const matches = (node: V2Node): boolean => !node.dir && (node.key ?? "").toLowerCase().includes(wanted);
      const nodes = search
        ? flatten(await readAll(folder, Boolean(overview.leader)))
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
        <GoToKey folder={openDirectory} find={find} />
        <Action
          label="New key"
          title="New v2 key"
          submit="Continue"
          action={async ({ text }) => go("v2", { key: parseKey(text("key")) })}
        >
          <Field label="Key">
            <input name="key" class="key" required defaultValue={showKey(openDirectory)} />
          </Field>
        </Action>
      </Heading>
      {access.data && (
        <div class={key ? "split has-key" : "split"}>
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
