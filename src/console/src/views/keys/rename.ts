// Moves v3 keys with their leases. A key always has exactly one of its two names, and replaces no other key.

import { call } from "../../api.ts";
import { type Bytes, fromBase64, prefixRange, shortKey, toBase64 } from "../../bytes.ts";
import { Unfinished, type Values } from "../../components/dialog.tsx";
import { unlessChanged } from "../../components/key-actions.tsx";
import { count, hexId, plural, sentence } from "../../format.ts";
import type { KeyValue } from "../../messages.ts";
import type { Writable } from "../../permissions.ts";
import { checkRoom } from "../../quotas.ts";
import { readAll } from "./read.ts";
import { type Change, inBatches, writeIfUnchanged } from "./write.ts";

const move = (pair: KeyValue, to: Bytes): Change[] => [
  { key: fromBase64(pair.key), revision: pair.mod_revision ?? 0, deletes: true },
  { key: to, revision: 0, value: fromBase64(pair.value), lease: pair.lease },
];

const taken = (from: Bytes, to: Bytes): Error =>
  new Error(
    `The key ${shortKey(to)} exists, so nothing was renamed. Choose another name, or compare it with ${shortKey(from)} and delete one of the two.`,
  );

/** A moved lock is free while its holder works on, and its queue loses its order. */
function refuseLocks(pairs: KeyValue[]): void {
  const lock = pairs.find(({ key, lease }) => lease && fromBase64(key).endsWith(`/${hexId(lease)}`));
  if (lock)
    throw new Error(
      `The key ${shortKey(fromBase64(lock.key))} belongs to a lock or an election, which its client would lose, so nothing was renamed. Stop that client first.`,
    );
}

export async function renameKey(pair: KeyValue, to: Bytes): Promise<void> {
  refuseLocks([pair]);
  if ((await call("kv/range", { key: toBase64(to), count_only: true })).count) throw taken(fromBase64(pair.key), to);
  await unlessChanged(writeIfUnchanged(...move(pair, to)));
}

/** Reads the keys to move, and refuses whatever is known to stop the rename half way. */
async function plan(from: Bytes, to: Bytes, writable: Writable, closed: AbortSignal) {
  const { pairs } = await readAll([prefixRange(from)], closed);
  refuseLocks(pairs);
  const moves = pairs.map((pair) => {
    const name = fromBase64(pair.key);
    return { ...pair, from: name, to: to + name.slice(from.length), valueBytes: fromBase64(pair.value).length };
  });
  // After an interruption, a second attempt would move such keys twice.
  if (moves.some((one) => one.to.startsWith(from)))
    throw new Error("The new names must lie outside of the old prefix.");
  const denied = moves.find((one) => !writable.hasKey(one.to));
  if (denied) throw new Error(`You have no permission to write ${shortKey(denied.to)}, so nothing was renamed.`);
  const targets = await readAll([{ ...prefixRange(to), keys_only: true }], closed);
  const existing = new Set(targets.pairs.map((pair) => fromBase64(pair.key)));
  const collision = moves.find((one) => existing.has(one.to));
  if (collision) throw taken(collision.from, collision.to);
  await checkRoom(moves);
  return moves;
}

export async function renamePrefix(
  from: Bytes,
  to: Bytes,
  writable: Writable,
  { closed, report }: Values,
): Promise<void> {
  report("Checking the keys…");
  const moves = await plan(from, to, writable, closed);
  const write = async (batch: typeof moves): Promise<number> => {
    if (await writeIfUnchanged(...batch.flatMap((one) => move(one, one.to)))) return batch.length;
    throw new Error("another client has changed a key. Stop it before you go on");
  };
  let moved = 0;
  const progress = (): string => `${count(moved)} of ${plural(moves.length, "key")}`;
  try {
    report(`Moved ${progress()}…`);
    for await (const keys of inBatches(moves, closed, write)) {
      moved += keys;
      report(`Moved ${progress()}…`);
    }
  } catch (cause) {
    const split = moved ? ` The keys are now split between ${shortKey(from)} and ${shortKey(to)}.` : "";
    const advice = moved && cause === closed.reason ? " Rename again to move the rest." : "";
    throw new Unfinished(`Stopped after ${progress()}: ${sentence(cause)}${split}${advice}`, { cause });
  }
  const left = await call("kv/range", { ...prefixRange(from), keys_only: true, limit: 1 });
  if (left.count)
    throw new Unfinished(
      `Moved ${progress()}, but another client has since written ${plural(left.count, "key")} with the old prefix, beginning with ${shortKey(fromBase64(left.kvs?.[0]?.key))}. ` +
        `Stop that client. Where both names exist, delete the outdated copy in ${shortKey(to)}, and then move the rest.`,
    );
}
