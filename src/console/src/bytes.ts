// Keys and values are bytes. They are held as strings with one character for each byte, which compare and sort as the
// server's do.

export type Bytes = string;

export const toBase64 = (bytes: Bytes): string => btoa(bytes);
export const fromBase64 = (text: string | undefined): Bytes => atob(text ?? "");
const toArray = (bytes: Bytes): Uint8Array => Uint8Array.from(bytes, (byte) => byte.charCodeAt(0));
const hexOf = (byte: string): string => byte.charCodeAt(0).toString(16).padStart(2, "0");
const byteOf = (hex: string): string => String.fromCharCode(parseInt(hex, 16));

export function fromArray(array: Uint8Array): Bytes {
  let bytes = "";
  for (let at = 0; at < array.length; at += 8192) bytes += String.fromCharCode(...array.subarray(at, at + 8192));
  return bytes;
}

export const fromText = (text: string): Bytes => fromArray(new TextEncoder().encode(text));

const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** `undefined` if the bytes are not UTF-8. */
export function toText(bytes: Bytes): string | undefined {
  try {
    return decoder.decode(toArray(bytes));
  } catch {
    return undefined;
  }
}

/** A key on one line. Invisible characters and bytes that are not UTF-8 become `\xNN`, and a backslash becomes two. */
export function showKey(key: Bytes): string {
  return key.replace(
    /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^ -~]|\\/g,
    (bytes) => {
      const letter = toText(bytes);
      if (letter === "\\") return "\\\\";
      return letter && !/[\p{C}\p{Z}]/u.test(letter) ? letter : bytes.replace(/[^]/g, (byte) => `\\x${hexOf(byte)}`);
    },
  );
}

/** The reverse of `showKey`. */
export const parseKey = (text: string): Bytes =>
  fromText(text).replace(/\\(?:x([0-9a-f]{2})|\\)/gi, (_, hex?: string) => (hex ? byteOf(hex) : "\\"));

/** `showKey` for a list, where a key of a megabyte must not fill the page. */
export const shortKey = (key: Bytes): string => (key.length > 300 ? `${showKey(key.slice(0, 300))}…` : showKey(key));

export const escapeBytes = (bytes: Bytes): string => bytes.replace(/[^\w./~-]/g, (byte) => `%${hexOf(byte)}`);
export const unescapeBytes = (text: string): Bytes => text.replace(/%([0-9a-f]{2})/gi, (_, hex: string) => byteOf(hex));

export function toHex(bytes: Bytes): string {
  const lines = bytes.match(/[^]{1,16}/g) ?? [];
  return lines.map((line) => Array.from(line, hexOf).join(" ")).join("\n");
}

export function fromHex(text: string): Bytes {
  if (/\S/.test(text.replace(/[0-9a-f]{2}/gi, ""))) throw new Error("Each byte needs two hexadecimal digits.");
  return text.replace(/\s/g, "").replace(/../g, byteOf);
}

/** The range of all keys that begin with `prefix`, as the API takes it. */
export function prefixRange(prefix: Bytes): { key: string; range_end: string } {
  const kept = prefix.replace(/\xff+$/, "");
  const end = kept ? kept.slice(0, -1) + String.fromCharCode(kept.charCodeAt(kept.length - 1) + 1) : "\0";
  return { key: toBase64(prefix || "\0"), range_end: toBase64(end) };
}

/** The folders around a key, the outermost first. A folder ends with the first separator that follows a name. */
export function foldersOf(key: Bytes, separator: Bytes = "/"): Bytes[] {
  const folders: Bytes[] = [];
  let length = 0;
  for (const name of key.split(separator).slice(0, -1)) {
    length += name.length + separator.length;
    if (name) folders.push(key.slice(0, length));
  }
  return folders;
}

/** Describes the range of a permission or a watcher. */
export function showRange(key: Bytes, end: Bytes): string {
  if (!end) return shortKey(key);
  if (end === "\0") return key.length === 0 || key === "\0" ? "all keys" : `from ${shortKey(key)}`;
  return toBase64(end) === prefixRange(key).range_end ? `${shortKey(key)}*` : `${shortKey(key)} to ${shortKey(end)}`;
}
