// The text editor, and the view of differences.

import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { json } from "@codemirror/lang-json";
import { yaml } from "@codemirror/lang-yaml";
import { bracketMatching, HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { unifiedMergeView } from "@codemirror/merge";
import { searchKeymap } from "@codemirror/search";
import { EditorState } from "@codemirror/state";
import { EditorView, highlightSpecialChars, keymap, lineNumbers } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { useLayoutEffect, useRef } from "preact/hooks";
import type { Format } from "../values.ts";

const theme = EditorView.theme({
  "&": { maxHeight: "62vh", fontSize: "13px", background: "var(--surface)", color: "var(--text)" },
  "&.cm-focused": { outline: "none" },
  ".cm-scroller": { fontFamily: "var(--mono)", lineHeight: "1.6", overflow: "auto" },
  ".cm-content, .cm-gutter": { minHeight: "180px", caretColor: "var(--text)" },
  ".cm-gutters, .cm-panels": { background: "var(--sunken)", color: "var(--muted)", border: "none" },
  "&.cm-merge-b .cm-changedLine": { background: "var(--good-soft)" },
  ".cm-deletedChunk": { background: "var(--bad-soft)" },
  "& .cm-collapsedLines": { background: "var(--sunken) !important", color: "var(--muted) !important" },
});

const colors = HighlightStyle.define([
  { tag: tags.propertyName, color: "var(--accent)" },
  { tag: tags.string, color: "var(--good)" },
  { tag: [tags.number, tags.bool, tags.null], color: "var(--warn)" },
  { tag: tags.comment, color: "var(--muted)" },
]);

interface Props {
  text: string;
  format: Format;
  label: string;
  /** Shows the differences from this text. */
  original?: string;
  /** Without it, the text is read-only. */
  onChange?: (text: string) => void;
}

export function Editor({ text, format, label, original, onChange }: Props) {
  const host = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView>(undefined);
  const latest = useRef({ text, onChange });
  latest.current = { text, onChange };
  const isReadOnly = !onChange;
  useLayoutEffect(() => {
    if (!host.current) return;
    // In a shadow root CodeMirror adds its styles without a style element, which the content security policy forbids.
    const root = host.current.shadowRoot ?? host.current.attachShadow({ mode: "open" });
    const extensions = [
      // Otherwise a carriage return would not survive an edit.
      EditorState.lineSeparator.of("\n"),
      EditorState.readOnly.of(isReadOnly),
      EditorView.contentAttributes.of({ "aria-label": label }),
      EditorView.lineWrapping,
      EditorView.updateListener.of((update) => {
        const now = update.docChanged ? update.state.sliceDoc() : latest.current.text;
        if (now !== latest.current.text) latest.current.onChange?.(now);
      }),
      [theme, lineNumbers(), highlightSpecialChars(), history(), bracketMatching(), syntaxHighlighting(colors)],
      keymap.of([...defaultKeymap, ...historyKeymap, ...searchKeymap]),
      format === "JSON" ? json() : format === "YAML" || format === "Kubernetes" ? yaml() : [],
      original === undefined
        ? []
        : unifiedMergeView({ original, mergeControls: false, collapseUnchanged: { margin: 4 } }),
    ];
    const editor = (view.current = new EditorView({ doc: latest.current.text, extensions, parent: root, root }));
    return () => editor.destroy();
  }, [format, label, original, isReadOnly]);
  useLayoutEffect(() => {
    const state = view.current?.state;
    if (state && state.sliceDoc() !== text)
      view.current?.dispatch({ changes: { from: 0, to: state.doc.length, insert: text } });
  }, [text]);
  return <div class="editor" ref={host} />;
}
