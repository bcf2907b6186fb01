// A prefix: its size, and its renaming, deletion, export and import.

import { useState } from "preact/hooks";
import { call } from "../../api.ts";
import { type Bytes, fromBase64, prefixRange, shortKey, toBase64 } from "../../bytes.ts";
import { useCluster, useLoad } from "../../cluster.ts";
import { FormDialog, openDialog, type Values } from "../../components/dialog.tsx";
import { Rename } from "../../components/key-actions.tsx";
import { KeyLink, Meter, Show } from "../../components/parts.tsx";
import { countCell, ranked, sizeCell, Table } from "../../components/table.tsx";
import { ExportDialog, ImportDialog } from "../../components/transfer.tsx";
import { num, plural, size, totalBytes } from "../../format.ts";
import type { Writable } from "../../permissions.ts";
import { go, link } from "../../router.ts";
import { renamePrefix } from "./rename.ts";
import { exportPrefix, readExport } from "./transfer.ts";

const ROWS_SHOWN = 12;
/** The most that a member gives. It ranks deleted keys, too, which are not shown. */
const ROWS_READ = 1000;

export function PrefixPane({ prefix, separator, writable }: { prefix: Bytes; separator: Bytes; writable: Writable }) {
  const { changes, overview, tick } = useCluster();
  // A count reads the whole prefix, so only one in five polls repeats it.
  const version = `${changes} ${Math.floor(tick / 5)}`;
  const usage = useLoad(prefix, version, () => call("inspect/usage", { prefix: toBase64(prefix), limit: ROWS_READ }));
  const scope = overview.is_root ? "" : "It has only the keys that you may read. ";
  const rename = async (to: Bytes, form: Values): Promise<void> => {
    // Sizes link to folders with a slash, whatever the separator is.
    const endOf = (name: Bytes): Bytes | undefined => [separator, "/"].find((end) => name.endsWith(end));
    const end = endOf(prefix);
    if (!end)
      throw new Error(`${shortKey(prefix)} is no folder, and can match its neighbours. Choose one in the tree.`);
    if (!endOf(to)) throw new Error(`The name of a folder must end with its separator, as in ${shortKey(to + end)}`);
    await renamePrefix(prefix, to, writable, form);
    go("keys", { prefix: to });
  };
  return (
    <>
      <header>
        <div>
          <h2 class={prefix && "key"}>{prefix ? shortKey(prefix) : "All keys"}</h2>
          <p class="muted">
            {usage.data &&
              `${plural(usage.data.total.keys, "key")} · ${size(usage.data.total.bytes)} live · ${size(usage.data.total.history_bytes)} in history · `}
            <a href={link("usage", { prefix })}>Treemap</a>
          </p>
        </div>
        <div class="actions">
          <button
            onClick={() =>
              openDialog(
                <ExportDialog
                  what={prefix ? shortKey(prefix) : "all keys"}
                  note={`${scope}Keys with a lease are marked, and an import skips them by default.`}
                  write={(hasLeader, closed) => exportPrefix(overview, prefix, hasLeader, closed)}
                />,
              )
            }
          >
            Export
          </button>
          {writable.hasAny && (
            <button onClick={() => openDialog(<ImportDialog read={(file) => readExport(file, writable)} />)}>
              Import
            </button>
          )}
          {prefix && writable.hasPrefix(prefix) && (
            <>
              <Rename title="Rename prefix" name={prefix} rename={rename}>
                The keys keep their values and leases, but not their history. A large prefix moves in several
                transactions, so clients can see it half moved. Cancel stops between two of them.
              </Rename>
              <button onClick={() => openDialog(<DeletePrefix prefix={prefix} />)}>Delete prefix</button>
            </>
          )}
        </div>
      </header>
      <Show of={usage}>
        {({ entries = [], total }) => (
          <Table
            head={["Largest", "#Keys", "#Live", "#With history"]}
            empty={total.keys ? "The largest entries are all deleted. The tree has the live keys." : "No keys."}
            rows={entries
              .filter((entry) => entry.keys)
              .slice(0, ROWS_SHOWN)
              .map((entry) => [
                <KeyLink key="name" name={fromBase64(entry.name)} isFolder={entry.is_folder} />,
                countCell(entry.keys),
                sizeCell(entry.bytes),
                ranked(
                  totalBytes(entry),
                  <Meter share={totalBytes(entry) / totalBytes(total)}>{size(totalBytes(entry))}</Meter>,
                ),
              ])}
          />
        )}
      </Show>
    </>
  );
}

function DeletePrefix({ prefix }: { prefix: Bytes }) {
  const range = prefixRange(prefix);
  const [attempt, setAttempt] = useState(0);
  const counted = useLoad(String(attempt), 0, () => call("kv/range", { ...range, count_only: true }));
  const remove = async (): Promise<void> => {
    // Only the versions that were counted are deleted.
    const compare = [{ ...range, target: "MOD", result: "LESS", mod_revision: num(counted.data?.header.revision) + 1 }];
    if ((await call("kv/txn", { compare, success: [{ request_delete_range: range }] })).succeeded) return;
    setAttempt(attempt + 1);
    throw new Error("Keys were added or changed meanwhile, so nothing was deleted. The count above is new.");
  };
  return (
    <FormDialog
      title="Delete prefix"
      submit={counted.data?.count ? `Delete ${plural(counted.data.count, "key")}` : undefined}
      isDangerous
      action={remove}
    >
      <Show of={counted}>
        {(found) => (
          <p>
            The prefix <span class="key">{shortKey(prefix)}</span> has <b>{plural(found.count, "key")}</b>.
          </p>
        )}
      </Show>
    </FormDialog>
  );
}
