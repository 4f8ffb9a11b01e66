// @ts-check
// Lets a user whose session has ended log in above the page, which keeps its input.

import { connection } from "../../api.js";
import { h } from "../../dom.js";
import { session } from "../../session.js";
import { knownUser, me } from "./calls.js";
import { reopen } from "./link.js";

/** Whether the page was made for a user. The dialog opens by itself only once. */
let hasSession = Boolean(knownUser());
/** @type {HTMLDialogElement | null} */
let dialog = null;

session.addEventListener("login", () => (hasSession = true));

session.addEventListener("logout", () => {
  if (!hasSession) return;
  hasSession = false;
  if (document.querySelector("#main form")) logInAgain();
  else if (/^#\/(editor|settings)/.test(location.hash)) reopen();
});

/** Fires `resume` on `session` once the user is logged in. */
export async function logInAgain() {
  if (dialog?.isConnected) return;
  const place = h("div", {});
  const close = () => node.remove();
  const cancel = h("button", { type: "button", class: "button", click: close }, "Not now");
  const note = h("p", { class: "muted" }, "Your session has ended. The page keeps your input.");
  const attributes = { class: "action-dialog login-again", "aria-label": "Log in again", close };
  const node = h("dialog", attributes, place, note, cancel);
  dialog = node;
  document.querySelector("#main")?.append(node);
  const done = async () => {
    close();
    await me(undefined);
    // Repeats the requests that were denied.
    connection.dispatchEvent(new Event("change"));
    session.dispatchEvent(new Event("resume"));
  };
  // The user may have logged in again in another tab.
  const problem = await me(undefined).then(
    () => null,
    (error) => error,
  );
  if (!problem) return done();
  // The login page uses the panel, which uses this module.
  const login = await import("./login.js");
  if (!node.isConnected) return;
  const { title } = document;
  const { signal } = new AbortController();
  const ways = problem.answer?.ways ?? ["password"];
  login.show({ main: place, query: new URLSearchParams(), ways, signal, done });
  document.title = title;
  node.showModal();
}
