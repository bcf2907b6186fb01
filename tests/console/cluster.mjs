// The other clients of the three members, which `tests/e2e/console.rs` starts anew for each script.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";

export const endpoints = process.env.ENDPOINTS.split(",");
export const pids = process.env.PIDS.split(",").map(Number);
export const home = `${endpoints[0]}/console/`;
export const children = [];

process.on("exit", () => children.forEach((child) => child.kill("SIGKILL")));

/** @type {(...words: string[]) => string} */
export const ctl = (...words) =>
  execFileSync(process.env.QUORATECTL, [`--endpoints=${endpoints}`, ...words], { encoding: "utf8" });
/** @type {(key: string) => string} */
export const get = (key) => ctl("get", key, "--print-value-only").slice(0, -1);
/** One character for each byte. @type {(bytes: string) => string} */
export const base64 = (bytes) => Buffer.from(bytes, "latin1").toString("base64");

/** Returns the first line that the command prints. @type {(...words: string[]) => Promise<string>} */
export async function background(...words) {
  const child = spawn(process.env.QUORATECTL, [`--endpoints=${endpoints}`, ...words], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  children.push(child);
  const [line] = await once(child.stdout, "data");
  child.unref();
  child.stdout.unref();
  return String(line).trim();
}

/** @type {(path: string, request: object) => Promise<any>} */
export async function gateway(path, request) {
  const response = await fetch(`${endpoints[1]}/v3/${path}`, { method: "POST", body: JSON.stringify(request) });
  assert.equal(response.status, 200);
  return response.json();
}

/** @type {(pairs: [string, string][]) => Promise<unknown>} */
export const put = (pairs) =>
  gateway("kv/txn", {
    success: pairs.map(([key, value]) => ({ request_put: { key: base64(key), value: base64(value) } })),
  });

/** Puts the keys PREFIX10000, PREFIX10001 and so on. @type {(prefix: string, hundreds: number) => Promise<void>} */
export async function fill(prefix, hundreds) {
  for (let hundred = 0; hundred < hundreds; hundred++)
    await put(Array.from({ length: 100 }, (_, at) => [`${prefix}${10_000 + hundred * 100 + at}`, "x"]));
}

/** @type {(key: string) => Promise<any>} */
export const pairOf = async (key) => (await gateway("kv/range", { key: base64(key) })).kvs?.[0];

/** Puts a key with a new lease, and returns the lease. @type {(key: string, value: string) => Promise<string>} */
export async function putLeased(key, value) {
  const { ID } = await gateway("lease/grant", { TTL: 3600 });
  await gateway("kv/put", { key: base64(key), value: base64(value), lease: ID });
  return ID;
}

/** Reads a v2 node, or writes it with these fields. @type {(key: string, fields?: object) => Promise<any>} */
export async function v2(key, fields) {
  const request = fields ? { method: "PUT", body: new URLSearchParams(fields) } : {};
  return (await (await fetch(`${endpoints[1]}/v2/keys${key}?quorum=true`, request)).json()).node;
}
