// Every change of single v3 keys. It applies only if the key is still as the console has read it, and it keeps the
// value and the lease unless it names them.

import { call } from "../../api.ts";
import { type Bytes, toBase64 } from "../../bytes.ts";
import { num } from "../../format.ts";
import type { Int, Responses } from "../../messages.ts";
import { explainRefusal } from "../../quotas.ts";

/** Half of a member's default limits, because a key takes two operations in an import or a rename. */
const BATCH_KEYS = 64;
const BATCH_BYTES = 750_000;

export interface Change {
  key: Bytes;
  /** The revision of the key's last change. 0: the key must not exist. */
  revision: Int;
  value?: Bytes;
  /** 0: none. */
  lease?: Int;
  deletes?: boolean;
}

function operation({ key, revision, value, lease, deletes }: Change): object {
  if (deletes) return { request_delete_range: { key: toBase64(key) } };
  const exists = num(revision) > 0;
  const kept = { ignore_value: exists && value === undefined, ignore_lease: exists && lease === undefined };
  return { request_put: { key: toBase64(key), value: toBase64(value ?? ""), lease, ...kept } };
}

const transaction = (changes: Change[]): object => ({
  compare: changes.map(({ key, revision }) => ({
    key: toBase64(key),
    target: "MOD",
    result: "EQUAL",
    mod_revision: revision,
  })),
  success: changes.map(operation),
});

function commit(request: object, changes: Change[]): Promise<Responses["kv/txn"]> {
  const puts = changes.filter(({ deletes }) => !deletes);
  const written = puts.map(({ key, value, revision }) => ({ key, value, isNew: num(revision) === 0 }));
  return call("kv/txn", request).catch((error: Error) => explainRefusal(error, written));
}

/** Applies all changes or none, and returns which. */
export async function writeIfUnchanged(...changes: Change[]): Promise<boolean> {
  return (await commit(transaction(changes), changes)).succeeded === true;
}

/** Returns for each change whether it was applied. */
export async function writeEachIfUnchanged(changes: Change[]): Promise<boolean[]> {
  const success = changes.map((change) => ({ request_txn: transaction([change]) }));
  const { responses = [] } = await commit({ success }, changes);
  return responses.map((response) => response.response_txn?.succeeded === true);
}

/** Calls `write` with parts that each fit one request, and yields its results. It stops only between two parts. */
export async function* inBatches<Pair extends { key: string; value?: string }, Result>(
  pairs: Pair[],
  closed: AbortSignal,
  write: (batch: Pair[]) => Promise<Result>,
): AsyncGenerator<Result> {
  let keysMax = BATCH_KEYS;
  for (let start = 0; start < pairs.length;) {
    closed.throwIfAborted();
    let bytes = 0;
    const batch = pairs.slice(start, start + keysMax).filter(({ key, value }, at) => {
      bytes += 4 * key.length + (value?.length ?? 0);
      return at === 0 || bytes <= BATCH_BYTES;
    });
    try {
      yield await write(batch);
      start += batch.length;
    } catch (error) {
      // A member does not tell its limits. A request above them has changed nothing.
      const isTooLarge = /too many operations|request is too large|larger than max/.test((error as Error).message);
      if (!isTooLarge || batch.length === 1) throw error;
      keysMax = Math.ceil(batch.length / 2);
    }
  }
}
