// A tree of folders and keys. Each folder loads one page at a time, and follows changes.

import { useEffect, useRef, useState } from "preact/hooks";
import { type Bytes, shortKey } from "../bytes.ts";
import { useLoad } from "../cluster.ts";
import { Pager, Show } from "./parts.tsx";

export interface Item {
  /** The whole name. That of a folder ends with a slash. */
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
}

function Row({ item, parent, source }: { item: Item; parent: Bytes; source: Source }) {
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
          aria-current={item.key === source.selected || undefined}
          onKeyDown={onKeyDown}
        >
          <span class="key">{name}</span>
          <span key={item.version} class={item.version === firstVersion.current ? "note" : "note changed"}>
            {item.note}
          </span>
        </a>
      </div>
      {item.isFolder && isOpen && <Folder name={item.key} source={source} />}
    </li>
  );
}

function Folder({ name, source }: { name: Bytes; source: Source }) {
  const [starts, setStarts] = useState<Bytes[]>([]);
  const from = starts.at(-1) ?? "";
  const page = useLoad(from, source.version, () => source.list(name, from));
  return (
    <Show of={page}>
      {({ items, next }) => (
        <>
          {items.length === 0 && <p class="empty">No keys.</p>}
          <ul>
            {items.map((item) => (
              <Row key={item.key} item={item} parent={name} source={source} />
            ))}
          </ul>
          <Pager
            onPrevious={starts.length ? () => setStarts(starts.slice(0, -1)) : undefined}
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
}: {
  root: Bytes;
  source: Source;
  search: string;
  onSearch: (text: string) => void;
}) {
  const input = useRef<HTMLInputElement>(null);
  useEffect(() => void (input.current && (input.current.value = search)), [search]);
  const submit = (event: Event): void => {
    event.preventDefault();
    onSearch(String(new FormData(event.target as HTMLFormElement).get("search")));
  };
  return (
    <section class="card browser" aria-label="Tree" onKeyDown={moveFocus}>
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
      <div class="tree">
        <Folder key={source.id} name={root} source={source} />
      </div>
    </section>
  );
}
