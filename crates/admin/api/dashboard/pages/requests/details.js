// @ts-check
// One request in a dialog: its reason, route and timings.

import { get } from "../../api.js";
import { h, put } from "../../dom.js";
import { bytes, milliseconds, moment } from "../../format.js";
import { line } from "../../line.js";
import { link, page, prose, section } from "../../parts.js";
import { requestLine, statusCode, statusTone } from "./table.js";

/** @typedef {import("./types.js").LoggedRequest} LoggedRequest */
/** @typedef {import("./types.js").SearchResult["reasons"]} Reasons */

/**
 * @param {HTMLElement} parent
 * @param {LoggedRequest} request
 * @param {Reasons} reasons
 * @param {AbortSignal} signal
 */
export function openDetails(parent, request, reasons, signal) {
  const close = () => dialog.close();
  /** @param {Event} event */
  const mousedown = (event) => event.target === dialog && close();
  const head = h(
    "div",
    { class: "request-head" },
    statusCode(request),
    h("h2", {}, requestLine(request)),
    h("button", { type: "button", class: "button", click: close }, "Close"),
  );
  /** @type {HTMLDialogElement} */
  const dialog = h(
    "dialog",
    { class: "request-details", "aria-label": "Request", close: () => dialog.remove(), mousedown },
    h(
      "div",
      {},
      head,
      h(
        "div",
        { class: `request-reason ${statusTone(request)}` },
        reasonOf(request, reasons),
        explainLink(request),
        wafOf(request, signal),
      ),
      section("Route", {}, line(stations(request), "Route")),
      section("Timings", {}, timings(request)),
      facts(request),
    ),
  );
  parent.append(dialog);
  dialog.showModal();
}

/**
 * @param {LoggedRequest} request
 * @param {Reasons} reasons
 */
function reasonOf({ reason, middleware, upstream, server, status }, reasons) {
  if (reason === "middleware" && middleware)
    return h("p", {}, "The middleware ", link("middlewares", middleware), " responded.");
  if (!reason) {
    const sent = upstream?.status ?? status;
    const changed = sent === status ? "" : ` A middleware changed it to ${status}.`;
    return h("p", {}, `The ${server ? "upstream" : "service"} responded with ${sent}.${changed}`);
  }
  /** The manual's links lead nowhere from here. @param {string} text */
  const sentence = (text) => prose(`${text.replace(/\[([^\]]+)\]\([^)]+\)/g, "$1")}.`);
  const { cause, fix } = Object.hasOwn(reasons, reason)
    ? reasons[reason]
    : { cause: reason, fix: "" };
  return [h("p", {}, h("b", {}, sentence(cause))), fix ? h("p", {}, sentence(fix)) : null];
}

/** @param {LoggedRequest} request */
function explainLink({ reason, method, scheme, site, path, entryPoint }) {
  if (reason !== "no_router_matched" || !site) return null;
  const href = page(["explain"], { url: `${scheme}://${site}${path ?? "/"}`, method, entryPoint });
  return h("p", {}, h("a", { href }, "Explain this request"));
}

/**
 * @param {LoggedRequest} request
 * @param {AbortSignal} signal
 */
function wafOf({ id, wafRules, wafFinding, node }, signal) {
  if (!wafRules.length && !wafFinding) return null;
  const links = h("span");
  /** @param {{ kind: string, name: string }[]} results */
  const show = (results) => {
    const found = results.filter(({ kind }) => kind === "wafRequest");
    const anchors = found.map(({ name }) => {
      const href = page(["http", "middlewares", name], { search: id });
      return [h("a", { href }, `View the WAF finding in ${name}`), " "];
    });
    const absence = node
      ? `Only ${node} keeps its WAF finding, until newer requests replace it.`
      : "Newer requests have replaced it in the WAF's findings.";
    put(links, found.length ? anchors : absence);
  };
  if (wafFinding) get(["search"], { search: id }, signal).then(show, () => null);
  return h("p", {}, wafRules.length ? `Matched WAF rules: ${wafRules.join(", ")}. ` : null, links);
}

/** @param {LoggedRequest} request */
function stations(request) {
  const { routers, middleware, service, server, upstream, failedAttempts, reason } = request;
  const tone = statusTone(request);
  const hasResponse = server && upstream && failedAttempts.at(-1)?.reason !== reason;
  return [
    { kind: "Entry point", title: request.entryPoint },
    ...routers.map((one) => ({ kind: "Router", title: link("routers", one) })),
    reason === "no_router_matched" && { tone, kind: "Router", title: "No match" },
    middleware && { tone, kind: "Middleware", title: link("middlewares", middleware) },
    service && { kind: "Service", title: link("services", service) },
    ...failedAttempts.map((one) => ({
      tone: "error",
      kind: "Failed attempt",
      title: h("code", {}, one.server ?? "No server"),
      figure: milliseconds(one.duration),
      details: [[one.reason, one.detail].filter(Boolean).join(": ")],
    })),
    hasResponse && { tone, kind: "Server", title: h("code", {}, server), figure: upstream.status },
  ];
}

/** @param {LoggedRequest} request */
function timings({ duration, upstream }) {
  /** @type {(title: string, start: number, end: number) => HTMLElement} */
  const phase = (title, start, end) => {
    const bar = h("i");
    bar.style.marginLeft = `${(100 * start) / duration}%`;
    bar.style.width = `${(100 * (end - start)) / duration}%`;
    return h("li", {}, title, h("span", {}, bar), h("b", {}, milliseconds(end - start)));
  };
  const end = upstream ? Math.min(duration, upstream.start + upstream.duration) : 0;
  const phases = upstream && [
    phase("Before upstream", 0, upstream.start),
    phase("Upstream", upstream.start, end),
    phase("After upstream", end, duration),
  ];
  return h("ul", { class: "request-timings" }, phases, phase("Total", 0, duration));
}

/** @param {LoggedRequest} request */
function facts(request) {
  const { id, node, client, reason, protocol, scheme } = request;
  const rows = [
    ["Time", moment(new Date(request.time))],
    ["Node", node && h("a", { href: page(["requests"], { node }) }, node)],
    ["Request ID", id && h("code", { class: "copied" }, id)],
    ["Client", client && h("a", { href: page(["requests"], { client }) }, client)],
    ["Reason code", reason && h("a", { href: page(["requests"], { reason }) }, reason)],
    ["gRPC status", request.grpcStatus],
    ["Protocol", `${protocol}${scheme === "https" ? " with TLS" : ""}`],
    ["Body size", `${bytes(request.requestBytes)} received, ${bytes(request.responseBytes)} sent`],
  ].filter(([, value]) => value);
  return h("dl", {}, ...rows.map(([title, value]) => [h("dt", {}, title), h("dd", {}, value)]));
}
