// @ts-check
// The warning for a change that removes access control from requests.

import { h } from "../../dom.js";

/**
 * @typedef {{ name: string, kind: string }} Guard
 * @typedef {object} GuardLoss
 * @property {{ url: string, method?: string, headers?: string[][], from?: string }} request
 * @property {string} router
 * @property {Guard[]} lost
 * @property {Guard[]} remaining
 */

const SHOWN_MAX = 5;

/** @param {GuardLoss[]} losses */
export function lostGuardsWarning(losses) {
  const more = losses.slice(SHOWN_MAX);
  return h(
    "div",
    { class: "notice lost-guards", role: "alert" },
    h("b", {}, "This removes access control"),
    h("ul", {}, losses.slice(0, SHOWN_MAX).map(example)),
    more.length
      ? h("details", {}, h("summary", {}, `${more.length} more`), h("ul", {}, more.map(example)))
      : null,
  );
}

/** @param {GuardLoss} loss */
function example({ request, router, lost, remaining }) {
  const { url, method = "GET", headers = [], from } = request;
  const rest = remaining.length ? `It needs only ${names(remaining)}.` : "No other check is left.";
  return h(
    "li",
    {},
    h("code", {}, url.startsWith("http") ? `${method} ${url}` : url),
    headers.map((header) => ` with ${header.join(": ")}`),
    from ? ` from ${from}` : null,
    h("p", {}, `Router ${router} serves it without ${names(lost)}. ${rest}`),
  );
}

/** @param {Guard[]} guards */
const names = (guards) => guards.map(({ name, kind }) => `${name} (${kind})`).join(", ");
