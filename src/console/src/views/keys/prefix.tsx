// A prefix: its size, and its deletion, export and import.

import { useState } from "preact/hooks";
import { call } from "../../api.ts";
import { type Bytes, fromBase64, prefixRange, shortKey, toBase64 } from "../../bytes.ts";
import { useCluster, useLoad } from "../../cluster.ts";
import { FormDialog, openDialog } from "../../components/dialog.tsx";
import { KeyLink, Meter, Show, Table } from "../../components/parts.tsx";
import { ExportDialog, ImportDialog } from "../../components/transfer.tsx";
import { count, num, plural, size } from "../../format.ts";
import { link } from "../../router.ts";
import { exportPrefix, readExport } from "./transfer.ts";

export function PrefixPane({ prefix }: { prefix: Bytes }) {
  const { changes, canWrite, tick } = useCluster();
  // A count reads the whole prefix, so only one in five polls repeats it.
  const version = `${changes} ${Math.floor(tick / 5)}`;
  const usage = useLoad(prefix, version, () => call("inspect/usage", { prefix: toBase64(prefix), limit: 12 }));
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
                <ExportDialog what={prefix ? shortKey(prefix) : "all keys"} write={() => exportPrefix(prefix)} />,
              )
            }
          >
            Export
          </button>
          {canWrite && <button onClick={() => openDialog(<ImportDialog read={readExport} />)}>Import</button>}
          {canWrite && prefix && (
            <button onClick={() => openDialog(<DeletePrefix prefix={prefix} />)}>Delete prefix</button>
          )}
        </div>
      </header>
      <Show of={usage}>
        {({ entries = [], total }) => (
          <Table
            head={["Largest", "#Keys", "#Live"]}
            empty="No keys."
            rows={entries
              .filter((entry) => entry.keys)
              .map((entry) => [
                <KeyLink key="name" name={fromBase64(entry.name)} isFolder={entry.is_folder} />,
                count(entry.keys),
                <Meter key="size" share={num(entry.bytes) / num(total.bytes)}>
                  {size(entry.bytes)}
                </Meter>,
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
    // Only keys that were counted are deleted.
    const compare = [
      { ...range, target: "CREATE", result: "LESS", create_revision: num(counted.data?.header.revision) + 1 },
    ];
    if ((await call("kv/txn", { compare, success: [{ request_delete_range: range }] })).succeeded) return;
    setAttempt(attempt + 1);
    throw new Error("Keys were added meanwhile, so nothing was deleted. The count above is new.");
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
