// @ts-check
// The sections of the site form that open on demand. Each says what it has, or what is in use.

import { h, write } from "../../../dom.js";

/**
 * @param {string} title
 * @param {string} contents Shown while nothing in it is used.
 * @param {unknown[]} children
 * @returns {HTMLDetailsElement}
 */
export const fold = (title, contents, ...children) =>
  h(
    "details",
    { class: "fold", "aria-label": title },
    h("summary", {}, h("h2", {}, title), h("span", { "data-unused": contents })),
    h("div", { class: "fold-body" }, children),
  );

/**
 * Lists the controls that have `data-summary`: a switch by that text, and a field by its value.
 * @param {HTMLElement} form
 */
export function refreshFolds(form) {
  for (const node of form.querySelectorAll("details.fold")) {
    const summary = /** @type {HTMLElement} */ (node.querySelector("[data-unused]"));
    const used = [...node.querySelectorAll("input")]
      .filter((one) => "summary" in one.dataset && !one.closest("[hidden]"))
      .filter((one) => (one.type === "checkbox" ? one.checked : one.value))
      .map((one) => (one.type === "checkbox" ? "" : one.value) + one.dataset.summary);
    node.classList.toggle("used", used.length > 0);
    write(summary, used.join(", ") || summary.dataset.unused);
  }
}
