// @ts-check
// Shows the values that a change and someone else have both changed.

import { h } from "../../dom.js";

/**
 * @typedef {{ label: string, mine: unknown, theirs: unknown }} Conflict
 * @typedef {"mine" | "theirs"} Side
 */

/**
 * @param {Conflict[]} conflicts
 * @param {((side: Side) => void) | null} choose `null` for an undo, which offers no choice.
 */
export function conflictNotice(conflicts, choose) {
  /** @type {(title: string, value: unknown) => HTMLElement} */
  const version = (title, value) =>
    h("div", {}, h("small", {}, title), h("pre", { tabindex: "0" }, format(value)));
  /** @type {(side: Side, text: string) => HTMLElement} */
  const button = (side, text) =>
    h("button", { type: "button", class: "button", click: () => choose?.(side) }, text);
  const entry = (/** @type {Conflict} */ { label, mine, theirs }) =>
    h(
      "li",
      {},
      h("b", {}, label),
      version(choose ? "Yours" : "After the undo", mine),
      version("Saved meanwhile", theirs),
    );
  return h(
    "div",
    { class: "notice conflicts", role: "alert" },
    h("b", {}, "The same values were changed elsewhere"),
    h("ul", {}, conflicts.map(entry)),
    choose && h("p", {}, "Choose which to keep. All other changes stay either way."),
    choose && h("div", { class: "tools" }, button("mine", "Keep mine"), button("theirs", "Keep theirs")),
  );
}

/**
 * @param {{ file: string, path: string[], mine: unknown, theirs: unknown }} conflict As the API has it.
 * @returns {Conflict}
 */
export const fileConflict = ({ file, path, mine, theirs }) => ({
  label: path.join(".") || `The whole text of ${file}`,
  mine,
  theirs,
});

/** @param {unknown} value */
function format(value) {
  if (value === null || value === undefined) return "(removed)";
  if (value instanceof Object) return JSON.stringify(value, null, 2);
  return String(value) || "(empty)";
}
