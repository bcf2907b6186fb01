// Exports and imports v3 keys in the format of `etcdctl get --write-out=json`.

import { call } from "../../api.ts";
import { type Bytes, fromBase64, prefixRange, shortKey, toText } from "../../bytes.ts";
import { type Import, refuseDuplicates } from "../../components/transfer.tsx";
import { num, plural } from "../../format.ts";
import type { Int, Overview } from "../../messages.ts";
import { readableRanges, type Writable } from "../../permissions.ts";
import { readAll } from "./read.ts";
import { inBatches, writeEachIfUnchanged } from "./write.ts";

interface Pair {
  key: string;
  value?: string;
  lease?: Int;
  /** The console's export vouches for base64 that looks like plain text. */
  base64?: boolean;
}

const FIELDS = new Set(["key", "value", "lease", "base64", "create_revision", "mod_revision", "version"]);

const isBase64 = (text: unknown): boolean =>
  typeof text === "string" && text.length % 4 === 0 && /^[\w+/]*={0,2}$/.test(text) && !text.includes("_");

/** Words, numbers and paths such as `true` or `8080` are valid base64, but hardly ever that of a text. */
const looksPlain = (text = ""): boolean =>
  text.length <= 256 && /^(?:(?:[A-Z]?[a-z]|[\d/])+|[A-Z]+)$/.test(text) && toText(fromBase64(text)) === undefined;

const nameOf = (pair: Pair): Bytes => fromBase64(pair.key);
const isLeased = (pair: Pair): boolean => num(pair.lease) !== 0;

function entryOf({ key, value = "", lease }: Pair): string {
  const entry = JSON.stringify({ key, value, base64: [key, value].some(looksPlain) || undefined });
  // etcdctl writes the ID as a number, which has too many digits for JavaScript.
  return lease ? `${entry.slice(0, -1)},"lease":${lease}}` : entry;
}

/** The keys below the prefix that the user may read. */
export async function exportPrefix(
  overview: Overview,
  prefix: Bytes,
  hasLeader: boolean,
  closed: AbortSignal,
): Promise<string[]> {
  // Roles can't be read without a quorum. Then the member allows the whole prefix or nothing.
  const ranges = hasLeader ? await readableRanges(overview, prefix) : [{ ...prefixRange(prefix), serializable: true }];
  if (ranges.length === 0) throw new Error("You have no permission to read keys with this prefix.");
  const { pairs, revision } = await readAll(ranges, closed);
  const entries = pairs.map((pair, at) => `${at ? "," : ""}\n${entryOf(pair)}`);
  return [`{"header":{"revision":${revision}},"kvs":[`, ...entries, "\n]}\n"];
}

/** Checks the whole file before anything is written. */
export function readExport(file: unknown, writable: Writable): Import {
  const { kvs: given, more } = (file ?? {}) as { kvs?: Pair[]; more?: boolean };
  if (!Array.isArray(given))
    throw new Error('The file has no list "kvs". Use an export of this view, or of etcdctl get -w json.');
  const bad = given.findIndex((pair) => !pair?.key || !isBase64(pair.key) || !isBase64(pair.value ?? ""));
  if (bad >= 0) throw new Error(`Entry ${bad + 1} of "kvs" needs a key and a value in base64.`);
  // A misspelt "value" would empty its key.
  const unknown = given.flatMap(Object.keys).find((field) => !FIELDS.has(field));
  if (unknown !== undefined) throw new Error(`An entry of "kvs" has the unknown field "${unknown}".`);
  refuseDuplicates(given.map(nameOf));
  // etcdctl omits an empty value, so only the whole file can tell.
  const isKeysOnly = given.length > 0 && given.every((pair) => typeof pair.value !== "string");
  const pairs = given.filter((pair) => writable.hasKey(nameOf(pair)));
  const warnings = warningsOf(pairs, isKeysOnly);
  const denied = given.map(nameOf).filter((key) => !writable.hasKey(key));
  if (denied[0])
    warnings.push({
      text: `The import skips ${plural(denied.length, "key")} that you may not write, beginning with ${shortKey(denied[0])}.`,
    });
  if (more) warnings.push({ text: 'The file is incomplete: it says "more", as after --limit.' });
  const chosen = (options: FormData): Pair[] => pairs.filter((pair) => !isLeased(pair) || options.has("leased"));
  return {
    keys: (options) => chosen(options).map(nameOf),
    warnings,
    async *write(options, closed) {
      const write = async (batch: Pair[]): Promise<boolean[]> => {
        const revisions = options.has("overwrite") && !isKeysOnly ? await revisionsOf(batch) : [];
        return writeEachIfUnchanged(
          batch.map((pair, at) => ({ key: nameOf(pair), value: fromBase64(pair.value), revision: revisions[at] ?? 0 })),
        );
      };
      const wanted = chosen(options);
      yield* Array.from({ length: given.length - wanted.length }, () => false);
      for await (const results of inBatches(wanted, closed, write)) yield* results;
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
