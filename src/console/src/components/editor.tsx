// The text editor, and the view of differences.

import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { json } from "@codemirror/lang-json";
import { yaml } from "@codemirror/lang-yaml";
import { bracketMatching, HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { unifiedMergeView } from "@codemirror/merge";
import { searchKeymap } from "@codemirror/search";
import { Compartment, EditorState } from "@codemirror/state";
import { EditorView, highlightSpecialChars, keymap, lineNumbers } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { useLayoutEffect, useRef } from "preact/hooks";
import { restoreLineEnds, withLineFeeds } from "../line-ends.ts";
import type { Format } from "../values.ts";

const theme = EditorView.theme({
  "&": { maxHeight: "62vh", fontSize: "13px", background: "var(--surface)", color: "var(--text)" },
  "&.cm-focused": { outline: "none" },
  ".cm-scroller": { fontFamily: "var(--mono)", lineHeight: "1.6", overflow: "auto" },
  ".cm-content, .cm-gutter": { minHeight: "180px", caretColor: "var(--text)" },
  ".cm-gutters, .cm-panels": { background: "var(--sunken)", color: "var(--muted)", border: "none" },
  "&.cm-merge-b .cm-changedLine": { background: "var(--good-soft)" },
  ".cm-deletedChunk": { background: "var(--bad-soft)" },
  // The colors of the syntax are too faint on these marks.
  ".cm-deletedText, .cm-changedText, .cm-changedText *": { color: "var(--text) !important" },
  "& .cm-collapsedLines": { background: "var(--sunken) !important", color: "var(--muted) !important" },
});

const colors = HighlightStyle.define([
  { tag: tags.propertyName, color: "var(--accent)" },
  { tag: tags.string, color: "var(--good)" },
  { tag: [tags.number, tags.bool, tags.null], color: "var(--warn)" },
  { tag: tags.comment, color: "var(--muted)" },
]);

const undoHistory = new Compartment();

export function focusEditor(): void {
  document.querySelector(".editor")?.shadowRoot?.querySelector<HTMLElement>(".cm-content")?.focus();
}

interface Props {
  text: string;
  format: Format;
  label: string;
  /** Shows the differences from this text. */
  original?: string;
  /** Without it, the text is read-only. */
  onChange?: (text: string) => void;
  /** The text is the user's own work, so a change of it can be undone. */
  isDraft?: boolean;
  takesFocus?: boolean;
}

export function Editor({ text, format, label, original, onChange, isDraft, takesFocus }: Props) {
  const host = useRef<HTMLDivElement>(null);
  const view = useRef<EditorView>(undefined);
  const latest = useRef({ text, onChange });
  latest.current = { text, onChange };
  /** The text that the editor was given last, and what the user has made of it. Both have their own line ends. */
  const held = useRef({ given: text, edited: text });
  const hasFocus = useRef(takesFocus);
  const isReadOnly = !onChange;
  useLayoutEffect(() => {
    if (!host.current) return;
    // In a shadow root CodeMirror adds its styles without a style element, which the content security policy forbids.
    const root = host.current.shadowRoot ?? host.current.attachShadow({ mode: "open" });
    const extensions = [
      // Otherwise a lone carriage return would not survive an edit.
      EditorState.lineSeparator.of("\n"),
      EditorState.readOnly.of(isReadOnly),
      EditorView.contentAttributes.of({ "aria-label": label, tabindex: "0" }),
      EditorView.lineWrapping,
      EditorView.clipboardInputFilter.of((pasted) =>
        held.current.given.includes("\n") ? withLineFeeds(pasted) : pasted,
      ),
      EditorView.updateListener.of((update) => {
        if (!update.docChanged) return;
        held.current.edited = restoreLineEnds(held.current.given, update.state.sliceDoc());
        if (held.current.edited !== latest.current.text) latest.current.onChange?.(held.current.edited);
      }),
      undoHistory.of(history()),
      [theme, lineNumbers(), highlightSpecialChars(), bracketMatching(), syntaxHighlighting(colors)],
      keymap.of([...defaultKeymap, ...historyKeymap, ...searchKeymap]),
      format === "JSON" ? json() : format === "YAML" || format === "Kubernetes" ? yaml() : [],
      original === undefined
        ? []
        : unifiedMergeView({
            original: withLineFeeds(original),
            mergeControls: false,
            collapseUnchanged: { margin: 4 },
          }),
    ];
    held.current = { given: text, edited: text };
    const editor = new EditorView({ doc: withLineFeeds(text), extensions, parent: root, root });
    view.current = editor;
    if (hasFocus.current) editor.focus();
    return () => {
      hasFocus.current = editor.hasFocus;
      editor.destroy();
    };
  }, [format, label, original, isReadOnly]);
  useLayoutEffect(() => {
    const editor = view.current;
    if (!editor || held.current.edited === text) return;
    held.current = { given: text, edited: text };
    editor.dispatch({ changes: { from: 0, to: editor.state.doc.length, insert: withLineFeeds(text) } });
    if (isDraft) return;
    // An undo would take back another client's write, and the save after it would find no conflict.
    editor.dispatch({ effects: undoHistory.reconfigure([]) });
    editor.dispatch({ effects: undoHistory.reconfigure(history()) });
  }, [text]);
  return <div class="editor" ref={host} />;
}
