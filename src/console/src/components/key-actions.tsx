// The buttons that v3 and v2 keys share. A dialog keeps the action that it was opened with, so a change concerns the
// version that the user saw then.

import type { ComponentChildren } from "preact";
import { type Bytes, parseKey, shortKey, showKey } from "../bytes.ts";
import { isEditing } from "../router.ts";
import { Action, FormDialog, openDialog, type Values } from "./dialog.tsx";
import { Field } from "./parts.tsx";

/** Makes an error of a write whose comparison has failed. */
export async function unlessChanged(write: Promise<boolean>): Promise<void> {
  if (await write) return;
  throw new Error("Another client has changed the key meanwhile, so nothing was done. Cancel, and look at it again.");
}

export function DeleteKey({ name, remove }: { name: Bytes; remove: () => Promise<boolean> }) {
  return (
    <Action label="Delete" title="Delete key" submit="Delete" isDangerous action={() => unlessChanged(remove())}>
      <p class="key">{shortKey(name)}</p>
    </Action>
  );
}

interface RenameProps {
  title: string;
  name: Bytes;
  rename: (to: Bytes, form: Values) => Promise<void>;
  children: ComponentChildren;
}

export function Rename({ title, name, rename, children }: RenameProps) {
  const action = async (form: Values): Promise<void> => {
    if (isEditing()) throw new Error("The value has an unsaved edit. Cancel, and save or discard it first.");
    const to = parseKey(form.text("to"));
    if (to === name) throw new Error("The new name is the same as the old one.");
    await rename(to, form);
  };
  return (
    <Action label="Rename" title={title} submit="Rename" action={action}>
      <Field label="New name">
        <input name="to" class="key" required autocomplete="off" defaultValue={showKey(name)} />
      </Field>
      <p class="muted">{children}</p>
    </Action>
  );
}

/** `find` returns the link of the first key or folder that begins with its argument. */
export function GoToKey({ folder, find }: { folder: Bytes; find: (start: Bytes) => Promise<string | undefined> }) {
  const action = async ({ text }: Values): Promise<void> => {
    const found = await find(parseKey(text("key")));
    if (!found) throw new Error("No key begins with this.");
    location.hash = found;
  };
  const dialog = (
    <FormDialog title="Go to" submit="Go" action={action}>
      <Field label="Key, or its beginning">
        <input name="key" class="key" required autocomplete="off" defaultValue={showKey(folder)} />
      </Field>
    </FormDialog>
  );
  return <button onClick={() => openDialog(dialog)}>Go to key</button>;
}
