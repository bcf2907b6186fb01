// The v3 keys: the tree, and beside it the selected key or prefix.

import { call, change } from "../api.ts";
import { type Bytes, foldersOf, fromBase64, parseKey, shortKey, showKey, toBase64 } from "../bytes.ts";
import { useCluster, useLoad } from "../cluster.ts";
import { Action } from "../components/dialog.tsx";
import { Field, Heading, Show } from "../components/parts.tsx";
import { type Item, type Source, Tree } from "../components/tree.tsx";
import { ValueEditor } from "../components/value.tsx";
import { count, hexId, plural, size } from "../format.ts";
import type { KeyValue, ListEntry } from "../messages.ts";
import { go, link, type Query } from "../router.ts";
import { History } from "./keys/history.tsx";
import { PrefixPane } from "./keys/prefix.tsx";
import { writeIfUnchanged } from "./keys/write.ts";

export function Keys({ query }: { query: Query }) {
  const { revision } = useCluster();
  const { key, prefix = "", search = "" } = query;
  const item = (entry: ListEntry): Item => {
    const name = fromBase64(entry.key);
    if (entry.is_folder) return { key: name, isFolder: true, href: link("keys", { prefix: name }) };
    return {
      key: name,
      isFolder: false,
      href: link("keys", { key: name, search }),
      note: size(entry.value_bytes),
      version: entry.mod_revision,
    };
  };
  const source: Source = {
    id: search,
    version: revision,
    selected: key ?? prefix,
    async list(folder, from) {
      const page = await call("inspect/list", {
        prefix: toBase64(folder),
        from: toBase64(from),
        contains: toBase64(search),
      });
      return { items: (page.entries ?? []).map(item), next: fromBase64(page.next) };
    },
  };
  return (
    <>
      <Heading title="Keys">
        <Action
          label="New key"
          title="New key"
          submit="Continue"
          action={async ({ text }) => go("keys", { key: parseKey(text("key")) })}
        >
          <Field label="Key">
            <input
              name="key"
              class="key"
              required
              defaultValue={showKey(key ? (foldersOf(key).at(-1) ?? "") : prefix)}
            />
          </Field>
          <p class="muted">Write other bytes as \x00, and a backslash as \\.</p>
        </Action>
      </Heading>
      <div class="split">
        <Tree
          root=""
          source={source}
          search={showKey(search)}
          onSearch={(text) => go("keys", { ...query, search: parseKey(text) })}
        />
        <section class="card detail" aria-label="Selection">
          {key ? <KeyPane key={key} name={key} query={query} /> : <PrefixPane key={prefix} prefix={prefix} />}
        </section>
      </div>
    </>
  );
}

function facts(pair: KeyValue | null): string {
  if (!pair) return "This key does not exist.";
  const lease = pair.lease ? ` · lease ${hexId(pair.lease)}` : "";
  const revisions = `created at ${count(pair.create_revision)} · changed at ${count(pair.mod_revision)}`;
  return `${size(fromBase64(pair.value).length)} · ${plural(pair.version, "write")} · ${revisions}${lease}`;
}

function KeyPane({ name, query }: { name: Bytes; query: Query }) {
  const { revision } = useCluster();
  const key = toBase64(name);
  const read = async (request: object): Promise<KeyValue | null> =>
    (await call("kv/range", { key, ...request })).kvs?.[0] ?? null;
  // The value is read again only if it has changed, because it may be large.
  const head = useLoad(key, revision, async () => (await read({ keys_only: true }))?.mod_revision ?? 0);
  const loaded = useLoad(key, head.data, () => read({}));
  const isHistory = query.tab === "history";
  return (
    <Show of={{ data: loaded.data, error: head.error ?? loaded.error }}>
      {(pair) => (
        <>
          <header>
            <div>
              <h2 class="key">{shortKey(name)}</h2>
              <p class="muted">{facts(pair)}</p>
            </div>
            {pair && (
              <Action
                label="Delete"
                title="Delete key"
                submit="Delete"
                isDangerous
                action={() => change("kv/deleterange", { key })}
              >
                <p class="key">{shortKey(name)}</p>
              </Action>
            )}
          </header>
          <nav class="tabs" aria-label="Key">
            <a href={link("keys", { ...query, tab: "", revision: "" })} aria-current={!isHistory || undefined}>
              Value
            </a>
            <a href={link("keys", { ...query, tab: "history" })} aria-current={isHistory || undefined}>
              History
            </a>
          </nav>
          {isHistory ? (
            <History name={name} pair={pair} query={query} />
          ) : (
            <ValueEditor
              name={name}
              stored={{ value: fromBase64(pair?.value), version: String(pair?.mod_revision ?? 0) }}
              save={(value, version) => writeIfUnchanged(name, value, version, pair?.lease)}
            />
          )}
        </>
      )}
    </Show>
  );
}
