// Shows and edits one value, and never overwrites a concurrent change unseen.

import { useMemo, useRef, useState } from "preact/hooks";
import type { Bytes } from "../bytes.ts";
import { useCluster } from "../cluster.ts";
import { useSchema } from "../kubernetes.ts";
import { useLeaveGuard } from "../router.ts";
import { encode, type Format, formatsOf, isSecret, prettyJson, render, syntaxError } from "../values.ts";
import { Editor } from "./editor.tsx";
import { Notice } from "./parts.tsx";

export interface Stored {
  value: Bytes;
  /** The revision or index of its last change. "0": the key does not exist. */
  version: string;
  /** It has a lease or a TTL. */
  expires: boolean;
}

interface Props {
  name: Bytes;
  stored: Stored;
  /** Writes only if the key still has `version`, and returns whether it had. */
  save: (value: Bytes, version: string) => Promise<boolean>;
  canWrite: boolean;
  isTextOnly?: boolean;
}

interface Draft {
  text: string;
  format: Format;
  /** The version that a save replaces. */
  base: string;
  /** The value that the user began with, or has saved since. Absent for a new key. */
  known?: Bytes;
  isSaved?: boolean;
}

export function ValueEditor({ name, stored, save, canWrite, isTextOnly }: Props) {
  const { refresh } = useCluster();
  const schema = useSchema(stored.value);
  const [draft, setDraft] = useState<Draft>();
  const [chosen, choose] = useState<Format>();
  const [isRevealed, reveal] = useState(false);
  const [problem, setProblem] = useState<{ text: string; canForce?: boolean; isOutdated?: boolean }>();
  const [isSaving, setSaving] = useState(false);
  // A saved draft stays on the screen until the new version has loaded.
  if (draft?.isSaved && draft.base !== stored.version) setDraft(undefined);
  const isDirty = draft !== undefined && !draft.isSaved;
  useLeaveGuard(isDirty);
  const exists = stored.version !== "0";
  const hadExpiry = useRef(false);
  if (exists) hadExpiry.current = stored.expires;

  const hasSecret = useMemo(() => isSecret(name, stored.value), [name, stored.value]);
  const isMasked = hasSecret && !isRevealed && !draft;
  const formats = useMemo(
    () => formatsOf(name, stored.value).filter((one) => !isTextOnly || one !== "Hex"),
    [name, stored.value, isTextOnly],
  );
  const format = draft?.format ?? (chosen && formats.includes(chosen) && !isMasked ? chosen : (formats[0] ?? "Text"));
  const storedText = useMemo(
    () => render(name, stored.value, format, schema, isMasked),
    [name, stored.value, format, schema, isMasked],
  );
  const text = draft?.text ?? storedText;
  const isEditable = canWrite && format !== "Kubernetes" && !isMasked;
  const current = exists ? stored.value : undefined;
  // A version with the known value, as after Set TTL or the user's own save, has nothing that a save could lose.
  const base = !draft || draft.known === current ? stored.version : draft.base;
  const hasConflict = isDirty && !isSaving && base !== stored.version;

  const edit = (edited: string): void => {
    setProblem(undefined);
    setDraft(edited === storedText ? undefined : { text: edited, format, base, known: draft ? draft.known : current });
  };
  const write = async (version: string, isForced: boolean): Promise<void> => {
    const invalid = isForced ? undefined : syntaxError(text, format);
    if (invalid) return setProblem({ text: invalid, canForce: true });
    setSaving(true);
    try {
      const value = encode(text, format);
      const isSaved = await save(value, version);
      if (isSaved) setDraft((now) => now && { ...now, base: version, known: value, isSaved: now.text === text });
      setProblem(isSaved ? undefined : { text: "Not saved: the key was written just before.", isOutdated: true });
    } catch (error) {
      setProblem({ text: (error as Error).message });
    }
    setSaving(false);
    refresh();
  };
  // A key without a value can be created, too.
  const canSave = isEditable && !isSaving && !hasConflict && (isDirty || (!exists && !draft));
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.key !== "s" || !(event.ctrlKey || event.metaKey)) return;
    event.preventDefault();
    if (canSave) void write(base, false);
  };
  const discard = (): void => {
    setDraft(undefined);
    setProblem(undefined);
  };

  return (
    <div onKeyDown={onKeyDown}>
      <div class="toolbar">
        <div class="segments" role="group" aria-label="Format">
          {formats.map((one) => (
            <button
              key={one}
              aria-pressed={one === format}
              disabled={(isDirty || isMasked) && one !== format}
              onClick={() => choose(one)}
            >
              {one}
            </button>
          ))}
        </div>
        <div class="actions">
          {hasSecret && !draft && (
            <button onClick={() => reveal(!isRevealed)}>{isRevealed ? "Mask secret" : "Reveal secret"}</button>
          )}
          {isEditable && format === "JSON" && <button onClick={() => edit(prettyJson(text))}>Indent</button>}
          {isDirty && <button onClick={discard}>Discard</button>}
          {isEditable && (
            <button class="primary" disabled={!canSave} onClick={() => write(base, false)}>
              Save
            </button>
          )}
        </div>
      </div>
      {problem && !(problem.isOutdated && hasConflict) && (
        <Notice kind="bad">
          <span>{problem.text}</span>
          {problem.canForce && (
            <button onClick={() => write(hasConflict ? stored.version : base, true)}>Save anyway</button>
          )}
        </Notice>
      )}
      {hasConflict && (
        <Notice kind="warn">
          <span>
            Another client has {exists ? "changed" : "deleted"} this key while you were editing. Below you see how your
            text differs from the stored one.
          </span>
          <button onClick={() => write(stored.version, false)}>Overwrite</button>
        </Notice>
      )}
      {isEditable && !exists && hadExpiry.current && (
        <Notice kind="warn">This key had a lease or TTL. If you write it again, it never expires.</Notice>
      )}
      <Editor
        isDraft={isDirty}
        takesFocus={!exists}
        label="Value"
        text={text}
        format={format}
        original={hasConflict ? storedText : undefined}
        onChange={isEditable ? edit : undefined}
      />
    </div>
  );
}
