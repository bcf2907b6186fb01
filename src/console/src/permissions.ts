// Which v3 keys the user may read and write, so that the console offers only what can succeed. The member decides.

import { call } from "./api.ts";
import { type Bytes, fromBase64, prefixRange, toBase64, toText } from "./bytes.ts";
import { useCluster, useLoad } from "./cluster.ts";
import type { Overview, Permission } from "./messages.ts";

/** Sorts after every key, because it is no byte. */
const NO_END = "\u0100";

interface Span {
  start: Bytes;
  end: Bytes;
}

const EVERYTHING: Span[] = [{ start: "\0", end: NO_END }];

function spanOf({ key, range_end }: Permission): Span {
  const start = fromBase64(key);
  const end = fromBase64(range_end) || `${start}\0`;
  return { start, end: end === "\0" ? NO_END : end };
}

/** In ascending order, and joined where they touch. */
async function permitted(overview: Overview, access: "READ" | "WRITE"): Promise<Span[]> {
  if (overview.is_root) return EVERYTHING;
  const { roles = [] } = await call("auth/user/get", { name: toText(fromBase64(overview.user)) });
  const granted = await Promise.all(roles.map(async (role) => (await call("auth/role/get", { role })).perm ?? []));
  const spans = granted
    .flat()
    .filter(({ permType = "READ" }) => permType.includes(access))
    .map(spanOf);
  const joined: Span[] = [];
  for (const span of spans.toSorted((a, b) => (a.start < b.start ? -1 : 1))) {
    const last = joined.at(-1);
    if (!last || last.end < span.start) joined.push(span);
    else if (last.end < span.end) last.end = span.end;
  }
  return joined;
}

/** The parts of a prefix that the user may read, as the API takes them. */
export async function readableRanges(overview: Overview, prefix: Bytes): Promise<{ key: string; range_end: string }[]> {
  const wanted = spanOf(prefixRange(prefix));
  return (await permitted(overview, "READ")).flatMap((span) => {
    const start = span.start > wanted.start ? span.start : wanted.start;
    const end = span.end < wanted.end ? span.end : wanted.end;
    return start < end ? [{ key: toBase64(start), range_end: toBase64(end === NO_END ? "\0" : end) }] : [];
  });
}

export interface Writable {
  hasAny: boolean;
  hasKey: (key: Bytes) => boolean;
  hasPrefix: (prefix: Bytes) => boolean;
}

export function useWritable(): Writable {
  const { overview, canWrite, tick } = useCluster();
  const loaded = useLoad("", Math.floor(tick / 10), () => permitted(overview, "WRITE"));
  // Roles that can't be read must not keep the user from trying.
  const assumed = overview.is_root || loaded.error ? EVERYTHING : [];
  const spans = canWrite ? (loaded.data ?? assumed) : [];
  const covers = ({ start, end }: Span): boolean => spans.some((span) => span.start <= start && end <= span.end);
  return {
    hasAny: spans.length > 0,
    hasKey: (key) => covers({ start: key, end: `${key}\0` }),
    hasPrefix: (prefix) => covers(spanOf(prefixRange(prefix))),
  };
}
