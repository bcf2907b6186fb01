// Two levels of folders and keys, each with an area that matches its bytes.

import { hierarchy, treemap } from "d3-hierarchy";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { fromBase64, shortKey } from "../../bytes.ts";
import { num, plural, size, totalBytes } from "../../format.ts";
import type { Responses, Usage } from "../../messages.ts";
import { link } from "../../router.ts";

const COLORS = 8;
const LABEL_HEIGHT = 24;
/** In square pixels. The gaps around a smaller cell would take most of it. */
const CELL_AREA_MIN = 400;

export type Loaded = Responses["inspect/usage"];

/** A remainder has the name of its folder. */
type Cell = Usage & { isRemainder?: boolean };

export const linkTo = (usage: Usage): string =>
  usage.is_folder ? link("usage", { prefix: fromBase64(usage.name) }) : link("keys", { key: fromBase64(usage.name) });
export const childrenOf = (all: Loaded, parent: Usage): Usage[] => {
  const name = fromBase64(parent.name);
  const level = (parent.level ?? 0) + 1;
  return (
    (parent.is_folder &&
      all.entries?.filter((entry) => entry.level === level && fromBase64(entry.name).startsWith(name))) ||
    []
  );
};

/** The children with at least `bytesMin`, and one cell for all others, also those that the member has not listed. */
function cellsOf(all: Loaded, parent: Cell, bytesMin: number): Cell[] {
  const large = childrenOf(all, parent).filter((child) => totalBytes(child) >= bytesMin);
  if (large.length === 0 && parent !== all.total) return [];
  const left = (field: "keys" | "bytes" | "history_bytes"): number =>
    large.reduce((rest, child) => rest - num(child[field]), num(parent[field]));
  const remainder = {
    name: parent.name,
    isRemainder: true,
    keys: left("keys"),
    bytes: left("bytes"),
    history_bytes: left("history_bytes"),
  };
  return totalBytes(remainder) > 0 ? [...large, remainder] : large;
}

export function Treemap({ usage }: { usage: Loaded }) {
  const host = useRef<HTMLDivElement>(null);
  const [[width, height], setSize] = useState([0, 0]);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([entry]) =>
      setSize([entry?.contentRect.width ?? 0, entry?.contentRect.height ?? 0]),
    );
    if (host.current) observer.observe(host.current);
    return () => observer.disconnect();
  }, []);
  const bytesMin = (totalBytes(usage.total) * CELL_AREA_MIN) / (width * height);
  const cells = hierarchy<Cell>(usage.total, (cell) => cellsOf(usage, cell, bytesMin));
  const leaves = new Set(cells.leaves().map((leaf) => leaf.data));
  const layout = treemap<Cell>().size([width, height]).round(true).paddingInner(3);
  layout.paddingOuter((node) => (node.depth ? 3 : 0)).paddingTop((node) => (node.depth ? LABEL_HEIGHT : 0));
  const root = layout(cells.sum((cell) => (leaves.has(cell) ? totalBytes(cell) : 0)));
  const nodes = root.descendants().filter((node) => node.depth > 0 && node.x1 - node.x0 > 2 && node.y1 - node.y0 > 2);
  return (
    <div class="treemap" ref={host}>
      {nodes.map((node) => {
        const { data, x0, x1, y0, y1 } = node;
        const name = fromBase64(data.name);
        const remainder = data.keys ? plural(data.keys, "small key") : "deleted keys";
        const label = data.isRemainder ? remainder : shortKey(name.slice(fromBase64(node.parent?.data.name).length));
        const color = (root.children?.indexOf(node.ancestors().at(-2) ?? node) ?? 0) % COLORS;
        return (
          <a
            key={`${data.name}${data.level}`}
            href={data.isRemainder ? link("keys", { prefix: name }) : linkTo(data)}
            tabIndex={-1}
            class={`color-${color} ${node.children ? "group" : "cell"}`}
            style={{ left: `${x0}px`, top: `${y0}px`, width: `${x1 - x0}px`, height: `${y1 - y0}px` }}
            title={`${shortKey(name)}\n${plural(data.keys, "key")}, ${size(data.bytes)} live, ${size(data.history_bytes)} in history`}
          >
            {!node.children && <i style={{ width: `${(num(data.history_bytes) / totalBytes(data)) * 100}%` }} />}
            {x1 - x0 > 44 && y1 - y0 > 20 && (
              <span>
                <b>{label}</b> {size(totalBytes(data))}
              </span>
            )}
          </a>
        );
      })}
    </div>
  );
}
