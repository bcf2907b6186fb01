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
}

/** Runs an action on submit, and keeps its error and whether it is still running. */
export function useSubmit(action: (values: Values) => Promise<unknown>) {
  const [state, setState] = useState<{ isBusy?: boolean; error?: string }>({});
  const [closing] = useState(() => new AbortController());
  useLayoutEffect(() => () => closing.abort(), []);
  const onSubmit = (event: Event): void => {
    event.preventDefault();
    const data = new FormData(event.target as HTMLFormElement);
    setState({ isBusy: true });
    action({ text: (name) => String(data.get(name) ?? ""), data, closed: closing.signal }).then(
      () => setState({}),
      (error: Error) => setState({ error: error.message }),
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
  const { isBusy, error, onSubmit } = useSubmit(async (values) => {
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
