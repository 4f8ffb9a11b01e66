// @ts-check
// The dialog that asks before an action.

import { h, put } from "./dom.js";

/**
 * @typedef {object} Confirmation
 * @property {string} title
 * @property {unknown} warning
 * @property {unknown} [fields] Inputs that `run` reads from the form.
 * @property {string} label The text of the button that confirms.
 * @property {boolean} [isDestructive]
 * @property {(form: HTMLFormElement) => Promise<void>} run
 * @property {(problem: any) => unknown} describe Renders a failure. It may return a promise.
 * @property {unknown} [problem] The failure of an earlier attempt.
 */

/**
 * Opens the dialog. It stays open if the action fails.
 * @param {Confirmation} confirmation
 */
export async function confirmDialog(confirmation) {
  const { title, warning, label, isDestructive, run, describe, problem } = confirmation;
  const error = h("div", { role: "alert" });
  const confirm = h("button", { class: `button main${isDestructive ? " danger" : ""}` }, label);
  const close = () => dialog.close();
  const fail = async (/** @type {unknown} */ problem) => put(error, await describe(problem));
  const submit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    confirm.disabled = true;
    await run(confirm.form).then(close, fail);
    confirm.disabled = false;
  };
  const cancel = h("button", { type: "button", class: "button", click: close }, "Cancel");
  const dialog = h(
    "dialog",
    { class: "action-dialog", "aria-label": title, close: () => dialog.remove() },
    h(
      "form",
      { submit },
      h("h2", {}, title),
      warning ? h("p", {}, warning) : null,
      confirmation.fields ?? null,
      error,
      h("div", { class: "tools" }, cancel, confirm),
    ),
  );
  if (problem) await fail(problem);
  document.querySelector("#main")?.append(dialog);
  dialog.showModal();
}
