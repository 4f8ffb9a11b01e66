// @ts-check
// Hides the buttons that the user's role forbids, on every page. The API enforces the same rules.
// A user who is not logged in sees all buttons, and they ask for a login.

import { changes, get } from "./api.js";
import { session } from "./session.js";

/**
 * @typedef {object} HostLimit What an editor who is limited to some hosts may act on.
 * @property {string[]} hosts
 * @property {string[]} routers
 * @property {string[]} services
 * @property {string[]} middlewares
 * @property {string[]} unused
 * @typedef {{ role: string | null, limit?: HostLimit }} Permissions
 * @typedef {{ path: string[], domains?: string[] }} ActionTarget
 */

const OFFERS = "[data-action], a.button[href^='#/editor']";

/** @type {Permissions} */
let permissions = { role: null };
let loading = new AbortController();

/**
 * Returns the attribute that marks a button which posts to an action of the API.
 * @param {string[]} path
 * @param {string[]} [domains] Those of a certificate.
 */
export const actionAttribute = (path, domains) => ({
  "data-action": JSON.stringify({ path, domains }),
});

/** Follows the user's permissions from now on. Only a dashboard with an editor has users. */
export function watchPermissions() {
  const main = /** @type {HTMLElement} */ (document.querySelector("#main"));
  const observer = new MutationObserver(() => markForbidden(main));
  const load = async () => {
    loading.abort();
    loading = new AbortController();
    permissions = await get(["permissions"], {}, loading.signal).catch(() => permissions);
    if (permissions.role === "viewer" || permissions.limit)
      observer.observe(main, { childList: true, subtree: true });
    else observer.disconnect();
    markForbidden(main);
  };
  session.addEventListener("login", load);
  changes.addEventListener("configuration", () => permissions.limit && load());
  load();
}

/**
 * Tells whether the user's allowed hosts cover what a page of the editor changes. It asks the API,
 * because the object may have been saved a moment ago.
 * @param {string[]} page The segments after `#/editor`.
 * @param {AbortSignal} signal
 */
export async function isWithinLimit(page, signal) {
  /** @type {Permissions} */
  const { limit } = await get(["permissions"], {}, signal).catch(() => permissions);
  return !limit || allowsEditing(limit, page);
}

/** @param {HTMLElement} main */
function markForbidden(main) {
  for (const node of main.querySelectorAll(OFFERS)) node.classList.toggle("forbidden", !allows(node));
}

/** @param {Element} node */
function allows(node) {
  const { role, limit } = permissions;
  const action = node.getAttribute("data-action");
  // The editor's own pages know more about the role, and link to each other.
  if (!action && location.hash.startsWith("#/editor")) return true;
  if (!limit) return role !== "viewer";
  if (action) return allowsAction(limit, JSON.parse(action));
  const [path] = (node.getAttribute("href") ?? "").split("?");
  return allowsEditing(limit, path.split("/").slice(2).map(decodeURIComponent));
}

/**
 * @param {HostLimit} limit
 * @param {ActionTarget} action
 */
function allowsAction({ hosts, services, middlewares }, { path: [first, kind, name], domains }) {
  const isOwn = (/** @type {string} */ host) => hosts.some((pattern) => covers(pattern, host));
  if (first === "sites") return isOwn(kind);
  if (first === "http") return (kind === "services" ? services : middlewares).includes(name);
  return Boolean(domains?.every(isOwn));
}

/**
 * @param {HostLimit} limit
 * @param {string[]} page The segments after `#/editor`.
 */
function allowsEditing({ routers, services, middlewares, unused }, [first, kind, name]) {
  if (first === "sites") return name === "clone" || routers.includes(kind);
  if (first !== "http") return !["tcp", "udp", "tls", "files"].includes(first);
  if (!name) return true;
  const own = { routers, services, middlewares }[kind] ?? [];
  return name.endsWith("@file") && (own.includes(name) || unused.includes(name));
}

/**
 * `*` stands for one label.
 * @param {string} pattern
 * @param {string} host
 */
const covers = (pattern, host) =>
  [host, host.replace(/^[^.*]+\./, "*.")].some((one) => one.toLowerCase() === pattern.toLowerCase());
