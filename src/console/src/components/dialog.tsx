// Modal forms.

import type { ComponentChildren, VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { useCluster } from "../cluster.ts";
import { Notice } from "./parts.tsx";

let show: (dialog: VNode | undefined) => void = () => {};

export const openDialog = (dialog: VNode): void => show(dialog);

/** The place where the open dialog is rendered. */
export function Dialogs() {
  const [dialog, setDialog] = useState<VNode | undefined>(undefined);
  show = setDialog;
  return dialog ?? null;
}

/** The values of a form's inputs by name. */
export interface Values {
  text: (name: string) => string;
  data: FormData;
  /** Aborted when the form is gone, so that a long action can stop. */
  closed: AbortSignal;
  /** Shows how far a long action has come. */
  report: (progress: string) => void;
}

/** An action has done a part of its changes. The user learns of that even after closing the form. */
export class Unfinished extends Error {}

/** Runs an action on submit, and keeps its error and whether it is still running. */
export function useSubmit(action: (values: Values) => Promise<unknown>) {
  const [state, setState] = useState<{ isBusy?: boolean; progress?: string; error?: string }>({});
  const [closing] = useState(() => new AbortController());
  useLayoutEffect(() => () => closing.abort(new Error("you have cancelled")), []);
  const onSubmit = (event: Event): void => {
    event.preventDefault();
    const data = new FormData(event.target as HTMLFormElement);
    setState({ isBusy: true });
    const report = (progress: string): void => setState({ isBusy: true, progress });
    action({ text: (name) => String(data.get(name) ?? ""), data, closed: closing.signal, report }).then(
      () => setState({}),
      (error: Error) => {
        if (!closing.signal.aborted) setState({ error: error.message });
        else if (error instanceof Unfinished)
          openDialog(
            <FormDialog key={error} title="Not finished">
              <Notice kind="warn">{error.message}</Notice>
            </FormDialog>,
          );
      },
    );
  };
  return { ...state, onSubmit };
}

interface Props {
  title: string;
  /** The label of the button that submits. Without it, the dialog only informs. */
  submit?: string;
  isDangerous?: boolean;
  staysOpen?: boolean;
  action?: (values: Values) => Promise<unknown>;
  children?: ComponentChildren;
}

/** Closes when its action has succeeded. */
export function FormDialog({ title, submit, isDangerous, staysOpen, action, children }: Props) {
  const element = useRef<HTMLDialogElement>(null);
  const { refresh } = useCluster();
  const { isBusy, progress, error, onSubmit } = useSubmit(async (values) => {
    await action?.(values).finally(refresh);
    if (!staysOpen) element.current?.close();
  });
  useLayoutEffect(() => {
    element.current?.showModal();
    // A name that is filled in is continued at its end.
    const name = element.current?.querySelector<HTMLInputElement>("input.key");
    name?.setSelectionRange(name.value.length, name.value.length);
  }, []);
  return (
    <dialog ref={element} aria-label={title} onClose={() => show(undefined)}>
      <form onSubmit={onSubmit}>
        <h2>{title}</h2>
        {children}
        {progress && <p role="status">{progress}</p>}
        {error && <Notice kind="bad">{error}</Notice>}
        <div class="actions">
          <button type="button" onClick={() => element.current?.close()}>
            {submit ? "Cancel" : "Close"}
          </button>
          {submit && (
            <button class={isDangerous ? "danger" : "primary"} disabled={isBusy}>
              {submit}
            </button>
          )}
        </div>
      </form>
    </dialog>
  );
}

/** A button that opens a `FormDialog`. It is absent in the read-only mode. */
export function Action({
  label,
  name,
  isSmall,
  ...dialog
}: Props & { label: string; name?: string; isSmall?: boolean }) {
  if (!useCluster().canWrite) return null;
  return (
    <button
      class={isSmall ? "small" : undefined}
      aria-label={name}
      onClick={() => openDialog(<FormDialog {...dialog} />)}
    >
      {label}
    </button>
  );
}
