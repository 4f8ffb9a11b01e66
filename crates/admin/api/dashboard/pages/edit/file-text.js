// @ts-check
// The page that edits one file as text.

import { list } from "../../api.js";
import { h, put, write } from "../../dom.js";
import { several } from "../../format.js";
import { mark, page } from "../../parts.js";
import { ask } from "./calls.js";
import { codeEditor } from "./code-editor.js";
import { reopen } from "./link.js";
import { panel } from "./panel.js";
import { textDrafts } from "./unsaved-input.js";

/**
 * @typedef {import("./unsaved-input.js").ConfigFile} ConfigFile
 * @typedef {{ severity: string, message: string, hint?: string,
 *   place?: { file?: string, line?: number } }} Finding
 */

/**
 * Shows the editor for a file.
 * @param {object} context
 * @param {HTMLElement} context.place
 * @param {string} context.file
 * @param {URLSearchParams} context.query `line` and `column` place the cursor.
 * @param {AbortSignal} context.signal
 * @param {{ role: string }} context.person
 * @param {Record<string, string>} context.reasons Labels for the reasons why a file is read-only.
 */
export async function show({ place, file, query, signal, person, reasons }) {
  const draft = textDrafts.get(file);
  /** @type {ConfigFile} The version that the text is an edit of. The API merges later ones. */
  let saved = draft?.opened ?? (await ask(["files"], { file }, signal));
  // A syntax error can be fixed here.
  const lock = saved.reason === "syntax" ? null : saved.reason;
  const cursor = h("p", { class: "muted" }, several(saved.text.split("\n").length, "line"));
  const showSavedProblems = async () => {
    const { items } = await list(["diagnostics"], { search: file, node: "_local" }, signal);
    if (!textDrafts.has(file)) editor.showProblems(problemsIn(file, items));
  };
  const onInput = () => {
    const text = editor.text();
    outcome.update(text === saved.text ? [] : [{ file, text }]);
    textDrafts.set(file, { opened: saved, text });
    discard.hidden = text === saved.text;
    if (text !== saved.text) return;
    textDrafts.delete(file);
    showSavedProblems();
  };
  const editor = codeEditor({
    file,
    text: saved.text,
    isReadOnly: Boolean(lock) || person.role === "viewer",
    onInput,
    onCursor: (line, column) => write(cursor, `Line ${line}, column ${column}`),
    signal,
  });
  const startOver = () => {
    if (!confirm(`Discard your changes to ${file}?`)) return;
    textDrafts.delete(file);
    reopen();
  };
  const attributes = { type: "button", class: "button", hidden: true, click: startOver };
  const discard = h("button", attributes, "Discard changes");
  const outcome = panel({
    signal,
    person,
    base: () => ({ [file]: saved.hash }),
    // The text outlives this page.
    guardsInput: false,
    // Not in `done`, which a page that was left during the save does not get.
    onSaved: () => textDrafts.delete(file),
    more: discard,
    toLine: (/** @type {number} */ line, column = 1) => {
      const click = () => editor.goTo(line, column);
      return h("button", { type: "button", class: "button", click }, `Line ${line}`);
    },
    done: async () => {
      saved = await ask(["files"], { file }, signal);
      editor.replace(saved.text);
      onInput();
      write(cursor, "Saved.");
    },
  });
  outcome.node.addEventListener("findings", (/** @type {CustomEvent<Finding[]>} */ { detail }) =>
    editor.showProblems(problemsIn(file, detail)),
  );
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    outcome.apply();
  };
  const head = header(file, lock && (reasons[lock] ?? lock));
  const parts = [head, editor.node, cursor, lock ? null : outcome.node];
  put(place, h("form", { class: "file", submit }, parts));
  if (draft) editor.replace(draft.text);
  const line = Number(query.get("line"));
  if (line) editor.goTo(line, Number(query.get("column")) || 1);
  await showSavedProblems();
}

/**
 * @param {string} file
 * @param {string | null | undefined} lock Why the file is read-only.
 */
const header = (file, lock) =>
  h(
    "div",
    { class: "section-head" },
    h("h2", {}, h("code", {}, file)),
    lock ? mark("idle", lock) : null,
    h("a", { href: page(["editor", "files"]) }, "All files"),
  );

/**
 * @param {string} file Relative to the editor's directory. Findings have the whole path.
 * @param {Finding[]} findings
 * @returns {import("./code-editor.js").LineProblem[]}
 */
const problemsIn = (file, findings) =>
  findings.flatMap(({ severity, message, hint, place }) =>
    place?.line && `/${place.file}`.endsWith(`/${file}`)
      ? [{ line: place.line, severity, message: hint ? `${message} (${hint})` : message }]
      : [],
  );
