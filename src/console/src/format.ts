// Numbers, sizes and times for people.

import type { Int, Usage } from "./messages.ts";

export const num = (value: Int | undefined): number => Number(value ?? 0);
export const totalBytes = (usage: Usage): number => num(usage.bytes) + num(usage.history_bytes);
export const count = (value: Int | undefined): string => num(value).toLocaleString("en");
export const plural = (value: Int | undefined, noun: string): string =>
  `${count(value)} ${noun}${num(value) === 1 ? "" : "s"}`;
export const rate = (value: number): string =>
  value.toLocaleString("en", { maximumFractionDigits: value < 100 ? 1 : 0 });
export const latency = (micros: number): string => `${(micros / 1000).toFixed(micros < 1e4 ? 2 : 0)} ms`;

/** As etcdctl prints the IDs of members and leases. */
export const hexId = (id: Int | undefined): string => BigInt(id ?? 0).toString(16);

/** The reverse of `hexId`. `undefined` if the text is no ID of a lease. */
export function parseLeaseId(text: string): Int | undefined {
  const [, sign, digits] = /^(-?)(?:0x)?0*([1-9a-f][0-9a-f]{0,15})$/i.exec(text.trim()) ?? [];
  return digits && String(BigInt.asIntN(64, BigInt(`0x${digits}`) * (sign ? -1n : 1n)));
}

/** An error's text with one full stop, so that another sentence can follow. */
export const sentence = (error: unknown): string => (error as Error).message.replace(/\.?$/, ".");

export function size(bytes: Int | undefined): string {
  let value = num(bytes);
  let unit = 0;
  for (; value >= 999.5 && unit < 4; unit++) value /= 1000;
  return `${value.toFixed(unit > 0 && value < 9.95 ? 1 : 0)} ${["B", "kB", "MB", "GB", "TB"][unit]}`;
}

export function duration(secs: number): string {
  if (secs < 120) return `${Math.round(secs)} s`;
  if (secs < 7200) return `${Math.round(secs / 60)} min`;
  return secs < 172800 ? `${Math.round(secs / 3600)} h` : `${Math.round(secs / 86400)} days`;
}
