// Says which quota has refused a write. The error can't, because etcd's clients match its text.

import { call } from "./api.ts";
import { type Bytes, fromBase64, shortKey } from "./bytes.ts";
import { count, num, plural, size } from "./format.ts";
import type { PrefixQuota } from "./messages.ts";

export interface Written {
  key: Bytes;
  value?: Bytes;
  isNew: boolean;
}

/** The maximums of a quota that the keys fall under. */
function maximums(quota: PrefixQuota, written: Written[]): { text: string; isReached: boolean }[] {
  const prefix = fromBase64(quota.prefix);
  const below = written.filter(({ key }) => key.startsWith(prefix));
  if (below.length === 0) return [];
  const bytes = below.reduce((sum, { key, value = "" }) => sum + key.length + value.length, 0);
  const keys = below.filter(({ isNew }) => isNew).length;
  return [
    { used: quota.bytes, max: quota.quota_bytes, added: bytes, show: size, unit: "" },
    { used: quota.history_bytes, max: quota.history_quota_bytes, added: bytes, show: size, unit: " of history" },
    { used: quota.memory_bytes, max: quota.memory_quota_bytes, added: 1, show: size, unit: " of memory" },
    { used: quota.keys, max: quota.keys_max, added: keys, show: count, unit: " keys" },
  ]
    .filter(({ max }) => num(max) > 0)
    .map(({ used, max, added, show, unit }) => ({
      text: `the prefix ${shortKey(prefix)} has ${show(used)} of its quota of ${show(max)}${unit}`,
      isReached: num(used) + added > num(max),
    }));
}

/** Throws if a quota has no room for the net effect of giving keys new names. */
export async function checkRoom(moves: { from: Bytes; to: Bytes; valueBytes: number }[]): Promise<void> {
  for (const quota of (await call("inspect/overview")).quotas ?? []) {
    const prefix = fromBase64(quota.prefix);
    let keys = 0;
    let bytes = 0;
    for (const { from, to, valueBytes } of moves) {
      const enters = Number(to.startsWith(prefix));
      const leaves = Number(from.startsWith(prefix));
      keys += enters - leaves;
      bytes += enters * (to.length + valueBytes) - leaves * (from.length + valueBytes);
    }
    const check = (added: number, used: number, max: number, unit: string): void => {
      const room = Math.max(0, max - used);
      if (max > 0 && added > room)
        throw new Error(
          `The quota of ${shortKey(prefix)} has room for ${plural(room, unit)}, not ${count(added)}, so nothing was renamed.`,
        );
    };
    check(keys, num(quota.keys), num(quota.keys_max), "key");
    check(bytes, num(quota.bytes), num(quota.quota_bytes), "byte");
  }
}

export const NO_SPACE = "database space exceeded";

/** Throws the error of a write, with its cause if space is lacking. */
export async function explainRefusal(error: Error, written: Written[]): Promise<never> {
  if (!error.message.includes(NO_SPACE)) throw error;
  const overview = await call("inspect/overview").catch(() => undefined);
  if (overview?.alarms?.some(({ alarm }) => alarm === "NOSPACE"))
    throw new Error(`${NO_SPACE}: the whole cluster is full, see the alarm in the overview`);
  const all = (overview?.quotas ?? []).flatMap((quota) => maximums(quota, written));
  const reached = all.filter(({ isReached }) => isReached);
  const causes = (reached.length > 0 ? reached : all).map(({ text }) => text);
  throw causes.length > 0
    ? new Error(`${NO_SPACE}: ${causes.join(", and ")}`)
    : new Error(error.message.slice(error.message.indexOf(NO_SPACE)));
}
