// The dialogs that export keys to a file and import them.

import { useState } from "preact/hooks";
import { type Bytes, shortKey } from "../bytes.ts";
import { useCluster } from "../cluster.ts";
import { count, plural } from "../format.ts";
import { FormDialog, type Values } from "./dialog.tsx";
import { Field, Notice } from "./parts.tsx";

interface ExportProps {
  what: string;
  /** What else the user must know about the file. */
  note: string;
  write: (closed: AbortSignal) => Promise<string[]>;
}

export function ExportDialog({ what, note, write }: ExportProps) {
  const download = async ({ closed }: Values): Promise<void> => {
    const anchor = document.createElement("a");
    anchor.href = URL.createObjectURL(new Blob(await write(closed), { type: "application/json" }));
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
    </FormDialog>
  );
}

/** A file that has been checked. */
export interface Import {
  keys: Bytes[];
  /** What the user must know before the import, each perhaps with a checkbox. */
  warnings: { text: string; option?: { name: string; label: string; isRequired?: boolean } }[];
  /** Yields for each key whether it was written. `options` has "overwrite" and those of the warnings, if checked. */
  write: (options: FormData) => AsyncGenerator<boolean>;
}

export function ImportDialog({ read }: { read: (file: unknown) => Import }) {
  const { refresh } = useCluster();
  const [file, setFile] = useState<Import | Error>();
  const [progress, setProgress] = useState<{ text: string; kind: "good" | "warn" | "bad" }>();
  const choose = async (event: Event): Promise<void> => {
    // What the user has confirmed for one file does not hold for the next.
    setFile(undefined);
    setProgress(undefined);
    try {
      setFile(read(JSON.parse((await (event.target as HTMLInputElement).files?.[0]?.text()) ?? "")));
    } catch (error) {
      setFile(error instanceof SyntaxError ? new Error(`The file is not JSON: ${error.message}`) : (error as Error));
    }
  };
  const run = async (values: Values): Promise<void> => {
    if (!file || file instanceof Error) return;
    let written = 0;
    let skipped = 0;
    const counts = (): string => `${plural(written, "key")} written, ${count(skipped)} skipped`;
    try {
      for await (const isWritten of file.write(values.data)) {
        if (values.closed.aborted) return;
        if (isWritten) written++;
        else skipped++;
        setProgress({ text: `Importing: ${counts()}.`, kind: "warn" });
      }
      setProgress({ text: `Done: ${counts()}.`, kind: "good" });
    } catch (error) {
      setProgress({
        text: `Stopped with ${counts()}: ${(error as Error).message}. You can import the file again.`,
        kind: "bad",
      });
    }
    refresh();
  };
  const { keys, warnings } = file && !(file instanceof Error) ? file : { keys: [], warnings: [] };
  const canRun = keys.length > 0 && progress?.kind !== "good";
  return (
    <FormDialog
      title="Import"
      submit={canRun ? `Import ${plural(keys.length, "key")}` : undefined}
      action={run}
      staysOpen
    >
      <Field label="File">
        <input type="file" accept=".json,application/json" onChange={choose} onClick={() => setProgress(undefined)} />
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
      {warnings.map(({ text, option }) => (
        <Notice key={text} kind="warn">
          <div class="stack">
            {text}
            {option && (
              <label>
                <input type="checkbox" name={option.name} required={option.isRequired} /> {option.label}
              </label>
            )}
          </div>
        </Notice>
      ))}
      {progress && <Notice kind={progress.kind}>{progress.text}</Notice>}
    </FormDialog>
  );
}
