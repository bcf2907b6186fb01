// The editor works on lines that end with LF. These functions give a value its own line ends back.

import { diff } from "@codemirror/merge";

const DIFF_MS_MAX = 500;

export const withLineFeeds = (text: string): string => text.replaceAll("\r\n", "\n");

/** What most lines of the text end with. */
export function lineEndOf(text: string): string {
  const occurrences = (part: string): number => text.split(part).length - 1;
  return 2 * occurrences("\r\n") > occurrences("\n") ? "\r\n" : "\n";
}

/** `edited` was made from `withLineFeeds(original)`. Old lines get the end that they had, and new ones the usual. */
export function restoreLineEnds(original: string, edited: string): string {
  const ends = original.match(/\r?\n/g) ?? [];
  const usual = lineEndOf(original);
  if (ends.every((end) => end === usual)) return edited.replaceAll("\n", usual);

  const before = withLineFeeds(original);
  const endAt = new Map(Array.from(before.matchAll(/\n/g), ({ index }, line) => [index, ends[line]]));
  const kept = (from: number, to?: number): string =>
    before.slice(from, to).replace(/\n/g, (_, offset: number) => endAt.get(from + offset) ?? usual);
  let restored = "";
  let at = 0;
  for (const { fromA, toA, fromB, toB } of diff(before, edited, { timeout: DIFF_MS_MAX })) {
    restored += kept(at, fromA) + edited.slice(fromB, toB).replaceAll("\n", usual);
    at = toA;
  }
  return restored + kept(at);
}
