// A table whose rows can be sorted and filtered.

import { type ComponentChildren, isValidElement, toChildArray } from "preact";
import { useState } from "preact/hooks";
import { type Bytes, shortKey } from "../bytes.ts";
import { count, num, size } from "../format.ts";
import type { Int } from "../messages.ts";
import { KeyLink } from "./parts.tsx";

/** Fewer rows are read faster than a filter is typed. */
const FILTER_ROWS_MIN = 8;
const collator = new Intl.Collator("en", { numeric: true });

/** A cell that sorts by a number, because "900 B" is less than "1 kB". */
class Ranked {
  constructor(
    readonly rank: number,
    readonly shown: ComponentChildren,
  ) {}
}

export type Cell = Ranked | ComponentChildren;

export const ranked = (rank: Int | undefined, shown: ComponentChildren): Cell => new Ranked(num(rank), shown);
export const countCell = (value: Int | undefined): Cell => ranked(value, count(value));
export const sizeCell = (bytes: Int | undefined): Cell => ranked(bytes, size(bytes));

const shownOf = (cell: Cell): ComponentChildren => (cell instanceof Ranked ? cell.shown : cell);
const rankOf = (cell: Cell): number => (cell instanceof Ranked ? cell.rank : -1);
const compare = (a: Cell, b: Cell): number => rankOf(a) - rankOf(b) || collator.compare(textOf(a), textOf(b));

function textOf(cell: Cell): string {
  const texts = toChildArray(shownOf(cell)).map((child) => {
    if (!isValidElement(child)) return String(child);
    const props = child.props as { name?: Bytes; submit?: string; children?: ComponentChildren };
    if (child.type === KeyLink) return shortKey(props.name ?? "");
    // The children of an `Action` are its dialog.
    return props.submit ? "" : textOf(props.children);
  });
  return texts.join("");
}

interface Props {
  /** A title that begins with `#` marks a column of numbers, and `#` alone one of buttons. */
  head: string[];
  rows: Cell[][];
  empty?: string;
  /** On a phone, a row takes several lines instead of scrolling sideways. */
  wraps?: boolean;
}

export function Table({ head, rows, empty, wraps }: Props) {
  const [order, setOrder] = useState<{ column: number; sign: number }>();
  const [filter, setFilter] = useState("");
  if (rows.length === 0) return <p class="empty">{empty ?? "None."}</p>;
  const titles = head.map((title) => title.replace(/^#/, ""));
  const kind = (column: number): string | undefined => (head[column]?.startsWith("#") ? "number" : undefined);
  const sortBy = (column: number): void => {
    const firstSign = kind(column) ? -1 : 1;
    setOrder({ column, sign: order?.column === column ? -order.sign : firstSign });
  };
  const direction = order?.sign === 1 ? "ascending" : "descending";
  const matches = (cell: Cell): boolean => textOf(cell).toLowerCase().includes(filter.toLowerCase());
  const shown = [...rows.entries()].filter(([, cells]) => cells.some(matches));
  if (order) shown.sort(([, a], [, b]) => order.sign * compare(a[order.column], b[order.column]));
  return (
    <>
      {(filter || rows.length >= FILTER_ROWS_MIN) && (
        <div class="filter">
          <input
            placeholder="Filter these rows"
            aria-label="Filter these rows"
            value={filter}
            onInput={(event) => setFilter(event.currentTarget.value)}
          />
        </div>
      )}
      <div class="scroll">
        <table class={wraps ? "wraps" : undefined}>
          <thead>
            <tr>
              {titles.map((title, column) => (
                <th key={column} class={kind(column)} aria-sort={order?.column === column ? direction : undefined}>
                  {title ? (
                    <button type="button" onClick={() => sortBy(column)}>
                      {title}
                    </button>
                  ) : (
                    <span class="unseen">Actions</span>
                  )}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {shown.map(([row, cells]) => (
              <tr key={row}>
                {cells.map((cell, column) => (
                  <td key={column} class={kind(column)} data-title={titles[column] || undefined}>
                    {shownOf(cell)}
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
      {shown.length === 0 && <p class="empty">No row matches.</p>}
    </>
  );
}
