// One v3 key: its value, its history, and what can be done with it.

import { call } from "../../api.ts";
import { type Bytes, fromBase64, shortKey, toBase64 } from "../../bytes.ts";
import { useCluster, useLoad } from "../../cluster.ts";
import { DeleteKey, Rename } from "../../components/key-actions.tsx";
import { Show } from "../../components/parts.tsx";
import { ValueEditor } from "../../components/value.tsx";
import { count, plural, size } from "../../format.ts";
import type { KeyValue } from "../../messages.ts";
import { go, link, type Query } from "../../router.ts";
import { History } from "./history.tsx";
import { LeaseOfKey, leaveLease, SetLease } from "./lease.tsx";
import { renameKey } from "./rename.ts";
import { writeIfUnchanged } from "./write.ts";

function facts(pair: KeyValue | null): string {
  if (!pair) return "This key does not exist.";
  const revisions = `created in revision ${count(pair.create_revision)} · changed in revision ${count(pair.mod_revision)}`;
  return `${size(fromBase64(pair.value).length)} · ${plural(pair.version, "write")} · ${revisions}`;
}

export function KeyPane({ name, query, canWrite }: { name: Bytes; query: Query; canWrite: boolean }) {
  const { revision, overview } = useCluster();
  const key = toBase64(name);
  const read = async (request: object): Promise<KeyValue | null> =>
    (await call("kv/range", { key, serializable: !overview.leader, ...request })).kvs?.[0] ?? null;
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
              <p class="muted">
                {facts(pair)}
                {pair?.lease && <LeaseOfKey id={pair.lease} />}
              </p>
            </div>
            {pair && canWrite && (
              <div class="actions">
                <SetLease pair={pair} />
                <Rename
                  title="Rename key"
                  name={name}
                  rename={(to) => renameKey(pair, to).then(() => go("keys", { key: to }))}
                >
                  The key keeps its value and its lease. Its history stays with the old name, whose watchers see a
                  deletion.
                </Rename>
                <DeleteKey name={name} remove={() => leaveLease(pair, { deletes: true })} />
              </div>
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
            <History name={name} pair={pair} query={query} canWrite={canWrite} />
          ) : (
            <ValueEditor
              name={name}
              stored={{
                value: fromBase64(pair?.value),
                version: String(pair?.mod_revision ?? 0),
                expires: Boolean(pair?.lease),
              }}
              canWrite={canWrite}
              save={(value, version) => writeIfUnchanged({ key: name, revision: version, value })}
            />
          )}
        </>
      )}
    </Show>
  );
}
