// What fills the store, as a treemap and a table.

import { hierarchy, treemap } from "d3-hierarchy";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { call } from "../api.ts";
import { type Bytes, foldersOf, fromBase64, shortKey, toBase64 } from "../bytes.ts";
import { useCluster, useLoad } from "../cluster.ts";
import { Card, Heading, Meter, Show, Table } from "../components/parts.tsx";
import { count, num, plural, size } from "../format.ts";
import type { Responses, Usage } from "../messages.ts";
import { link, type Query } from "../router.ts";

const COLORS = 8;
const LABEL_HEIGHT = 24;

type Loaded = Responses["inspect/usage"];

const bytesOf = (usage: Usage): number => num(usage.bytes) + num(usage.history_bytes);
const linkTo = (usage: Usage): string =>
  usage.is_folder ? link("usage", { prefix: fromBase64(usage.name) }) : link("keys", { key: fromBase64(usage.name) });
const childrenOf = (all: Loaded, parent: Usage): Usage[] => {
  const [name, level] = [fromBase64(parent.name), (parent.level ?? 0) + 1];
  return (
    (parent.is_folder &&
      all.entries?.filter((entry) => entry.level === level && fromBase64(entry.name).startsWith(name))) ||
    []
  );
};

/** At the top, it goes into a folder that holds nearly everything, such as `/registry/`. */
async function load(prefix: Bytes | undefined): Promise<Loaded> {
  const usage = await call("inspect/usage", { prefix: toBase64(prefix ?? ""), depth: 2, limit: 400 });
  const [largest] = childrenOf(usage, usage.total);
  const isOnly = prefix === undefined && largest?.is_folder && bytesOf(largest) > 0.99 * bytesOf(usage.total);
  return isOnly ? load(fromBase64(largest.name)) : usage;
}

function Treemap({ usage }: { usage: Loaded }) {
  const host = useRef<HTMLDivElement>(null);
  const [[width, height], setSize] = useState([0, 0]);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([entry]) =>
      setSize([entry?.contentRect.width ?? 0, entry?.contentRect.height ?? 0]),
    );
    if (host.current) observer.observe(host.current);
    return () => observer.disconnect();
  }, []);
  // Entries that are too small to be listed leave their area empty.
  const ownBytes = (entry: Usage): number =>
    childrenOf(usage, entry).reduce((left, child) => left - bytesOf(child), bytesOf(entry));
  const layout = treemap<Usage>().size([width, height]).round(true).paddingInner(3);
  layout.paddingOuter((node) => (node.depth ? 3 : 0)).paddingTop((node) => (node.depth ? LABEL_HEIGHT : 0));
  const root = layout(hierarchy(usage.total, (entry) => childrenOf(usage, entry)).sum(ownBytes));
  const nodes = root.descendants().filter((node) => node.depth > 0 && node.x1 - node.x0 > 2 && node.y1 - node.y0 > 2);
  return (
    <div class="treemap" ref={host}>
      {nodes.map((node) => {
        const { data, x0, x1, y0, y1 } = node;
        const name = fromBase64(data.name);
        const color = (root.children?.indexOf(node.ancestors().at(-2) ?? node) ?? 0) % COLORS;
        return (
          <a
            key={`${data.name}${data.level}`}
            href={linkTo(data)}
            tabIndex={-1}
            class={`color-${color} ${node.children ? "group" : "cell"}`}
            style={{ left: `${x0}px`, top: `${y0}px`, width: `${x1 - x0}px`, height: `${y1 - y0}px` }}
            title={`${shortKey(name)}\n${plural(data.keys, "key")}, ${size(data.bytes)} live, ${size(data.history_bytes)} in history`}
          >
            {!node.children && <i style={{ width: `${(num(data.history_bytes) / bytesOf(data)) * 100}%` }} />}
            {x1 - x0 > 44 && y1 - y0 > 20 && (
              <span>
                <b>{shortKey(name.slice(fromBase64(node.parent?.data.name).length))}</b> {size(bytesOf(data))}
              </span>
            )}
          </a>
        );
      })}
    </div>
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
        note={`Bytes of v3 keys and values. The hatched part is history, which a compaction removes.${v2Bytes > 10_000 ? ` The v2 keys take ${size(v2Bytes)} of memory.` : ""}`}
      />
      <Show of={loaded}>
        {(usage) => {
          const name = fromBase64(usage.total.name);
          const row = (entry: Usage) => [
            <a key="name" class="key" href={linkTo(entry)}>
              {shortKey(fromBase64(entry.name))}
            </a>,
            count(entry.keys),
            size(entry.bytes),
            count(entry.history_versions),
            size(entry.history_bytes),
            <Meter key="total" share={bytesOf(entry) / bytesOf(usage.total)}>
              {size(bytesOf(entry))}
            </Meter>,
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
                {bytesOf(usage.total) > 0 && <Treemap usage={usage} />}
              </section>
              <Card title="Largest">
                <Table
                  head={["Prefix or key", "#Keys", "#Live", "#Old versions", "#History", "#Total"]}
                  rows={childrenOf(usage, usage.total).slice(0, 50).map(row)}
                  empty="No keys."
                />
              </Card>
            </>
          );
        }}
      </Show>
    </>
  );
}
