// A v2 directory: its deletion, export and import.

import { useState } from "preact/hooks";
import { callV2 } from "../../api.ts";
import { type Bytes, fromText, shortKey } from "../../bytes.ts";
import { useCluster, useLoad } from "../../cluster.ts";
import { FormDialog, openDialog } from "../../components/dialog.tsx";
import { Show } from "../../components/parts.tsx";
import { ExportDialog, type Import, ImportDialog, refuseDuplicates } from "../../components/transfer.tsx";
import { duration, plural } from "../../format.ts";
import type { V2Node } from "../../messages.ts";
import { go } from "../../router.ts";
import { expiringAround, flatten, mayBeLossy, read, readAll, ttlOf, writeIfUnchanged } from "./nodes.ts";

const nameOf = (node: V2Node): Bytes => fromText(node.key ?? "");

const EXPORT_NOTE = "It has the remaining TTLs, and all hidden keys but those of /_etcd.";

/** A node ends with the first directory around it that expires. */
export function DirectoryExpiry({ name }: { name: Bytes }) {
  const { tick, overview } = useCluster();
  const [first] = useLoad(name, Math.floor(tick / 5), () => expiringAround(name, Boolean(overview.leader))).data ?? [];
  if (!first) return null;
  return (
    <p class="muted">
      The directory <span class="key">{shortKey(nameOf(first))}/</span> expires in {duration(ttlOf(first))}, with all
      its keys.
    </p>
  );
}

export function DirectoryPane({ name }: { name: Bytes }) {
  const { canWrite } = useCluster();
  const write = async (hasLeader: boolean): Promise<string[]> => {
    const node = await readAll(name, hasLeader);
    const lossy = [node, ...flatten(node)].find(({ key, value }) => mayBeLossy(key) || mayBeLossy(value));
    if (lossy)
      throw new Error(
        `The name or value of ${lossy.key} may have bytes that are not UTF-8, which an export would lose. A snapshot keeps them.`,
      );
    return [JSON.stringify({ node }, null, 1)];
  };
  return (
    <>
      <header>
        <div>
          <h2 class="key">{shortKey(name)}</h2>
          <DirectoryExpiry name={`${name}/`} />
        </div>
        <div class="actions">
          <button onClick={() => openDialog(<ExportDialog what={shortKey(name)} note={EXPORT_NOTE} write={write} />)}>
            Export
          </button>
          {canWrite && <button onClick={() => openDialog(<ImportDialog read={readExport} />)}>Import</button>}
          {canWrite && name !== "/" && (
            <button onClick={() => openDialog(<DeleteDirectory name={name} />)}>Delete directory</button>
          )}
        </div>
      </header>
      <p class="empty">
        Choose a key in the tree. Names that begin with an underscore are hidden, as in the v2 API, but the search finds
        them.
      </p>
    </>
  );
}

function DeleteDirectory({ name }: { name: Bytes }) {
  const [attempt, setAttempt] = useState(0);
  const counted = useLoad(String(attempt), 0, async () => flatten(await readAll(name)));
  const keys = plural(counted.data?.filter((node) => !node.dir).length, "key");
  const remove = async (): Promise<void> => {
    // The deletion of a directory takes no condition, so this is as close as v2 gets.
    const seen = new Set(counted.data?.map((node) => node.modifiedIndex));
    if (flatten(await readAll(name)).some((node) => !seen.has(node.modifiedIndex))) {
      setAttempt(attempt + 1);
      throw new Error("Keys were added or changed meanwhile, so nothing was deleted. The count above is new.");
    }
    await callV2("DELETE", name, { recursive: "true" });
    go("v2");
  };
  return (
    <FormDialog
      title="Delete directory"
      submit={counted.data === undefined ? undefined : `Delete ${keys}`}
      isDangerous
      action={remove}
    >
      <Show of={counted}>
        {() => (
          <p>
            The directory <span class="key">{shortKey(name)}</span> has <b>{keys}</b>. Its hidden keys are deleted, too.
          </p>
        )}
      </Show>
    </FormDialog>
  );
}

/** Takes the response to a recursive GET. */
function readExport(file: unknown): Import {
  const top = (file as { node?: V2Node } | null)?.node;
  if (!top) throw new Error('The file has no "node". Use an export of this view.');
  // A key creates the directories above it, but without their TTLs.
  const nodes = [top, ...flatten(top)].filter((node) => node.key && (!node.nodes?.length || ttlOf(node)));
  const bad = nodes.find((node) => !String(node.key).startsWith("/") || (!node.dir && typeof node.value !== "string"));
  if (bad) throw new Error(`The entry ${bad.key} needs a key that begins with a slash, and a text as its value.`);
  const badTtl = nodes.find((node) => !Number.isInteger(node.ttl ?? 0));
  if (badTtl) throw new Error(`The entry ${badTtl.key} needs a whole number as its TTL.`);
  const badName = nodes.find((node) => mayBeLossy(node.key));
  if (badName) throw new Error(`The name ${badName.key} may have lost bytes that are not UTF-8.`);
  refuseDuplicates(nodes.map(nameOf));
  const lossy = nodes.find((node) => mayBeLossy(node.value));
  return {
    keys: () => nodes.map(nameOf),
    warnings: lossy
      ? [{ text: `The value of ${lossy.key} may have lost bytes that are not UTF-8. Such values overwrite no key.` }]
      : [],
    async *write(options, closed) {
      for (const node of nodes) {
        closed.throwIfAborted();
        yield await importNode(node, options.has("overwrite"));
      }
    },
  };
}

async function importNode(node: V2Node, overwrites: boolean): Promise<boolean> {
  const { dir, value = "" } = node;
  const key = nameOf(node);
  const current = overwrites && !dir && !mayBeLossy(value) ? await read(key) : null;
  const change = current ? { value } : { value, dir, ttl: ttlOf(node) };
  return Boolean(await writeIfUnchanged(key, current?.modifiedIndex ?? 0, change));
}
