import { call } from "../../api.ts";
import { type Bytes, toBase64 } from "../../bytes.ts";
import type { Int } from "../../messages.ts";

/** Puts the value with the key's lease if the key is still at `revision`, and returns whether it was. */
export async function writeIfUnchanged(
  name: Bytes,
  value: Bytes,
  revision: Int,
  lease: Int | undefined,
): Promise<boolean> {
  const key = toBase64(name);
  const response = await call("kv/txn", {
    compare: [{ key, target: "MOD", result: "EQUAL", mod_revision: revision }],
    success: [{ request_put: { key, value: toBase64(value), lease } }],
  });
  return response.succeeded === true;
}
