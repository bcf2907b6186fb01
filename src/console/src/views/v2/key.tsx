// One v2 key: its value, and what can be done with it.

import { type Bytes, fromText, shortKey, toText } from "../../bytes.ts";
import { useCluster, useLoad } from "../../cluster.ts";
import { Action, type Values } from "../../components/dialog.tsx";
import { DeleteKey, Rename, unlessChanged } from "../../components/key-actions.tsx";
import { Field, Show } from "../../components/parts.tsx";
import { ValueEditor } from "../../components/value.tsx";
import { count, duration } from "../../format.ts";
import type { V2Node } from "../../messages.ts";
import { go } from "../../router.ts";
import { DirectoryExpiry, DirectoryPane } from "./directory.tsx";
import { deleteIfUnchanged, read, renameIfUnchanged, ttlOf, writeIfUnchanged } from "./nodes.ts";

export function KeyPane({ name }: { name: Bytes }) {
  const { tick, overview, canWrite } = useCluster();
  const loaded = useLoad(name, tick, () => read(name, Boolean(overview.leader)));
  const save = (value: Bytes, version: string): Promise<boolean> =>
    writeIfUnchanged(name, Number(version), { value: toText(value) ?? "" }).then(Boolean);
  return (
    <Show of={loaded}>
      {(node) => {
        if (node?.dir) return <DirectoryPane name={name} />;
        const stored = {
          value: fromText(node?.value ?? ""),
          version: String(node?.modifiedIndex ?? 0),
          expires: ttlOf(node) > 0,
        };
        return (
          <>
            <header>
              <div>
                <h2 class="key">{shortKey(name)}</h2>
                <p class="muted">{facts(node)}</p>
                <DirectoryExpiry name={name} />
              </div>
              {node && <Actions name={name} node={node} />}
            </header>
            <ValueEditor name={name} stored={stored} save={save} canWrite={canWrite} isTextOnly />
          </>
        );
      }}
    </Show>
  );
}

function facts(node: V2Node | null): string {
  if (!node) return "This key does not exist.";
  const expiry = ttlOf(node) ? ` · expires in ${duration(ttlOf(node))}` : "";
  return `created at index ${count(node.createdIndex)} · changed at index ${count(node.modifiedIndex)}${expiry}`;
}

function Actions({ name, node }: { name: Bytes; node: V2Node }) {
  const setTtl = ({ text }: Values): Promise<void> =>
    unlessChanged(writeIfUnchanged(name, node.modifiedIndex ?? 0, { ttl: Number(text("ttl")) }).then(Boolean));
  const rename = (to: Bytes): Promise<void> =>
    unlessChanged(renameIfUnchanged(name, node, to)).then(() => go("v2", { key: to }));
  return (
    <div class="actions">
      <Action label="Set TTL" title="Set TTL" submit="Set" action={setTtl}>
        <Field label="TTL in seconds">
          <input name="ttl" type="number" min="1" defaultValue={String(ttlOf(node) || "")} />
        </Field>
        <p class="muted">Leave it empty, and the key has no TTL of its own.</p>
      </Action>
      <Rename title="Rename key" name={name} rename={rename}>
        The key keeps its value and its TTL. For a moment, clients can see both names.
      </Rename>
      <DeleteKey name={name} remove={() => deleteIfUnchanged(name, node)} />
    </div>
  );
}
