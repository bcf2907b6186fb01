// Decodes the objects that kube-apiserver stores: protobuf for built-in types, and JSON for custom resources.

import { type Bytes, toBase64, toText } from "./bytes.ts";
import { useLoad } from "./cluster.ts";

/** `kubernetes-schema/main.go` writes and describes it. */
export interface Schema {
  kinds: Record<string, string>;
  messages: Record<string, Record<string, [name: string, type: string]>>;
}

type Fields = Record<string, unknown>;
type Wire = Bytes | bigint;

const MAGIC = "k8s\0";
const MASK = "••••••••";

export const isEncrypted = (value: Bytes): boolean => value.startsWith("k8s:enc:");
export const isKubernetes = (value: Bytes): boolean => isEncrypted(value) || kindOf(value) !== undefined;

let loading: Promise<Schema> | undefined;

/** Loads the schema if one of the values needs it. */
export function useSchema(...values: (Bytes | undefined)[]): Schema | undefined {
  const isNeeded = values.some((value) => value?.startsWith(MAGIC));
  const load = async (): Promise<Schema | undefined> => {
    if (!isNeeded) return undefined;
    loading ??= fetch("kubernetes.json").then((response) => response.json());
    return loading.catch((error: Error) => {
      loading = undefined;
      throw error;
    });
  };
  return useLoad(String(isNeeded), 0, load).data;
}

function* fields(message: Bytes): Generator<[number, Wire]> {
  let at = 0;
  const varint = (): bigint => {
    let value = 0n;
    for (let shift = 0n; shift < 70n && at < message.length; shift += 7n) {
      const byte = message.charCodeAt(at++);
      value |= BigInt(byte & 127) << shift;
      if (byte < 128) return value;
    }
    throw new Error("a number is cut off");
  };
  while (at < message.length) {
    const tag = Number(varint());
    const length = tag % 8 === 2 ? Number(varint()) : { 0: 0, 1: 8, 5: 4 }[tag % 8];
    if (length === undefined || at + length > message.length) throw new Error("a field is cut off");
    yield [Math.floor(tag / 8), tag % 8 === 0 ? BigInt.asIntN(64, varint()) : message.slice(at, (at += length))];
  }
}

const field = (message: Wire, wanted: number): Wire =>
  Array.from(fields(String(message))).findLast(([number]) => number === wanted)?.[1] ?? "";
const text = (wire: Wire): string => toText(String(wire)) ?? toBase64(String(wire));

/** The kind of an object, or `undefined` if the value is none. */
export function kindOf(value: Bytes): string | undefined {
  try {
    if (value.startsWith(MAGIC)) return text(field(field(value.slice(MAGIC.length), 1), 2));
    const object = value.startsWith("{") && value.includes('"apiVersion"') ? JSON.parse(toText(value) ?? "") : {};
    return object.apiVersion && typeof object.kind === "string" ? object.kind : undefined;
  } catch {
    return undefined;
  }
}

/** `JSON.parse` that keeps all digits of an int64. Each number passes the parser as its place in a list. */
function parseExactly(json: string): unknown {
  const numbers: (number | bigint)[] = [];
  const indexed = json.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g, (token) => {
    if (token.startsWith('"')) return token;
    numbers.push(/^-?\d+$/.test(token) ? BigInt(token) : Number(token));
    return String(numbers.length - 1);
  });
  return JSON.parse(indexed, (_, value) => (typeof value === "number" ? numbers[value] : value));
}

/** `undefined` while the schema is missing. */
export function decodeObject(value: Bytes, schema: Schema | undefined): Fields | undefined {
  if (!value.startsWith(MAGIC)) return parseExactly(toText(value) ?? "") as Fields;
  if (!schema) return undefined;
  const envelope = value.slice(MAGIC.length);
  const [apiVersion, kind] = [1, 2].map((number) => text(field(field(envelope, 1), number)));
  const known = schema.messages[schema.kinds[`${apiVersion}/${kind}`] ?? ""];
  return {
    apiVersion,
    kind,
    ...message(field(envelope, 2), known ?? { 1: ["metadata", "meta.v1.ObjectMeta"] }, schema),
  };
}

/** Fields that the schema lacks get their number as their name. */
function message(encoded: Wire, described: Schema["messages"][string], schema: Schema): Fields {
  const object: Fields = {};
  for (const [number, wire] of fields(String(encoded))) {
    const [name, type] = described[number] ?? [`field${number}`, typeof wire === "bigint" ? "*int" : "*string"];
    if (type.startsWith("*")) ((object[name] ??= []) as unknown[]).push(decode(wire, type.slice(1), schema));
    else if (type.startsWith("#"))
      object[name] = {
        ...(object[name] as Fields),
        [text(field(wire, 1))]: decode(field(wire, 2), type.slice(1), schema),
      };
    else if (name === "") Object.assign(object, decode(wire, type, schema));
    // Protobuf has the empty texts and times that JSON omits.
    else if (wire !== "" || type.includes(".")) object[name] = decode(wire, type, schema);
  }
  return object;
}

function decode(wire: Wire, type: string, schema: Schema): unknown {
  if (type.startsWith("*")) return Array.from(fields(String(wire)), ([, one]) => decode(one, type.slice(1), schema));
  switch (type) {
    case "string":
      return text(wire);
    case "bytes":
      return toBase64(String(wire));
    case "bool":
      return wire !== 0n;
    case "int":
      return wire || 0n;
    case "Time":
    case "MicroTime":
      return new Date(Number(field(wire, 1)) * 1000 + Number(field(wire, 2)) / 1e6).toISOString().replace(".000Z", "Z");
    case "Duration":
      return `${Number(field(wire, 1)) / 1e9}s`;
    case "Quantity":
      return text(field(wire, 1));
    case "IntOrString":
      return field(wire, 1) === 1n ? text(field(wire, 3)) : Number(field(wire, 2));
    case "RawExtension":
    case "FieldsV1":
      return parseExactly(text(field(wire, 1)) || "null");
    default:
      return message(wire, schema.messages[type] ?? {}, schema);
  }
}

/** Hides the values of a Secret. Its annotations may repeat them, as that of `kubectl apply` does. */
export function mask(secret: Fields): Fields {
  const hide = (entries: unknown): Fields =>
    Object.fromEntries(Object.keys(entries as Fields).map((name) => [name, MASK]));
  const masked = { ...secret };
  for (const name of ["data", "stringData"]) if (masked[name]) masked[name] = hide(masked[name]);
  const metadata = masked.metadata as Fields | undefined;
  if (metadata?.annotations) masked.metadata = { ...metadata, annotations: hide(metadata.annotations) };
  return masked;
}
