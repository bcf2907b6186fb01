// A tree of folders and keys. Each folder loads one page at a time, and follows changes.

import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { type Bytes, shortKey } from "../bytes.ts";
import { useLoad } from "../cluster.ts";
import { Pager, Show } from "./parts.tsx";

export interface Item {
  /** The whole name. That of a folder ends with the separator. */
  key: Bytes;
  isFolder: boolean;
  href: string;
  note?: string;
  /** Changes with the value. */
  version?: unknown;
}

export interface Source {
  /** Names the listing: another one starts at its first page. */
  id: string;
  version: unknown;
  /** `from` is the `next` of the previous page. */
  list: (folder: Bytes, from: Bytes) => Promise<{ items: Item[]; next?: Bytes }>;
  selected: Bytes;
  /** The `from` of the page that begins with the selection, or with the folder that holds it. A search has none. */
  pageOfSelection?: (folder: Bytes) => Bytes;
}

const leadsTo = (item: Item, key: Bytes): boolean => (item.isFolder ? key.startsWith(item.key) : key === item.key);

/** Unlike `scrollIntoView`, this leaves the page where it is. */
function scrollTreeTo(row: HTMLElement | null): void {
  const tree = row?.closest(".tree");
  if (!row || !tree) return;
  const top = row.getBoundingClientRect().top - tree.getBoundingClientRect().top;
  if (top < 0 || top + row.offsetHeight > tree.clientHeight) tree.scrollTop += top - tree.clientHeight / 3;
}

function Row({ item, parent, source, isFirst }: { item: Item; parent: Bytes; source: Source; isFirst: boolean }) {
  const isSelected = item.key === source.selected;
  const anchor = useRef<HTMLAnchorElement>(null);
  useEffect(() => void (isSelected && scrollTreeTo(anchor.current)), [isSelected]);
  const holdsSelection = item.isFolder && source.selected.startsWith(item.key);
  const [isOpen, setOpen] = useState(holdsSelection);
  useEffect(() => void (holdsSelection && setOpen(true)), [source.selected]);
  const firstVersion = useRef(item.version);
  const onKeyDown = ({ key }: KeyboardEvent): void => {
    if (key === "ArrowRight" || key === "ArrowLeft") setOpen(key === "ArrowRight");
  };
  const name = shortKey(item.key.slice(parent.length) || item.key);
  return (
    <li>
      <div class="row">
        {item.isFolder && (
          <button
            class="twisty"
            tabIndex={-1}
            aria-label={`Toggle ${name}`}
            aria-expanded={isOpen}
            onClick={() => setOpen(!isOpen)}
          />
        )}
        <a
          href={item.href}
          class={item.isFolder ? "folder" : "leaf"}
          ref={anchor}
          // The arrows move within the tree, so that Tab can leave it.
          tabIndex={isSelected || isFirst ? 0 : -1}
          title={item.isFolder && item.note ? `Keys: ${item.note}` : undefined}
          aria-current={isSelected || undefined}
          onKeyDown={onKeyDown}
        >
          <span class="key">{name}</span>
          <span
            key={item.version}
            aria-hidden={item.isFolder}
            class={item.version === firstVersion.current ? "note" : "note changed"}
          >
            {item.note}
          </span>
        </a>
      </div>
      {item.isFolder && isOpen && <Folder name={item.key} source={source} />}
    </li>
  );
}

function Folder({ name, source, isRoot }: { name: Bytes; source: Source; isRoot?: boolean }) {
  // After a jump the list begins in the middle of the folder, and the page before it is unknown.
  const [starts, setStarts] = useState<Bytes[]>([""]);
  const from = starts.at(-1) ?? "";
  const page = useLoad(from, source.version, () => source.list(name, from));
  // Only once for each selection, so that the user can turn to other pages.
  const revealed = useRef<Bytes>(undefined);
  useEffect(() => {
    const { selected, pageOfSelection } = source;
    if (!page.data || !pageOfSelection || revealed.current === selected) return;
    revealed.current = selected;
    const { items, next } = page.data;
    if (selected === name || !selected.startsWith(name) || items.some((item) => leadsTo(item, selected))) return;
    const wanted = pageOfSelection(name);
    if (wanted < from || (next && wanted >= next)) setStarts([wanted]);
  });
  return (
    <Show of={page}>
      {({ items, next }) => (
        <>
          {from && (
            <div class="pager">
              <button class="small" onClick={() => setStarts([""])}>
                First page
              </button>
            </div>
          )}
          {items.length === 0 && <p class="empty">{from ? "No more keys." : "No keys."}</p>}
          <ul>
            {items.map((item, at) => (
              <Row key={item.key} item={item} parent={name} source={source} isFirst={isRoot === true && at === 0} />
            ))}
          </ul>
          <Pager
            onPrevious={starts.length > 1 ? () => setStarts(starts.slice(0, -1)) : undefined}
            onNext={next ? () => setStarts([...starts, next]) : undefined}
          />
        </>
      )}
    </Show>
  );
}

function moveFocus(event: KeyboardEvent): void {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!step) return;
  event.preventDefault();
  const links = Array.from(document.querySelectorAll<HTMLElement>("#search, .tree a"));
  links[links.indexOf(event.target as HTMLElement) + step]?.focus();
}

/** `onSearch` gets the text when the user presses Enter. */
export function Tree({
  root,
  source,
  search,
  onSearch,
  children,
}: {
  root: Bytes;
  source: Source;
  search: string;
  onSearch: (text: string) => void;
  /** Controls beside the search. */
  children?: ComponentChildren;
}) {
  const input = useRef<HTMLInputElement>(null);
  useEffect(() => void (input.current && (input.current.value = search)), [search]);
  const submit = (event: Event): void => {
    event.preventDefault();
    onSearch(String(new FormData(event.target as HTMLFormElement).get("search")));
  };
  return (
    <section class="card browser" aria-label="Tree" onKeyDown={moveFocus}>
      <div class="tree-controls">
        <form role="search" onSubmit={submit}>
          <input
            id="search"
            name="search"
            type="search"
            ref={input}
            placeholder="Search keys"
            aria-label="Search keys"
            autocomplete="off"
          />
        </form>
        {children}
      </div>
      <div class="tree">
        <Folder key={source.id} name={root} source={source} isRoot />
      </div>
    </section>
  );
}
