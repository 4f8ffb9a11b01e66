// @ts-check
// Asks before a removal.

import { h, put } from "../../../dom.js";
import { sentence } from "../panel.js";

/**
 * Opens the dialog. It stays open if the removal fails.
 * @param {string} noun
 * @param {string} name
 * @param {() => Promise<void>} remove
 */
export function confirmRemoval(noun, name, remove) {
  const title = `Remove ${name}?`;
  const error = h("p", { class: "bad", role: "alert" });
  const button = h("button", { class: "button main danger" }, `Remove ${noun}`);
  const close = () => dialog.close();
  const submit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    button.disabled = true;
    await remove().then(close, (problem) => put(error, sentence(problem.message)));
    button.disabled = false;
  };
  const cancel = h("button", { type: "button", class: "button", click: close }, "Cancel");
  const dialog = h(
    "dialog",
    { class: "action-dialog", "aria-label": title, close: () => dialog.remove() },
    h(
      "form",
      { submit },
      h("h2", {}, title),
      h("p", {}, "This cannot be undone."),
      error,
      h("div", { class: "tools" }, cancel, button),
    ),
  );
  document.querySelector("#main")?.append(dialog);
  dialog.showModal();
}
