// The v3 keys: the tree, and beside it the selected key or prefix.

import { useState } from "preact/hooks";
import { call } from "../api.ts";
import { type Bytes, foldersOf, fromBase64, fromText, parseKey, showKey, toBase64 } from "../bytes.ts";
import { useCluster } from "../cluster.ts";
import { Action } from "../components/dialog.tsx";
import { GoToKey } from "../components/key-actions.tsx";
import { Field, Heading } from "../components/parts.tsx";
import { type Item, type Source, Tree } from "../components/tree.tsx";
import { count, size } from "../format.ts";
import type { ListEntry } from "../messages.ts";
import { useWritable } from "../permissions.ts";
import { go, link, type Query } from "../router.ts";
import { KeyPane } from "./keys/key.tsx";
import { PrefixPane } from "./keys/prefix.tsx";

export function Keys({ query }: { query: Query }) {
  const { revision, overview } = useCluster();
  const writable = useWritable();
  const { key, prefix = "", search = "" } = query;
  const [typedSeparator, setSeparator] = useState(localStorage.getItem("separator") ?? "/");
  const chooseSeparator = (typed: string): void => {
    localStorage.setItem("separator", typed);
    setSeparator(typed);
  };
  const separator = typedSeparator || "/";
  const selected = key ?? prefix;
  const folders = foldersOf(selected, fromText(separator));
  const openFolder = key ? (folders.at(-1) ?? "") : prefix;
  const list = (request: object) => call("inspect/list", { separator, serializable: !overview.leader, ...request });
  const item = (entry: ListEntry): Item => {
    const name = fromBase64(entry.key);
    if (entry.is_folder) {
      const note = `${count(entry.keys)}${entry.more_keys ? "+" : ""}`;
      return { key: name, isFolder: true, href: link("keys", { prefix: name }), note };
    }
    return {
      key: name,
      isFolder: false,
      href: link("keys", { key: name, search }),
      note: size(entry.value_bytes),
      version: entry.mod_revision,
    };
  };
  const source: Source = {
    id: JSON.stringify([search, separator]),
    version: revision,
    selected,
    pageOfSelection: search ? undefined : (parent) => folders.find((one) => one.length > parent.length) ?? selected,
    async list(folder, from) {
      const page = await list({ prefix: toBase64(folder), from: toBase64(from), contains: toBase64(search) });
      return { items: (page.entries ?? []).map(item), next: fromBase64(page.next) };
    },
  };
  const find = async (start: Bytes): Promise<string | undefined> => {
    const [first] = (await list({ prefix: toBase64(start), limit: 1 })).entries ?? [];
    if (!first) return undefined;
    if (start.endsWith(fromText(separator))) return link("keys", { prefix: start });
    return link("keys", { [first.is_folder ? "prefix" : "key"]: fromBase64(first.key) });
  };
  return (
    <>
      <Heading title="Keys">
        <GoToKey folder={openFolder} find={find} />
        {writable.hasAny && (
          <Action
            label="New key"
            title="New key"
            submit="Continue"
            action={async ({ text }) => go("keys", { key: parseKey(text("key")) })}
          >
            <Field label="Key">
              <input name="key" class="key" required defaultValue={showKey(openFolder)} />
            </Field>
            <p class="muted">Write other bytes as \x00, and a backslash as \\.</p>
          </Action>
        )}
      </Heading>
      <div class={key ? "split has-key" : "split"}>
        <Tree
          root=""
          source={source}
          search={showKey(search)}
          onSearch={(text) => go("keys", { ...query, search: parseKey(text) })}
        >
          <label class="separator">
            Separator
            <input
              class="key"
              placeholder="/"
              maxLength={4}
              value={typedSeparator}
              onInput={(event) => chooseSeparator(event.currentTarget.value)}
            />
          </label>
        </Tree>
        <section class="card detail" aria-label="Selection">
          {key ? (
            <KeyPane key={key} name={key} query={query} canWrite={writable.hasKey(key)} />
          ) : (
            <PrefixPane key={prefix} prefix={prefix} separator={fromText(separator)} writable={writable} />
          )}
        </section>
      </div>
    </>
  );
}
