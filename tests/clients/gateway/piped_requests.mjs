// Pipes a file into keep-alive requests, so that the last chunk arrives after the JSON text. Argument: host:port.
import assert from "node:assert/strict";
import { createReadStream } from "node:fs";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { Agent, request } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";

const REQUESTS = 300;
const agent = new Agent({ keepAlive: true, maxSockets: 1 });
/** @type {Set<import("node:net").Socket>} */
const sockets = new Set();

/**
 * @param {string} url
 * @param {string} file
 * @returns {Promise<string>} the status code, or the error
 */
function post(url, file) {
  return new Promise((resolve) => {
    const outgoing = request(url, { method: "POST", agent }, (response) => {
      response.on("error", (error) => resolve(error.message));
      response.on("end", () => resolve(String(response.statusCode))).resume();
    });
    outgoing.on("socket", (socket) => sockets.add(socket));
    outgoing.on("error", (error) => resolve(error.message));
    createReadStream(file).pipe(outgoing);
  });
}

const folder = await mkdtemp(join(tmpdir(), "piped-"));
try {
  const file = join(folder, "range.json");
  await writeFile(file, JSON.stringify({ key: btoa("key") }));
  /** @type {Record<string, number>} */
  const outcomes = {};
  for (let sent = 0; sent < REQUESTS; sent++) {
    const outcome = await post(`http://${process.argv[2]}/v3/kv/range`, file);
    outcomes[outcome] = (outcomes[outcome] ?? 0) + 1;
  }
  assert.deepEqual({ outcomes, connections: sockets.size }, { outcomes: { 200: REQUESTS }, connections: 1 });
} finally {
  agent.destroy();
  await rm(folder, { recursive: true });
}
