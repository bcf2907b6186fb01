// Reads more v3 keys than fit one response.

import { call } from "../../api.ts";
import { fromBase64, toBase64 } from "../../bytes.ts";
import type { Int, KeyValue } from "../../messages.ts";

const PAGE_KEYS = 200;

/** Reads all pages of these range requests at one revision. */
export async function readAll(
  ranges: { key: string; keys_only?: boolean; serializable?: boolean }[],
  closed: AbortSignal,
): Promise<{ pairs: KeyValue[]; revision?: Int }> {
  const pairs: KeyValue[] = [];
  let revision: Int | undefined;
  for (const range of ranges) {
    let key = range.key;
    for (;;) {
      const { header, kvs = [], more } = await call("kv/range", { ...range, key, revision, limit: PAGE_KEYS });
      closed.throwIfAborted();
      revision ??= header.revision;
      pairs.push(...kvs);
      if (!more) break;
      key = toBase64(`${fromBase64(kvs.at(-1)?.key)}\0`);
    }
  }
  return { pairs, revision };
}
