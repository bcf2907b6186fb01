// The versions of a key, what each has changed, and the way back to one.

import { useState } from "preact/hooks";
import { call } from "../../api.ts";
import { type Bytes, fromBase64, toBase64 } from "../../bytes.ts";
import { useLoad } from "../../cluster.ts";
import { Action } from "../../components/dialog.tsx";
import { Editor } from "../../components/editor.tsx";
import { unlessChanged } from "../../components/key-actions.tsx";
import { Notice, Pager, Show } from "../../components/parts.tsx";
import { count, num, size } from "../../format.ts";
import { useSchema } from "../../kubernetes.ts";
import { withLineFeeds } from "../../line-ends.ts";
import type { Int, KeyValue, KeyVersion } from "../../messages.ts";
import { link, type Query } from "../../router.ts";
import { formatsOf, isSecret, prettyJson, render } from "../../values.ts";
import { writeIfUnchanged } from "./write.ts";

const PAGE_VERSIONS = 50;

interface Props {
  name: Bytes;
  pair: KeyValue | null;
  canWrite: boolean;
}

export function History({ name, pair, query, canWrite }: Props & { query: Query }) {
  const [ends, setEnds] = useState<Int[]>([]);
  const before = ends.at(-1) ?? 0;
  const page = useLoad(String(before), pair?.mod_revision, () =>
    call("inspect/history", { key: toBase64(name), before, limit: PAGE_VERSIONS }),
  );
  return (
    <Show of={page}>
      {({ versions = [], more, compacted }) => {
        const selected = query.revision || String(versions[0]?.revision ?? "");
        if (!selected) return <p class="empty">This key has no history.</p>;
        return (
          <div class="history">
            <nav aria-label="Versions">
              {versions.map(({ revision, version, value_bytes }) => (
                <a
                  key={revision}
                  href={link("keys", { ...query, revision: String(revision) })}
                  aria-current={String(revision) === selected || undefined}
                >
                  Revision {count(revision)} <span class="note">{version ? size(value_bytes) : "deleted"}</span>
                </a>
              ))}
              <Pager
                onPrevious={ends.length ? () => setEnds(ends.slice(0, -1)) : undefined}
                onNext={more ? () => setEnds([...ends, versions.at(-1)?.revision ?? 0]) : undefined}
              />
              {!more && compacted && <p class="muted">History before {count(compacted)} is compacted.</p>}
            </nav>
            <Change name={name} revision={num(selected)} pair={pair} canWrite={canWrite} />
          </div>
        );
      }}
    </Show>
  );
}

/** The pair at a revision, and the one before. `null`: the key did not exist, or that version is compacted. */
async function loadChange(name: Bytes, revision: number): Promise<(KeyValue | null)[]> {
  const key = toBase64(name);
  const { versions = [], compacted } = await call("inspect/history", { key, before: revision + 1, limit: 2 });
  if (num(versions[0]?.revision) !== revision)
    throw new Error(`This key has no version of revision ${revision}, or it is compacted.`);
  const pairOf = async (version: KeyVersion | undefined): Promise<KeyValue | null> => {
    if (!version?.version) return null;
    const found = await call("kv/range", { key, revision: Math.max(num(version.revision), num(compacted)) });
    return found.kvs?.[0] ?? null;
  };
  return Promise.all([pairOf(versions[0]), pairOf(versions[1])]);
}

function Change({ name, revision, pair, canWrite }: Props & { revision: number }) {
  const loaded = useLoad(String(revision), 0, () => loadChange(name, revision));
  const [isRevealed, reveal] = useState(false);
  const [value = null, older = null] = (loaded.data ?? []).map((one) => one && fromBase64(one.value));
  const losesLease = Boolean(loaded.data?.[0]?.lease) && !pair?.lease;
  const schema = useSchema(value ?? "", older ?? "");
  const format = formatsOf(name, value ?? older ?? "")[0] ?? "Text";
  const text = (bytes: Bytes | null): string => {
    const shown = bytes === null ? "" : render(name, bytes, format, schema, !isRevealed);
    return format === "JSON" ? prettyJson(shown) : shown;
  };
  const after = text(value);
  const before = older === null ? undefined : text(older);
  const hidesChange = value && before && value !== older && withLineFeeds(after) === withLineFeeds(before);
  const revert = (): Promise<void> =>
    unlessChanged(writeIfUnchanged({ key: name, revision: pair?.mod_revision ?? 0, value: value ?? "" }));
  return (
    <div>
      <Show of={loaded}>
        {() => (
          <>
            <div class="toolbar">
              <span class="muted">
                Changes of revision {count(revision)}
                {hidesChange && ": only in line ends, spacing or hidden parts"}
              </span>
              <div class="actions">
                {[value, older].some((one) => isSecret(name, one ?? "")) && (
                  <button onClick={() => reveal(!isRevealed)}>{isRevealed ? "Mask secret" : "Reveal secret"}</button>
                )}
                {canWrite && value !== null && revision !== num(pair?.mod_revision) && (
                  <Action label="Revert to this" title="Revert" submit="Revert" action={revert}>
                    <p>This writes the value of revision {count(revision)} as a new version.</p>
                    {losesLease && (
                      <Notice kind="warn">
                        That version had a lease, and the new one has none, so it never expires. If the key is a lock,
                        it is held until you delete it.
                      </Notice>
                    )}
                  </Action>
                )}
              </div>
            </div>
            <Editor key={revision} label="Changes" format={format} text={after} original={before} />
          </>
        )}
      </Show>
    </div>
  );
}
