// @ts-check
// Sends the user to the login page if the API denies reading, and back afterwards.

/** @type {string | null} The API token that the user entered. A reload forgets it. */
let token = null;

/** @type {string | null} The page to open after the login. */
let interrupted = null;

/** Fires `login` with the user once that is known, and `logout` when the session has ended. */
export const session = new EventTarget();

/** @param {string | null} text */
export function setToken(text) {
  token = text || null;
}

/** @returns {Record<string, string>} The headers that authenticate a user who has no cookie. */
export const tokenHeaders = () => (token ? { "x-api-token": token } : {});

/** Opens the login page. The editor's pages show it by themselves, and keep unsaved input. */
export function requireLogin() {
  session.dispatchEvent(new Event("logout"));
  if (/^#\/(editor|settings)/.test(location.hash)) return;
  interrupted = location.hash || "#/";
  location.replace("#/editor");
}

/** @returns {boolean} Whether there was a page to return to. */
export function resumeAfterLogin() {
  const target = interrupted;
  interrupted = null;
  if (target) location.replace(target);
  return Boolean(target);
}
