// Each view has a link: `#/VIEW?NAME=BYTES`.

import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { type Bytes, escapeBytes, unescapeBytes } from "./bytes.ts";

export type Query = Partial<Record<string, Bytes>>;

export function link(view: string, query: Query = {}): string {
  const pairs = Object.entries(query).flatMap(([name, value]) => (value ? [`${name}=${escapeBytes(value)}`] : []));
  return `#/${view}${pairs.length ? "?" : ""}${pairs.join("&")}`;
}

export function go(view: string, query: Query = {}): void {
  location.hash = link(view, query);
}

let hasUnsavedEdits = false;

export const isEditing = (): boolean => hasUnsavedEdits;

/** Asks before the user leaves an editor with changes. */
export function useLeaveGuard(isDirty: boolean): void {
  useLayoutEffect(() => {
    hasUnsavedEdits = isDirty;
    return () => void (hasUnsavedEdits = false);
  }, [isDirty]);
}

export function useRoute(): { view: string; query: Query } {
  const [hash, setHash] = useState(location.hash);
  useEffect(() => {
    window.onhashchange = (event) => {
      if (hasUnsavedEdits && !confirm("Discard your changes?")) history.replaceState(null, "", event.oldURL);
      else setHash(location.hash);
    };
    addEventListener("beforeunload", (event) => hasUnsavedEdits && event.preventDefault());
  }, []);
  const [, view, search] = /^#\/(\w+)\??(.*)/.exec(hash) ?? [];
  const pairs = (search ?? "").split("&").map((pair) => pair.split("="));
  return {
    view: view ?? "overview",
    query: Object.fromEntries(pairs.map(([name, value]) => [name, unescapeBytes(value ?? "")])),
  };
}
