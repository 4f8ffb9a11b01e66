// @ts-check
// A text editor with line numbers, syntax highlighting and inline errors, based on CodeMirror.

import { h } from "../../dom.js";
import * as bundle from "./vendor/codemirror.js";

/** @typedef {{ line: number, message: string, severity: string }} LineProblem */

/** The minified bundle has no usable types. */
const cm = /** @type {any} */ (bundle);

/**
 * Creates an editor.
 * @param {object} options
 * @param {string} options.file The name, whose extension selects the syntax.
 * @param {string} options.text
 * @param {boolean} options.isReadOnly
 * @param {() => void} options.onInput
 * @param {(line: number, column: number) => void} options.onCursor
 * @param {AbortSignal} options.signal Destroys the editor.
 */
export function codeEditor({ file, text, isReadOnly, onInput, onCursor, signal }) {
  const node = h("div", { class: "code-editor" });
  // A slash would otherwise open the search.
  node.addEventListener("keydown", (/** @type {KeyboardEvent} */ event) => {
    if (event.key === "/") event.stopPropagation();
  });
  const lineEnd = text.includes("\r\n") ? "\r\n" : "\n";
  const onUpdate = (/** @type {any} */ { docChanged, selectionSet, state }) => {
    if (docChanged) onInput();
    if (!docChanged && !selectionSet) return;
    const { head } = state.selection.main;
    const line = state.doc.lineAt(head);
    onCursor(line.number, head - line.from + 1);
  };
  // In a shadow root CodeMirror uses constructed style sheets, which the CSP allows.
  const root = node.attachShadow({ mode: "open", delegatesFocus: true });
  const view = new cm.EditorView({
    doc: text,
    parent: root,
    root,
    extensions: [
      cm.lineNumbers(),
      cm.history(),
      // No-break spaces look like indentation.
      cm.highlightSpecialChars({ addSpecialChars: /\u00a0/ }),
      cm.keymap.of([...cm.defaultKeymap, ...cm.historyKeymap]),
      cm.StreamLanguage.define(/\.toml$/i.test(file) ? cm.toml : cm.yaml),
      cm.EditorState.readOnly.of(isReadOnly),
      cm.EditorView.contentAttributes.of({ "aria-label": `Contents of ${file}`, tabindex: "0" }),
      cm.EditorView.updateListener.of(onUpdate),
      problemField,
      theme,
    ],
  });
  signal.addEventListener("abort", () => view.destroy());
  return {
    node,
    /** @returns {string} The text, with the line ends that the file had. */
    text: () => view.state.doc.toJSON().join(lineEnd),
    /** @param {string} insert */
    replace(insert) {
      if (insert === this.text()) return;
      view.dispatch({ changes: { from: 0, to: view.state.doc.length, insert } });
    },
    /**
     * @param {number} number
     * @param {number} column
     */
    goTo(number, column) {
      const line = nearestLine(view.state.doc, number);
      const anchor = Math.min(line.to, line.from + Math.max(0, column - 1));
      const effects = cm.EditorView.scrollIntoView(anchor, { y: "center" });
      view.dispatch({ selection: { anchor }, effects });
      view.focus();
    },
    /** @param {LineProblem[]} problems Replaces the messages below the lines. */
    showProblems(problems) {
      view.dispatch({ effects: setProblems.of(decorations(view.state.doc, problems)) });
    },
  };
}

/**
 * @param {any} doc
 * @param {number} number
 * @returns {{ from: number, to: number }}
 */
const nearestLine = (doc, number) => doc.line(Math.min(doc.lines, Math.max(1, Math.floor(number))));

/**
 * @param {any} doc
 * @param {LineProblem[]} problems
 */
function decorations(doc, problems) {
  const ranges = problems.map((problem) => {
    const widget = new ProblemWidget(problem);
    const end = nearestLine(doc, problem.line).to;
    return cm.Decoration.widget({ widget, block: true, side: 1 }).range(end);
  });
  return cm.Decoration.set(ranges, true);
}

class ProblemWidget extends cm.WidgetType {
  /** @param {LineProblem} problem */
  constructor(problem) {
    super();
    this.problem = problem;
  }

  toDOM() {
    const { severity, message } = this.problem;
    return h("div", { class: severity === "error" ? "problem error" : "problem" }, message);
  }
}

const setProblems = cm.StateEffect.define();

/** The messages move with their lines while the user types. */
const problemField = cm.StateField.define({
  create: () => cm.Decoration.none,
  update: (/** @type {any} */ shown, /** @type {{ effects: any[], changes: any }} */ change) =>
    change.effects.find((effect) => effect.is(setProblems))?.value ?? shown.map(change.changes),
  provide: (/** @type {any} */ field) => cm.EditorView.decorations.from(field),
});

const theme = [
  cm.EditorView.theme({
    "&": { maxHeight: "65vh", containerType: "inline-size" },
    "&.cm-focused": { outline: "none" },
    ".cm-scroller": { font: "inherit" },
    ".cm-content, .cm-gutter": { minHeight: "240px" },
    ".cm-content": { caretColor: "var(--text)" },
    ".cm-gutters": {
      background: "var(--sunken)",
      color: "var(--muted)",
      borderColor: "var(--rule)",
    },
    ".problem": {
      padding: "3px 10px",
      font: "13px/1.5 var(--letters)",
      whiteSpace: "normal",
      overflowWrap: "anywhere",
      contain: "inline-size",
      // A long line makes the content wider than the editor.
      maxWidth: "calc(100cqw - 64px)",
      background: "var(--warning-faint)",
      borderLeft: "3px solid var(--warning)",
    },
    ".problem.error": { background: "var(--error-faint)", borderColor: "var(--error)" },
  }),
  cm.syntaxHighlighting(
    cm.HighlightStyle.define([
      { tag: cm.tags.comment, color: "var(--muted)" },
      { tag: [cm.tags.atom, cm.tags.propertyName], color: "var(--main)" },
      { tag: [cm.tags.string, cm.tags.number, cm.tags.keyword], color: "var(--second)" },
    ]),
  ),
];
