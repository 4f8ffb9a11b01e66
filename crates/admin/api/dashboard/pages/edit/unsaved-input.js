// @ts-check
// Guards input that is not saved yet. It lives only in the page's memory, because it may hold secrets.

import { session } from "../../session.js";
import { knownUser } from "./calls.js";

/** @typedef {{ file: string, hash: string, text: string, reason?: string }} ConfigFile */

/**
 * By file: the version that was opened, and its edited text. These outlive their page.
 * @type {Map<string, { opened: ConfigFile, text: string }>}
 */
export const textDrafts = new Map();

/** @type {Set<{ hasInput: () => boolean, url: string }>} The forms of the current page. */
const guards = new Set();

/** @type {string | undefined} The user who has entered all of it. */
let author = knownUser()?.name;

/**
 * Asks before the page is left while `hasChanges` holds for a form in which the user has typed.
 * Returns the function that marks the input as saved.
 * @param {HTMLElement} part The form, or an element that will be in it.
 * @param {() => boolean} [hasChanges]
 */
export function guardInput(part, hasChanges = () => true) {
  const listening = new AbortController();
  const { signal } = listening;
  let isTouched = false;
  const guard = { hasInput: () => isTouched && part.isConnected && hasChanges(), url: location.href };
  const onInput = (/** @type {Event} */ { target }) => {
    const control = /** @type {HTMLElement} */ (target);
    // A checkbox that accepts a warning is no work.
    if (control.closest(".panel, .confirmation")) return;
    isTouched ||= Boolean(part.closest("form")?.contains(control));
  };
  document.addEventListener("input", onInput, { capture: true, signal });
  addEventListener("guardsreleased", () => listening.abort(), { signal });
  guards.add(guard);
  return () => void (isTouched = false);
}

const findInput = () => [...guards].find((guard) => guard.hasInput());

function releaseGuards() {
  guards.clear();
  dispatchEvent(new Event("guardsreleased"));
}

addEventListener("beforeleave", (event) => {
  const guard = findInput();
  if (!guard || confirm("Leave this page, and discard your unsaved changes?")) return releaseGuards();
  event.preventDefault();
  if (location.href !== guard.url) history.pushState(null, "", guard.url);
});

addEventListener("beforeunload", (event) => {
  if (findInput() || textDrafts.size) event.preventDefault();
});

session.addEventListener("login", (event) => {
  const { name } = /** @type {CustomEvent} */ (event).detail;
  const isOtherUser = author !== undefined && author !== name;
  author = name;
  if (!isOtherUser || !(guards.size || textDrafts.size)) return;
  textDrafts.clear();
  releaseGuards();
  location.reload();
});
