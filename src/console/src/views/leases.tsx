// Leases, and the locks and elections that are built on them.

import { useState } from "preact/hooks";
import { call, change } from "../api.ts";
import { type Bytes, fromBase64, shortKey } from "../bytes.ts";
import { useCluster, useLoad } from "../cluster.ts";
import { Action } from "../components/dialog.tsx";
import { Card, Heading, KeyLink, Meter, Pager, Show } from "../components/parts.tsx";
import { countCell, ranked, Table } from "../components/table.tsx";
import { duration, hexId, num, parseLeaseId } from "../format.ts";
import type { Int, QueueEntry } from "../messages.ts";
import { link, type Query } from "../router.ts";

/** The entries of each name. The first holds the lock, or leads. */
function queues(entries: QueueEntry[]): [Bytes, QueueEntry[]][] {
  const byName = new Map<Bytes, QueueEntry[]>();
  for (const entry of entries) {
    const name = fromBase64(entry.key).replace(/[^/]*$/, "");
    byName.set(name, [...(byName.get(name) ?? []), entry]);
  }
  return [...byName];
}

function Leader({ entry }: { entry: QueueEntry }) {
  const { tick } = useCluster();
  const value = useLoad(
    entry.key,
    Math.floor(tick / 10),
    async () => (await call("kv/range", { key: entry.key })).kvs?.[0]?.value,
  );
  return <span class="key">{shortKey(fromBase64(value.data))}</span>;
}

function Revoke({ id }: { id: Int }) {
  return (
    <Action
      label="Revoke"
      isSmall
      title="Revoke lease"
      submit="Revoke"
      isDangerous
      action={() => change("lease/revoke", { ID: id })}
    >
      <p>
        This deletes all keys of the lease <span class="key">{hexId(id)}</span>. Its client loses its locks, and may not
        notice at once.
      </p>
    </Action>
  );
}

export function Leases({ query }: { query: Query }) {
  const { tick } = useCluster();
  const [starts, setStarts] = useState<Int[]>([]);
  const only = parseLeaseId(query.id ?? "");
  const from = only ?? starts.at(-1) ?? 0;
  const loaded = useLoad(String(from), tick, () => call("inspect/leases", { from }));
  return (
    <>
      <Heading
        title="Leases and locks"
        note={
          only && (
            <>
              Only the lease {hexId(only)} · <a href={link("leases")}>Show all</a>
            </>
          )
        }
      />
      <Show of={loaded}>
        {({ leases = [], queued = [], next }) => (
          <>
            <Card title="Locks and elections">
              <Table
                wraps
                head={["Name", "Kind", "Leader", "Holder's lease", "#Waiting"]}
                rows={queues(queued)
                  .filter(([, entries]) => !only || entries.some(({ lease }) => lease === only))
                  .map(([name, [first, ...waiting]]) => [
                    <KeyLink key="name" name={name} isFolder />,
                    <span key="kind" class="badge">
                      {first?.value_bytes ? "Election" : "Lock"}
                    </span>,
                    first?.value_bytes && <Leader key="leader" entry={first} />,
                    <span key="lease" class="key">
                      {hexId(first?.lease)}
                    </span>,
                    countCell(waiting.length),
                  ])}
              />
            </Card>
            <Card title="Leases">
              <Table
                wraps
                empty={only ? "This lease has ended, or has keys that you may not read." : undefined}
                head={["ID", "Keys", "#Remaining", "#TTL", "#"]}
                rows={leases
                  .filter(({ id }) => !only || id === only)
                  .map((lease) => [
                    <span key="id" class="key">
                      {hexId(lease.id)}
                    </span>,
                    <div key="keys" class="stack">
                      {lease.keys?.map((key) => (
                        <KeyLink key={key} name={fromBase64(key)} />
                      ))}
                      {lease.more_keys && <span class="muted">and more</span>}
                    </div>,
                    ranked(
                      lease.remaining_secs,
                      <Meter share={num(lease.remaining_secs) / num(lease.granted_secs)}>
                        {num(lease.remaining_secs) < 0 ? "unknown" : duration(num(lease.remaining_secs))}
                      </Meter>,
                    ),
                    ranked(lease.granted_secs, duration(num(lease.granted_secs))),
                    <Revoke key="revoke" id={lease.id} />,
                  ])}
              />
              {!only && (
                <Pager
                  onPrevious={starts.length ? () => setStarts(starts.slice(0, -1)) : undefined}
                  onNext={next ? () => setStarts([...starts, next]) : undefined}
                />
              )}
            </Card>
          </>
        )}
      </Show>
    </>
  );
}
