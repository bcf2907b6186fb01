// Small parts that most views use.

import type { ComponentChildren } from "preact";
import { type Bytes, shortKey } from "../bytes.ts";
import type { Loaded } from "../cluster.ts";
import { link } from "../router.ts";

export function Notice({ kind, children }: { kind: "bad" | "warn" | "good"; children: ComponentChildren }) {
  return (
    <div class={`notice ${kind}`} role={kind === "good" ? "status" : "alert"}>
      {children}
    </div>
  );
}

/** Shows the error of a load, and its data as far as there are any. */
export function Show<T>({ of, children }: { of: Loaded<T>; children: (data: T) => ComponentChildren }) {
  return (
    <>
      {of.error && <Notice kind="bad">{of.error.message}</Notice>}
      {of.data !== undefined ? children(of.data) : !of.error && <p class="empty">Loading…</p>}
    </>
  );
}

export function Heading({
  title,
  note,
  children,
}: {
  title: string;
  note?: ComponentChildren;
  children?: ComponentChildren;
}) {
  return (
    <header class="heading">
      <div>
        <h1>{title}</h1>
        {note && <p class="muted">{note}</p>}
      </div>
      <div class="actions">{children}</div>
    </header>
  );
}

export function Card({
  title,
  actions,
  children,
}: {
  title: string;
  actions?: ComponentChildren;
  children: ComponentChildren;
}) {
  return (
    <section class="card" aria-label={title}>
      <header>
        <h2>{title}</h2>
        <div class="actions">{actions}</div>
      </header>
      {children}
    </section>
  );
}

export function Meter({ share, warns, children }: { share: number; warns?: boolean; children: ComponentChildren }) {
  return (
    <span class="meter">
      <span class="track" aria-hidden="true">
        <span
          class={warns && share > 0.8 ? "fill full" : "fill"}
          style={{ width: `${Math.min(share || 0, 1) * 100}%` }}
        />
      </span>
      {children}
    </span>
  );
}

export function KeyLink({ name, isFolder }: { name: Bytes; isFolder?: boolean }) {
  return (
    <a class="key" href={link("keys", isFolder ? { prefix: name } : { key: name })}>
      {shortKey(name)}
    </a>
  );
}

export function Field({ label, children }: { label: string; children: ComponentChildren }) {
  return (
    <label class="field">
      <span>{label}</span>
      {children}
    </label>
  );
}

export function Pager({ onPrevious, onNext }: { onPrevious?: () => void; onNext?: () => void }) {
  if (!onPrevious && !onNext) return null;
  return (
    <div class="pager">
      <button class="small" disabled={!onPrevious} onClick={onPrevious}>
        Previous page
      </button>
      <button class="small" disabled={!onNext} onClick={onNext}>
        Next page
      </button>
    </div>
  );
}
