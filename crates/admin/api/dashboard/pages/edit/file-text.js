// @ts-check
// The page that edits one file as text.

import { list } from "../../api.js";
import { h, put, write } from "../../dom.js";
import { several } from "../../format.js";
import { mark, page } from "../../parts.js";
import { ask, call } from "./calls.js";
import { codeEditor } from "./code-editor.js";
import { EDIT_CALLS, panel } from "./panel.js";

/**
 * @typedef {{ file: string, hash: string, text: string, reason?: string }} ConfigFile
 * @typedef {{ severity: string, message: string, hint?: string,
 *   place?: { file?: string, line?: number } }} Finding
 */

/** @type {Map<string, { hash: string, text: string }>} Unsaved texts, until the page reloads. */
const drafts = new Map();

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
  /** @type {ConfigFile} */
  const saved = await ask(["files"], { file }, signal);
  // A syntax error can be fixed here.
  const lock = saved.reason === "syntax" ? null : saved.reason;
  const cursor = h("p", { class: "muted" }, several(saved.text.split("\n").length, "line"));
  const showSavedProblems = async () => {
    const { items } = await list(["diagnostics"], { search: file, node: "_local" }, signal);
    if (!drafts.has(file)) editor.showProblems(problemsIn(file, items));
  };
  const onInput = () => {
    const text = editor.text();
    outcome.update(text === saved.text ? [] : [{ file, text }]);
    drafts.set(file, { hash: saved.hash, text });
    if (text !== saved.text) return;
    drafts.delete(file);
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
  // The text replaces the whole file, so `If-Match` has the version that the user knows of. A
  // preview's hash may be that of a later one.
  let knownHash = saved.hash;
  const apply = (/** @type {object} */ body) =>
    call(["apply"], body, undefined, [knownHash]).catch((/** @type {any} */ problem) => {
      if (problem.answer?.reason === "changed") knownHash = problem.answer.files[0].hash;
      throw problem;
    });
  const outcome = panel({
    signal,
    person,
    calls: { ...EDIT_CALLS, apply },
    more: null,
    toLine: (/** @type {number} */ line, column = 1) => {
      const click = () => editor.goTo(line, column);
      return h("button", { type: "button", class: "button", click }, `Line ${line}`);
    },
    done: (/** @type {{ files: ConfigFile[] }} */ { files }) => {
      const written = files.find((one) => one.file === file);
      editor.replace(Object.assign(saved, written).text);
      knownHash = saved.hash;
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
  const draft = drafts.get(file);
  drafts.delete(file);
  if (draft?.hash === saved.hash) editor.replace(draft.text);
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
