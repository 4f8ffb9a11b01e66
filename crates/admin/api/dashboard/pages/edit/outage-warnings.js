// @ts-check
// The warnings for a change that would leave visitors without a page.

import { h } from "../../dom.js";

/**
 * @param {{ service: string, server: string, error: string }[]} failures
 * @param {((isConfirmed: boolean) => void) | null} changed Adds a checkbox that accepts the warning.
 */
export function healthCheckWarning(failures, changed) {
  const box = h("input", {
    type: "checkbox",
    name: "confirm-health-check",
    change: () => changed?.(box.checked),
  });
  return warning(
    "The new health check fails",
    failures.map(({ service, server, error }) => [h("code", {}, server), ` in ${service}: ${error}`]),
    h("p", {}, "These servers would get no requests. A service without a healthy server returns 503."),
    changed && h("label", { class: "check" }, box, "Continue anyway"),
  );
}

/** @param {{ url: string, end: string, reason: string }[]} redirects */
export const redirectWarning = (redirects) =>
  warning(
    "A redirect would not arrive",
    redirects.map(({ url, end, reason }) => [
      h("code", {}, url),
      reason === "loop"
        ? [" redirects in a loop, back to ", end === url ? "itself" : h("code", {}, end), "."]
        : [" redirects to ", h("code", {}, end), ", which no site here would serve."],
    ]),
  );

const SHOWN_MAX = 8;

/** @type {(title: string, items: unknown[], ...rest: unknown[]) => HTMLElement} */
const warning = (title, items, ...rest) =>
  h(
    "div",
    { class: "notice outage", role: "alert" },
    h("b", {}, title),
    h(
      "ul",
      {},
      items.slice(0, SHOWN_MAX).map((item) => h("li", {}, item)),
      items.length > SHOWN_MAX && h("li", {}, `${items.length - SHOWN_MAX} more`),
    ),
    rest,
  );
