// Exports and imports v3 keys in the format of `etcdctl get --write-out=json`.

import { call } from "../../api.ts";
import { type Bytes, fromBase64, shortKey, toText } from "../../bytes.ts";
import type { Import } from "../../components/transfer.tsx";
import { num, plural } from "../../format.ts";
import type { Int, Overview } from "../../messages.ts";
import { readableRanges } from "../../permissions.ts";
import { readAll } from "./read.ts";
import { batches, writeEachIfUnchanged } from "./write.ts";

interface Pair {
  key: string;
  value?: string;
  lease?: Int;
  /** The console's export vouches for base64 that looks like plain text. */
  base64?: boolean;
}

const isBase64 = (text: unknown): boolean =>
  typeof text === "string" && text.length % 4 === 0 && /^[\w+/]*={0,2}$/.test(text) && !text.includes("_");

/** Words, numbers and paths such as `true` or `8080` are valid base64, but hardly ever that of a text. */
const looksPlain = (text = ""): boolean =>
  text.length <= 256 && /^(?:(?:[A-Z]?[a-z]|[\d/])+|[A-Z]+)$/.test(text) && toText(fromBase64(text)) === undefined;

const isLeased = (pair: Pair): boolean => num(pair.lease) !== 0;

function entryOf({ key, value = "", lease }: Pair): string {
  const entry = JSON.stringify({ key, value, base64: [key, value].some(looksPlain) || undefined });
  // etcdctl writes the ID as a number, which has too many digits for JavaScript.
  return lease ? `${entry.slice(0, -1)},"lease":${lease}}` : entry;
}

/** The keys below the prefix that the user may read. */
export async function exportPrefix(overview: Overview, prefix: Bytes, closed: AbortSignal): Promise<string[]> {
  const ranges = await readableRanges(overview, prefix);
  if (ranges.length === 0) throw new Error("You have no permission to read keys with this prefix.");
  const { pairs, revision } = await readAll(ranges, closed);
  const entries = pairs.map((pair, at) => `${at ? "," : ""}\n${entryOf(pair)}`);
  return [`{"header":{"revision":${revision}},"kvs":[`, ...entries, "\n]}\n"];
}

/** Checks the whole file before anything is written. */
export function readExport(file: unknown): Import {
  const given = (file as { kvs?: Pair[] } | null)?.kvs;
  if (!Array.isArray(given))
    throw new Error('The file has no list "kvs". Use an export of this view, or of etcdctl get -w json.');
  const bad = given.findIndex((pair) => !pair?.key || !isBase64(pair.key) || !isBase64(pair.value ?? ""));
  if (bad >= 0) throw new Error(`Entry ${bad + 1} of "kvs" needs a key and a value in base64.`);
  const pairs = [...new Map(given.map((pair) => [pair.key, pair])).values()];
  // etcdctl omits an empty value, so only the whole file can tell.
  const isKeysOnly = pairs.length > 0 && pairs.every((pair) => typeof pair.value !== "string");
  return {
    keys: pairs.map((pair) => fromBase64(pair.key)),
    warnings: warningsOf(pairs, isKeysOnly),
    async *write(options) {
      const isSkipped = (pair: Pair): boolean => isLeased(pair) && !options.has("leased");
      yield* pairs.filter(isSkipped).map(() => false);
      for (const batch of batches(pairs.filter((pair) => !isSkipped(pair)))) {
        const revisions = options.has("overwrite") && !isKeysOnly ? await revisionsOf(batch) : [];
        yield* await writeEachIfUnchanged(
          batch.map(({ key, value }, at) => ({
            key: fromBase64(key),
            value: fromBase64(value),
            revision: revisions[at] ?? 0,
          })),
        );
      }
    },
  };
}

function warningsOf(pairs: Pair[], isKeysOnly: boolean): Import["warnings"] {
  const warnings: Import["warnings"] = [];
  const leased = pairs.filter(isLeased).length;
  if (leased > 0)
    warnings.push({
      text: `The import skips ${plural(leased, "key")} with a lease. Created again, such a key never expires, and a lock is held for ever.`,
      option: { name: "leased", label: "Import leased keys, too" },
    });
  if (isKeysOnly)
    warnings.push({
      text: "The file has no values, as with --keys-only. Keys that exist are skipped, and new ones are empty.",
    });
  const plain = pairs.flatMap(({ key, value, base64 }) => (base64 ? [] : [key, value ?? ""])).find(looksPlain);
  if (plain)
    warnings.push({
      text: `"${plain}" looks like plain text, but keys and values must be base64. It would be stored as ${shortKey(fromBase64(plain))}.`,
      option: { name: "base64", label: "All of it is base64", isRequired: true },
    });
  return warnings;
}

async function revisionsOf(pairs: Pair[]): Promise<(Int | undefined)[]> {
  const success = pairs.map(({ key }) => ({ request_range: { key, keys_only: true } }));
  const { responses = [] } = await call("kv/txn", { success });
  return responses.map((response) => response.response_range?.kvs?.[0]?.mod_revision);
}
