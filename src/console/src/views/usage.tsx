// What fills the store, as a treemap and a table.

import { call } from "../api.ts";
import { type Bytes, foldersOf, fromBase64, shortKey, toBase64 } from "../bytes.ts";
import { useCluster, useLoad } from "../cluster.ts";
import { Card, Heading, Meter, Show } from "../components/parts.tsx";
import { countCell, ranked, sizeCell, Table } from "../components/table.tsx";
import { num, plural, size, totalBytes } from "../format.ts";
import type { Usage } from "../messages.ts";
import { link, type Query } from "../router.ts";
import { childrenOf, linkTo, type Loaded, Treemap } from "./usage/treemap.tsx";

const ROWS_MAX = 50;

/** At the top, it goes into a folder that holds nearly everything, such as `/registry/`. */
async function load(prefix: Bytes | undefined): Promise<Loaded> {
  const usage = await call("inspect/usage", { prefix: toBase64(prefix ?? ""), depth: 2, limit: 400 });
  const [largest] = childrenOf(usage, usage.total);
  const isOnly = prefix === undefined && largest?.is_folder && totalBytes(largest) > 0.99 * totalBytes(usage.total);
  if (!isOnly) return usage;
  const { total, entries } = await load(fromBase64(largest.name));
  // The v2 keys stay those of the top.
  return { ...usage, total, entries };
}

function V2Usage({ total, entries }: { total: Usage; entries: Usage[] }) {
  const row = (entry: Usage) => [
    <a key="name" class="key" href={link("v2", { [entry.is_folder ? "prefix" : "key"]: fromBase64(entry.name) })}>
      {shortKey(fromBase64(entry.name))}
    </a>,
    countCell(entry.keys),
    ranked(entry.bytes, <Meter share={num(entry.bytes) / num(total.bytes)}>{size(entry.bytes)}</Meter>),
  ];
  const top = entries.filter((entry) => entry.level === 1).slice(0, ROWS_MAX);
  return (
    <Card
      title="v2 keys"
      actions={
        <span class="muted">
          {plural(total.keys, "key")}, counting directories · {size(total.bytes)}
        </span>
      }
    >
      <Table head={["Directory or key", "#Keys", "#Size"]} rows={top.map(row)} />
    </Card>
  );
}

export function UsageView({ query }: { query: Query }) {
  const { tick, overview } = useCluster();
  const prefix = query.prefix ?? (query.all ? "" : undefined);
  const loaded = useLoad(`${prefix}`, Math.floor(tick / 10), () => load(prefix));
  const v2Bytes = Math.max(...overview.members.map((member) => num(member.v2_bytes)));
  return (
    <>
      <Heading
        title="Usage"
        note={`Bytes of keys and values. The hatched part is history, which a compaction removes.${v2Bytes > 10_000 ? ` The v2 keys take ${size(v2Bytes)} of memory.` : ""}`}
      />
      <Show of={loaded}>
        {(usage) => {
          const name = fromBase64(usage.total.name);
          const row = (entry: Usage) => [
            <a key="name" class="key" href={linkTo(entry)}>
              {shortKey(fromBase64(entry.name))}
            </a>,
            countCell(entry.keys),
            sizeCell(entry.bytes),
            countCell(entry.history_versions),
            sizeCell(entry.history_bytes),
            ranked(
              totalBytes(entry),
              <Meter share={totalBytes(entry) / totalBytes(usage.total)}>{size(totalBytes(entry))}</Meter>,
            ),
          ];
          return (
            <>
              <section class="card" aria-label="Treemap">
                <header>
                  <nav class="crumbs" aria-label="Prefix">
                    <a href={link("usage", { all: "1" })}>All keys</a>
                    {foldersOf(name).map((folder, at, all) => (
                      <a key={folder} class="key" href={link("usage", { prefix: folder })}>
                        {shortKey(folder.slice(all[at - 1]?.length))}
                      </a>
                    ))}
                  </nav>
                  <span class="muted">
                    {plural(usage.total.keys, "key")} · {size(usage.total.bytes)} live ·{" "}
                    {size(usage.total.history_bytes)} in history · <a href={link("keys", { prefix: name })}>Browse</a>
                  </span>
                </header>
                {totalBytes(usage.total) > 0 && <Treemap usage={usage} />}
              </section>
              <Card title="Largest">
                <Table
                  head={["Prefix or key", "#Keys", "#Live", "#Old versions", "#History", "#Total"]}
                  rows={childrenOf(usage, usage.total).slice(0, ROWS_MAX).map(row)}
                  empty="No keys."
                />
              </Card>
              {usage.v2_total?.keys && <V2Usage total={usage.v2_total} entries={usage.v2_entries ?? []} />}
            </>
          );
        }}
      </Show>
    </>
  );
}
