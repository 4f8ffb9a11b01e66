// @ts-check
// The entries of one settings section, with buttons to add, edit, test and remove them.

import { h, put } from "../../../dom.js";
import { failure, mark, nothing, section } from "../../../parts.js";
import { ask, call, refreshMe } from "../calls.js";
import { sentence } from "../panel.js";
import { confirmRemoval } from "./confirm.js";
import { entryForm } from "./entry-form.js";

/** @typedef {import("./entry-form.js").Entry} Entry */
/** @typedef {import("./entry-form.js").Kind} Kind */

/**
 * @typedef {object} ListOptions
 * @property {string} id The section in the API.
 * @property {string} title
 * @property {string} note
 * @property {string} noun What one entry is called.
 * @property {string} [kindLabel]
 * @property {string} [nameHint]
 * @property {Record<string, string[]>} [choices] By field. A field without any is hidden.
 * @property {boolean} [canTest]
 * @property {(entry: Entry) => unknown} status
 */

/**
 * @param {ListOptions} options
 * @param {AbortSignal} signal
 * @returns {HTMLElement}
 */
export function entryList(options, signal) {
  const { id, title, note, noun } = options;
  const list = h("div", { "aria-busy": "true" });
  const message = h("p", { role: "status" });
  const editor = h("div");
  /** @type {{kinds: Kind[], entries: Entry[]}} */
  let data = { kinds: [], entries: [] };
  const render = (/** @type {typeof data} */ loaded) => {
    data = loaded;
    add.disabled = false;
    const rows = data.entries.map((entry) => row(entry, data.kinds, options, actions));
    put(list, rows.length ? h("ul", { class: "entries" }, rows) : nothing(`No ${noun}s yet.`));
  };
  const load = () =>
    ask(["settings", id], {}, signal)
      .then(render, (/** @type {Error} */ problem) => put(list, failure(problem)))
      .finally(() => list.removeAttribute("aria-busy"));
  const close = () => {
    put(editor);
    add.focus();
  };
  const save = async (/** @type {{name: string, remove?: boolean}} */ change) => {
    // Leaving the page does not cancel a change.
    render(await call(["settings", id], change).finally(refreshMe));
    close();
    put(message, mark("good", `${change.remove ? "Removed" : "Saved"} ${change.name}.`));
  };
  const actions = {
    edit(/** @type {Entry | null} */ entry) {
      put(message);
      put(editor, entryForm({ ...data, entry, options, save, close }));
      editor.querySelector("select").focus();
    },
    remove: (/** @type {Entry} */ { name }) =>
      confirmRemoval(noun, name, () => save({ name, remove: true })),
    async test(/** @type {Entry} */ { name }) {
      put(message, mark("idle", `Sending a test to ${name}…`));
      const result = await call(["settings", id, name, "test"], {}, signal).then(
        () => mark("good", `Test sent to ${name}.`),
        (/** @type {Error} */ problem) => mark("error", sentence(problem.message)),
      );
      put(message, result);
      await load();
    },
  };
  const click = () => actions.edit(null);
  const add = h("button", { type: "button", class: "button", disabled: true, click }, `Add ${noun}`);
  load();
  const node = section(title, { note, more: add }, list, message, editor);
  node.className = "entry-list";
  return node;
}

/**
 * @param {Entry} entry
 * @param {Kind[]} kinds
 * @param {ListOptions} options
 * @param {Record<"edit" | "remove" | "test", (entry: Entry) => unknown>} actions
 */
function row(entry, kinds, { status, canTest }, actions) {
  const kind = kinds.find(({ id }) => id === entry.kind);
  const destination = kind?.fields.find((it) => it.isDestination && entry.values[it.key]);
  const summary = [kind?.label ?? entry.kind, destination && entry.values[destination.key]];
  const button = (/** @type {string} */ text, /** @type {keyof typeof actions} */ action) => {
    const label = `${text}: ${entry.name}`;
    const click = () => actions[action](entry);
    return h("button", { type: "button", class: "button", "aria-label": label, click }, text);
  };
  const conflict = "Changed on two nodes at once. Check it, and save it again.";
  return h(
    "li",
    {},
    h("div", {}, h("h3", {}, entry.name), h("small", {}, summary.filter(Boolean).join(" · "))),
    h("div", {}, status(entry), entry.hasConflict && h("p", {}, mark("warning", conflict))),
    h(
      "div",
      { class: "buttons" },
      canTest && button("Send test", "test"),
      kind && button("Edit", "edit"),
      button("Remove", "remove"),
    ),
  );
}
