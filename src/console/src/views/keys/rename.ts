// Moves v3 keys with their leases. A key always has exactly one of its two names, and replaces no other key.

import { call } from "../../api.ts";
import { type Bytes, fromBase64, prefixRange, shortKey, toBase64 } from "../../bytes.ts";
import { unlessChanged } from "../../components/key-actions.tsx";
import { count, plural } from "../../format.ts";
import type { KeyValue } from "../../messages.ts";
import { readAll } from "./read.ts";
import { batches, type Change, writeIfUnchanged } from "./write.ts";

const move = (pair: KeyValue, to: Bytes): Change[] => [
  { key: fromBase64(pair.key), revision: pair.mod_revision ?? 0, deletes: true },
  { key: to, revision: 0, value: fromBase64(pair.value), lease: pair.lease },
];

const taken = (key: Bytes): Error => new Error(`The key ${shortKey(key)} exists, so nothing was renamed.`);

export async function renameKey(pair: KeyValue, to: Bytes): Promise<void> {
  if ((await call("kv/range", { key: toBase64(to), count_only: true })).count) throw taken(to);
  await unlessChanged(writeIfUnchanged(...move(pair, to)));
}

export async function renamePrefix(from: Bytes, to: Bytes, closed: AbortSignal): Promise<void> {
  const { pairs } = await readAll([prefixRange(from)], closed);
  const newName = (pair: KeyValue): Bytes => to + fromBase64(pair.key).slice(from.length);
  const names = pairs.map(newName);
  // After an interruption, a second attempt would move such keys twice.
  if (names.some((name) => name.startsWith(from))) throw new Error("The new names must lie outside of the old prefix.");
  const targets = await readAll([{ ...prefixRange(to), keys_only: true }], closed);
  const existing = new Set(targets.pairs.map((pair) => fromBase64(pair.key)));
  const collision = names.find((name) => existing.has(name));
  if (collision) throw taken(collision);

  let moved = 0;
  try {
    for (const batch of batches(pairs)) {
      closed.throwIfAborted();
      const isMoved = await writeIfUnchanged(...batch.flatMap((pair) => move(pair, newName(pair))));
      if (!isMoved) throw new Error("another client has changed a key");
      moved += batch.length;
    }
    const left = await call("kv/range", { ...prefixRange(from), count_only: true });
    if (left.count) throw new Error("another client has added keys");
  } catch (cause) {
    const progress = `${count(moved)} of ${plural(pairs.length, "key")}`;
    throw new Error(`Stopped after ${progress}: ${(cause as Error).message}. Rename again to move the rest.`, {
      cause,
    });
  }
}
