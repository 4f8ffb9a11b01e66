// @ts-check
// Guards a save in flight: it continues on other pages, and closing the tab needs a confirmation.

import { h, put } from "../../dom.js";

/**
 * Returns the function that ends the save. It takes the reason for a failure.
 * @param {AbortSignal} pageSignal
 * @returns {(failure?: string) => void}
 */
export function beginSave(pageSignal) {
  const saving = new AbortController();
  const { signal } = saving;
  const [title, href] = [document.querySelector("h1")?.textContent, location.hash];
  const banner = h("div", { class: "keeping", role: "alert" }, h("p", {}, `${title}: saving…`));
  addEventListener("beforeunload", (event) => event.preventDefault(), { signal });
  pageSignal.addEventListener("abort", () => document.querySelector("#main")?.before(banner), {
    signal,
  });
  return (failure) => {
    saving.abort();
    const click = () => banner.remove();
    banner.classList.add(failure ? "failed" : "saved");
    const outcome = failure
      ? [
          h("b", {}, `${title}: your change was not saved. `),
          failure,
          " ",
          h("a", { href, click }, "Open the form"),
        ]
      : `${title}: your change was saved.`;
    put(
      banner,
      h("p", {}, outcome),
      h("button", { type: "button", class: "button", click }, "Close"),
    );
    if (!failure) addEventListener("hashchange", click, { once: true });
  };
}
