// The dialogs that export keys to a file and import them.

import { useMemo, useState } from "preact/hooks";
import { type Bytes, shortKey } from "../bytes.ts";
import { useCluster } from "../cluster.ts";
import { count, plural, sentence } from "../format.ts";
import { FormDialog, Unfinished, type Values } from "./dialog.tsx";
import { Field, Notice } from "./parts.tsx";

interface ExportProps {
  what: string;
  /** What else the user must know about the file. */
  note: string;
  write: (hasLeader: boolean, closed: AbortSignal) => Promise<string[]>;
}

export function ExportDialog({ what, note, write }: ExportProps) {
  const hasLeader = Boolean(useCluster().overview.leader);
  const download = async ({ closed }: Values): Promise<void> => {
    const anchor = document.createElement("a");
    anchor.href = URL.createObjectURL(new Blob(await write(hasLeader, closed), { type: "application/json" }));
    anchor.download = `quorate-${new Date().toISOString().slice(0, 10)}.json`;
    anchor.click();
    setTimeout(() => URL.revokeObjectURL(anchor.href), 60_000);
  };
  return (
    <FormDialog title="Export" submit="Download" action={download}>
      <p>
        The file has the keys and values of <span class="key">{what}</span>, without history. Secrets are not masked in
        it.
      </p>
      <p>{note}</p>
      {!hasLeader && (
        <Notice kind="warn">Without a leader, the file has this member's copy, which may be out of date.</Notice>
      )}
    </FormDialog>
  );
}

/** A file that has been checked. */
export interface Import {
  /** Those that it tries to write with these options. */
  keys: (options: FormData) => Bytes[];
  /** What the user must know before the import, each perhaps with a checkbox. */
  warnings: { text: string; option?: { name: string; label: string; isRequired?: boolean } }[];
  /** Yields for each key whether it was written. `options` has "overwrite" and those of the warnings, if checked. */
  write: (options: FormData, closed: AbortSignal) => AsyncGenerator<boolean>;
}

/** Nothing tells which of two entries for one key is meant. */
export function refuseDuplicates(keys: Bytes[]): void {
  const twice = keys.toSorted().find((key, at, sorted) => key === sorted[at + 1]);
  if (twice) throw new Error(`The file has the key ${shortKey(twice)} twice. Remove one of the entries.`);
}

export function ImportDialog({ read }: { read: (file: unknown) => Import }) {
  const [file, setFile] = useState<Import | Error>();
  const [options, setOptions] = useState(new FormData());
  const [outcome, setOutcome] = useState<{ text: string; kind: "good" | "bad" }>();
  const choose = async (event: Event): Promise<void> => {
    // What the user has confirmed for one file does not hold for the next.
    setFile(undefined);
    setOptions(new FormData());
    setOutcome(undefined);
    try {
      setFile(read(JSON.parse((await (event.target as HTMLInputElement).files?.[0]?.text()) ?? "")));
    } catch (error) {
      setFile(error instanceof SyntaxError ? new Error(`The file is not JSON: ${error.message}`) : (error as Error));
    }
  };
  const run = async (values: Values): Promise<void> => {
    if (!file || file instanceof Error) return;
    setOutcome(undefined);
    let written = 0;
    let skipped = 0;
    const counts = (): string => `${plural(written, "key")} written, ${count(skipped)} skipped`;
    try {
      for await (const isWritten of file.write(values.data, values.closed)) {
        if (isWritten) written++;
        else skipped++;
        values.report(`Importing: ${counts()}.`);
      }
      setOutcome({ text: `Done: ${counts()}.`, kind: "good" });
    } catch (cause) {
      const text = `Stopped with ${counts()}: ${sentence(cause)}`;
      if (values.closed.aborted) throw new Unfinished(text, { cause });
      setOutcome({ text, kind: "bad" });
    }
  };
  const checked = file instanceof Error ? undefined : file;
  const keys = useMemo(() => checked?.keys(options) ?? [], [checked, options]);
  const canRun = keys.length > 0 && outcome?.kind !== "good";
  return (
    <FormDialog
      title="Import"
      submit={canRun ? `Import ${plural(keys.length, "key")}` : undefined}
      action={run}
      staysOpen
    >
      <Field label="File">
        <input type="file" accept=".json,application/json" onChange={choose} onClick={() => setOutcome(undefined)} />
      </Field>
      {file instanceof Error && <Notice kind="bad">{file.message}</Notice>}
      {keys.slice(0, 4).map((key) => (
        <div key={key} class="key">
          {shortKey(key)}
        </div>
      ))}
      {keys.length > 4 && <div class="muted">and {count(keys.length - 4)} more</div>}
      <label>
        <input type="checkbox" name="overwrite" /> Overwrite keys that exist
      </label>
      <p class="muted">A key that is overwritten keeps its lease or TTL.</p>
      {checked?.warnings.map(({ text, option }) => (
        <Notice key={text} kind="warn">
          <div class="stack">
            {text}
            {option && (
              <label>
                <input
                  type="checkbox"
                  name={option.name}
                  required={option.isRequired}
                  onChange={(event) => setOptions(new FormData(event.currentTarget.form ?? undefined))}
                />{" "}
                {option.label}
              </label>
            )}
          </div>
        </Notice>
      ))}
      {outcome && <Notice kind={outcome.kind}>{outcome.text}</Notice>}
    </FormDialog>
  );
}
