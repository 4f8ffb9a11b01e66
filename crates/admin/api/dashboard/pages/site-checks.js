// @ts-check
// The live state of one hostname's DNS record, certificate and upstream, and its last check.

import { act } from "../actions.js";
import { get, keep } from "../api.js";
import { h, put, renew, write } from "../dom.js";
import { mark } from "../parts.js";
import { actionAttribute } from "../permissions.js";
import { isProblem, statusDetails, statusMark } from "../status.js";

/** @typedef {import("./sites.js").Site} Site */

const ASPECTS = {
  dns: "DNS",
  certificate: "Certificate",
  upstream: "Upstream",
  request: "Request",
  other: "Routers",
};
const REFRESH_SECONDS = 2;

/**
 * @param {string} hostname
 * @param {AbortSignal} signal
 * @param {{ startsCheck?: boolean, loaded?: (site: Site) => void, missing?: () => void }} options
 * @returns {HTMLElement}
 */
export function siteChecks(hostname, signal, { startsCheck, loaded, missing }) {
  const rows = Object.entries(ASPECTS).map(([aspect, title]) => {
    return { aspect, title, node: h("li", { "data-check": aspect }) };
  });
  const error = h("p", { class: "bad", role: "alert" });
  const open = h(
    "a",
    { class: "button", target: "_blank", rel: "noreferrer", hidden: true },
    "Open site",
  );
  const path = ["sites", hostname, "check"];
  const attributes = { type: "button", class: "button", click: check, ...actionAttribute(path) };
  const button = h("button", attributes, "Check now");

  /** @param {Site | string} site A text replaces the results. */
  function render(site) {
    const verdicts = typeof site === "string" ? {} : verdictsOf(site);
    for (const { aspect, title, node } of rows) {
      const verdict = verdicts[aspect];
      const text = typeof site === "string" ? site : "HTTP only";
      node.hidden = aspect === "other" && !verdict;
      renew(node, verdict ?? text, () => [
        h("b", {}, title),
        verdict ? [statusMark(verdict), h("div", {}, statusDetails(verdict))] : mark("idle", text),
      ]);
    }
    if (typeof site === "string") return;
    Object.assign(open, { hidden: !site.url, href: site.url ?? "" });
    loaded?.(site);
  }

  async function check() {
    button.disabled = true;
    put(error);
    render("Checking…");
    try {
      render(await act(path, {}, signal));
    } catch (problem) {
      render("Not checked");
      write(error, `The check did not run: ${/** @type {Error} */ (problem).message}`);
    }
    button.disabled = false;
  }

  if (startsCheck) check();
  else render("Loading…");
  keep(signal, REFRESH_SECONDS, "any", async () => {
    if (button.disabled) return;
    const site = await get(["sites", hostname], {}, signal).catch((problem) =>
      problem.status === 404 ? null : "Unknown",
    );
    if (!site) missing?.();
    if (!button.disabled) render(site ?? "Not checked");
  });
  return h(
    "div",
    { class: "checks" },
    h("header", {}, h("h2", {}, startsCheck ? hostname : "Checks"), open, button),
    error,
    h(
      "ul",
      { "aria-live": "polite" },
      rows.map(({ node }) => node),
    ),
  );
}

/**
 * @param {Site} site
 * @returns {Record<string, Site["status"] | undefined>}
 */
function verdictsOf({ dns, upstream, certificate, request, status }) {
  const shown = { dns, upstream: upstream.status, certificate: certificate?.status, request };
  const isShown = Object.values(shown).some((one) => one?.cause === status.cause);
  return { ...shown, other: isProblem(status) && !isShown ? status : undefined };
}
