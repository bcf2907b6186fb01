// The formats in which a value can be shown.

import { dump, DUMP_SCHEMA, intCoreTag, intYaml11Tag, loadAll } from "js-yaml";
import { type Bytes, fromHex, fromText, toHex, toText } from "./bytes.ts";
import { decodeObject, isEncrypted, isKubernetes, kindOf, mask, type Schema } from "./kubernetes.ts";
import { lineEndOf } from "./line-ends.ts";

export type Format = "Kubernetes" | "JSON" | "YAML" | "Text" | "Hex";

/** js-yaml can't write a `bigint` by itself. */
const YAML_SCHEMA = DUMP_SCHEMA.withTags({
  ...intYaml11Tag,
  // Quotes a text that either version of YAML would read as a number.
  checkPattern: (source) => intYaml11Tag.checkPattern(source) || intCoreTag.checkPattern(source),
  identify: (value) => typeof value === "bigint" || intYaml11Tag.identify(value),
  represent: String,
});

/** Whether the value is a Secret of Kubernetes, or lies where those do. */
export const isSecret = (key: Bytes, value: Bytes): boolean =>
  value !== "" && !isEncrypted(value) && (key.includes("/secrets/") || kindOf(value) === "Secret");

/** The most fitting first. */
export function formatsOf(key: Bytes, value: Bytes): Format[] {
  const text = toText(value);
  const decoded: Format[] = isKubernetes(value) ? ["Kubernetes"] : [];
  if (text === undefined) return [...decoded, "Hex"];
  const isBinary = /[^\P{Cc}\t\r\n]/u.test(text);
  const isJson = /^\s*[{[]/.test(text) || key.endsWith(".json");
  const isYaml = /\.ya?ml$/.test(key) || /^(---\n|[\w.-]+:(\n| .*\n))/.test(text);
  const best = isBinary ? "Hex" : isJson ? "JSON" : isYaml ? "YAML" : "Text";
  return [...new Set<Format>([...decoded, best, "Text", "JSON", "YAML", "Hex"])];
}

export function render(
  key: Bytes,
  value: Bytes,
  format: Format,
  schema: Schema | undefined,
  isMasked: boolean,
): string {
  const hides = isMasked && isSecret(key, value);
  if (format === "Kubernetes" && isKubernetes(value)) {
    if (isEncrypted(value)) return "# The API server has encrypted this object.\n";
    try {
      const object = decodeObject(value, schema);
      if (!object) return "# Loading…\n";
      // Only the secret fields of a Secret are known.
      if (!hides || kindOf(value) === "Secret")
        return dump(hides ? mask(object) : object, { lineWidth: -1, schema: YAML_SCHEMA });
    } catch {
      return "# This object is corrupt.\n";
    }
  }
  if (hides) return "••••••••";
  return (format === "Hex" ? undefined : toText(value)) ?? toHex(value);
}

export const encode = (text: string, format: Format): Bytes => (format === "Hex" ? fromHex(text) : fromText(text));

export function syntaxError(text: string, format: Format): string | undefined {
  try {
    if (format === "JSON") JSON.parse(text);
    if (format === "YAML") loadAll(text);
    return undefined;
  } catch (error) {
    return `This is not valid ${format}: ${(error as Error).message.split("\n")[0]}`;
  }
}

/** Indents valid JSON. It changes only the spaces, because parsing would round long numbers. */
export function prettyJson(text: string): string {
  if (syntaxError(text, "JSON")) return text;
  let depth = 0;
  const lineEnd = lineEndOf(text);
  const line = (): string => `${lineEnd}${"  ".repeat(Math.min(depth, 40))}`;
  const indented = text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|[{[]\s*[}\]]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") depth++;
    if (token === "}" || token === "]") depth--;
    if (token === "{" || token === "[" || token === ",") return token + line();
    if (token === "}" || token === "]") return line() + token;
    return token === ":" ? ": " : token.startsWith('"') ? token : token.replace(/\s/g, "");
  });
  return text.endsWith("\n") ? indented + lineEnd : indented;
}
