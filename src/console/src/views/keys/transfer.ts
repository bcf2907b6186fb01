// Exports and imports v3 keys in the format of `etcdctl get --write-out=json`.

import { call } from "../../api.ts";
import { type Bytes, fromBase64, prefixRange, toBase64 } from "../../bytes.ts";
import type { Import } from "../../components/transfer.tsx";
import type { Int } from "../../messages.ts";

const PAGE_KEYS = 200;
/** Half of a member's default limits, because each put is wrapped in a transaction of its own. */
const BATCH_KEYS = 64;
const BATCH_BYTES = 750_000;

interface Pair {
  key: string;
  value?: string;
}

/** Reads all pages at one revision. */
export async function exportPrefix(prefix: Bytes): Promise<string[]> {
  const parts: string[] = [];
  const request: { key: string; revision?: Int } = prefixRange(prefix);
  for (;;) {
    const { header, kvs = [], more } = await call("kv/range", { ...request, limit: PAGE_KEYS });
    request.revision ??= header.revision;
    for (const { key, value } of kvs) parts.push(parts.length ? ",\n" : "\n", JSON.stringify({ key, value }));
    if (!more) return [`{"header":{"revision":${Number(request.revision)}},"kvs":[`, ...parts, "\n]}\n"];
    request.key = toBase64(`${fromBase64(kvs.at(-1)?.key)}\0`);
  }
}

const isBase64 = (text: unknown): boolean =>
  typeof text === "string" && text.length % 4 === 0 && /^[\w+/]*={0,2}$/.test(text) && !text.includes("_");

/** Checks the whole file before anything is written. */
export function readExport(file: unknown): Import {
  const given = (file as { kvs?: Pair[] } | null)?.kvs;
  if (!Array.isArray(given))
    throw new Error('The file has no list "kvs". Use an export of this view, or of etcdctl get -w json.');
  const bad = given.findIndex((pair) => !pair?.key || !isBase64(pair.key) || !isBase64(pair.value ?? ""));
  if (bad >= 0) throw new Error(`Entry ${bad + 1} of "kvs" needs a key and a value in base64.`);
  const pairs = [...new Map(given.map(({ key, value }) => [key, { key, value }])).values()];
  return {
    keys: pairs.map((pair) => fromBase64(pair.key)),
    async *write(overwrites) {
      for (const batch of batches(pairs)) {
        const success = batch.map((pair) => {
          const compare = overwrites ? [] : [{ key: pair.key, target: "CREATE", result: "EQUAL", create_revision: 0 }];
          return { request_txn: { compare, success: [{ request_put: pair }] } };
        });
        const { responses = [] } = await call("kv/txn", { success });
        yield* responses.map((response) => response.response_txn?.succeeded === true);
      }
    },
  };
}

function* batches(pairs: Pair[]): Generator<Pair[]> {
  let [batch, bytes]: [Pair[], number] = [[], 0];
  for (const pair of pairs) {
    const added = 2 * pair.key.length + (pair.value?.length ?? 0);
    if (batch.length === BATCH_KEYS || (batch.length > 0 && bytes + added > BATCH_BYTES)) {
      yield batch;
      [batch, bytes] = [[], 0];
    }
    batch.push(pair);
    bytes += added;
  }
  if (batch.length > 0) yield batch;
}
