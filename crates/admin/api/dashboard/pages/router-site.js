// @ts-check
// The sites that a router serves, with the certificate of each.

import { get } from "../api.js";
import { h } from "../dom.js";
import { untilEnd } from "../format.js";
import { page } from "../parts.js";
import { statusMark } from "../status.js";

/** @typedef {import("./sites.js").Site} Site */

const SITES_MAX = 10;

/**
 * @param {string} router
 * @param {AbortSignal} signal
 */
export async function sitesOf(router, signal) {
  /** @type {Site[]} */
  const found = await get(["sites"], { search: router }, signal);
  const own = found.filter(({ routers }) => routers.some(({ name }) => name === router));
  return own.slice(0, SITES_MAX);
}

/**
 * Returns the station of a site in a router's request flow.
 * @param {Site} site
 * @param {boolean} hasTls Whether the router terminates TLS.
 */
export function siteStation({ hostname, certificate }, hasTls) {
  const { resolver, notAfter, status } = certificate ?? {};
  const source = resolver ? `Certificate from ${resolver}` : "Certificate";
  const link = notAfter
    ? [h("a", { href: page(["certificates"], { search: hostname }) }, source), `, ${untilEnd(notAfter)}`]
    : "No certificate";
  return {
    kind: "Site",
    title: h("a", { href: page(["sites", hostname]) }, hostname),
    details: [hasTls && status && h("span", { class: "first" }, statusMark(status, true), h("span", {}, link))],
  };
}
