// @ts-check
// Shows the current user in the navigation, with a button to log out.

import { h, put } from "./dom.js";
import { watchPermissions } from "./permissions.js";
import { session } from "./session.js";

/** Spares the browsers of anonymous readers a denied request on every load. */
const STORAGE_KEY = "hasSession";
const loadCalls = () => import("./pages/edit/calls.js");

/** @param {Element} place */
export function showAccount(place) {
  session.addEventListener("logout", () => {
    put(place);
    storage()?.removeItem(STORAGE_KEY);
  });
  session.addEventListener("login", (event) => {
    const { name, role, by } = /** @type {CustomEvent} */ (event).detail;
    const error = h("p", { class: "bad", role: "alert" });
    const click = () => logOut(by).catch((problem) => put(error, problem.message));
    put(
      place,
      h("p", {}, h("b", {}, by === "token" ? "API token" : name), h("small", {}, role)),
      // An authentication middleware has its own logout.
      by !== "login" && h("button", { type: "button", class: "button", click }, "Log out"),
      error,
    );
    if (by !== "token") storage()?.setItem(STORAGE_KEY, "1");
  });
}

/** Looks up the user who last logged in with this browser, and what the user may do. */
export async function restoreAccount() {
  watchPermissions();
  if (storage()?.getItem(STORAGE_KEY)) await (await loadCalls()).me(undefined).catch(() => {});
}

/** @param {string} method */
async function logOut(method) {
  const { call, forget } = await loadCalls();
  if (method === "password") await call(["logout"], {});
  forget();
  history.pushState(null, "", "#/");
  // Drops everything that the user was allowed to see.
  location.reload();
}

function storage() {
  try {
    return localStorage;
  } catch {
    return null;
  }
}
