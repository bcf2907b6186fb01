// Reads and writes v2 keys. A write applies only if the key is still as the console has read it, and it keeps the value
// and the TTL unless it names them.

import { ApiError, callV2 } from "../../api.ts";
import { type Bytes, foldersOf, fromText, shortKey } from "../../bytes.ts";
import type { V2Node } from "../../messages.ts";
import { explainRefusal, NO_SPACE } from "../../quotas.ts";

const NOT_FOUND = 100;
const UNAUTHORIZED = 110;
/** The key is missing, has changed, or exists. */
const CONFLICTS = [NOT_FOUND, 101, 105];

/** The result, or `null` after an error with one of these codes. */
const unless = <T>(codes: number[], result: Promise<T>): Promise<T | null> =>
  result.catch((error: Error) =>
    error instanceof ApiError && codes.includes(error.v2Code ?? 0) ? null : Promise.reject(error),
  );

export const flatten = (node: V2Node): V2Node[] => (node.nodes ?? []).flatMap((child) => [child, ...flatten(child)]);

/** With the hidden keys. */
export const readAll = (directory: Bytes, quorum = true): Promise<V2Node> =>
  callV2("GET", directory, { recursive: "true", quorum: String(quorum) });

/** A directory comes without its children, or with one page of them from `after` on. */
export const read = (key: Bytes, quorum = true, after = "\xff"): Promise<V2Node | null> =>
  unless([NOT_FOUND], callV2("GET", key, { quorum: String(quorum) }, after));

/** The remaining seconds, or 0 for a node that never expires. One that is about to expire reports no TTL. */
export const ttlOf = (node: V2Node | null): number => (node?.ttl || node?.expiration ? Math.max(1, node.ttl ?? 0) : 0);

/** The directories with a TTL around a key, the first to expire first. Those that the user may not read are missing. */
export async function expiringAround(key: Bytes, quorum = true): Promise<V2Node[]> {
  const nodes = await Promise.all(foldersOf(key).map((name) => unless([UNAUTHORIZED], read(name, quorum))));
  return nodes.flatMap((node) => (node?.dir && ttlOf(node) ? [node] : [])).toSorted((a, b) => ttlOf(a) - ttlOf(b));
}

/** The API shows bytes that are not UTF-8 as this character, so writing the text back could change them. */
export const mayBeLossy = (value: string | undefined): boolean => value?.includes("\ufffd") === true;

const LOSSY = "The value has the character \ufffd, which may stand for bytes that the console can't write back.";

interface Change {
  value?: string;
  /** 0: none. */
  ttl?: number;
  dir?: boolean;
}

/** `index`: that of the key's last change, or 0 if it must not exist. Returns the new node, or `null` after a conflict. */
export async function writeIfUnchanged(key: Bytes, index: number, change: Change): Promise<V2Node | null> {
  // The TTL that the page has read is too long by now.
  const current = index ? await read(key) : null;
  const { value = current?.value ?? "", ttl = ttlOf(current), dir } = change;
  if (mayBeLossy(value) && mayBeLossy(current?.value)) throw new Error(LOSSY);
  const fields = {
    ...(dir ? { dir: "true" } : { value }),
    ...(ttl ? { ttl: String(ttl) } : {}),
    ...(index ? { prevIndex: String(index) } : { prevExist: "false" }),
  };
  return unless(CONFLICTS, callV2("PUT", key, fields)).catch((error: Error) =>
    explainRefusal(error, [{ key, value: fromText(value), isNew: !index }]),
  );
}

export const deleteIfUnchanged = (key: Bytes, node: V2Node): Promise<boolean> =>
  unless(CONFLICTS, callV2("DELETE", key, { prevIndex: String(node.modifiedIndex) })).then(Boolean);

/** v2 has no transactions. The copy comes first, so that an interruption loses nothing. */
export async function renameIfUnchanged(key: Bytes, node: V2Node, to: Bytes): Promise<boolean> {
  if (mayBeLossy(node.value)) throw new Error(LOSSY);
  const crossed = (await Promise.all([expiringAround(key), expiringAround(to)]))
    .flat()
    .map((directory) => `${fromText(directory.key ?? "")}/`)
    .find((directory) => key.startsWith(directory) !== to.startsWith(directory));
  if (crossed)
    throw new Error(
      `The directory ${shortKey(crossed)} has a TTL, so the new name would change when the key expires. If you want that, create the new key and delete this one.`,
    );
  const current = await read(key);
  if (current?.modifiedIndex !== node.modifiedIndex) return false;
  const copy = await writeIfUnchanged(to, 0, { value: node.value, ttl: ttlOf(current) }).catch((cause: Error) => {
    if (!cause.message.includes(NO_SPACE)) throw cause;
    throw new Error(
      `Nothing was renamed, because v2 needs room for a copy of the key${cause.message.replace(NO_SPACE, "")}.`,
      { cause },
    );
  });
  if (!copy) throw new Error(`The key ${shortKey(to)} exists, so nothing was renamed.`);
  const isDeleted = await deleteIfUnchanged(key, node).catch((cause: Error) => {
    throw new Error(`The key was copied to ${shortKey(to)}, but may still have its old name, too: ${cause.message}`, {
      cause,
    });
  });
  if (!isDeleted) await deleteIfUnchanged(to, copy);
  return isDeleted;
}
