// Says which quota has refused a write. The error can't, because etcd's clients match its text.

import { call } from "./api.ts";
import { type Bytes, fromBase64, shortKey } from "./bytes.ts";
import { count, num, size } from "./format.ts";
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

/** Throws the error of a write, with its cause if space is lacking. */
export async function explainRefusal(error: Error, written: Written[]): Promise<never> {
  if (!error.message.includes("database space exceeded")) throw error;
  const overview = await call("inspect/overview").catch(() => undefined);
  if (overview?.alarms?.some(({ alarm }) => alarm === "NOSPACE"))
    throw new Error(`${error.message}: the whole cluster is full, see the alarm in the overview`);
  const all = (overview?.quotas ?? []).flatMap((quota) => maximums(quota, written));
  const reached = all.filter(({ isReached }) => isReached);
  const causes = (reached.length > 0 ? reached : all).map(({ text }) => text);
  throw causes.length > 0 ? new Error(`${error.message}: ${causes.join(", and ")}`) : error;
}
