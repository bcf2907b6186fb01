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

/** Splits pairs into parts that fit one request. */
export function* batches<Pair extends { key: string; value?: string }>(pairs: Pair[]): Generator<Pair[]> {
  let batch: Pair[] = [];
  let bytes = 0;
  for (const pair of pairs) {
    const added = 4 * pair.key.length + (pair.value?.length ?? 0);
    if (batch.length === BATCH_KEYS || (batch.length > 0 && bytes + added > BATCH_BYTES)) {
      yield batch;
      batch = [];
      bytes = 0;
    }
    batch.push(pair);
    bytes += added;
  }
  if (batch.length > 0) yield batch;
}
