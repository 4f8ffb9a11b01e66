// @ts-check
// Compares a site's production and staging, and offers Promote and Go back.

import { get, keep, selectedNode } from "../api.js";
import { h, renew } from "../dom.js";
import { count, moment, qualify, share } from "../format.js";
import { mergedPercentile } from "../latency.js";
import { mark, page, section } from "../parts.js";
import { durationText, serverName } from "./requests/table.js";
import { childrenOf } from "./router.js";
import { figuresTable, loadServices } from "./site-services.js";

/** @typedef {import("./site-services.js").SiteServices} SiteServices */

/**
 * @param {string} site
 * @param {boolean} hasEditor
 * @param {AbortSignal} signal
 */
export function siteStaging(site, hasEditor, signal) {
  const [summary, table] = [h("p"), h("div")];
  const buttons = h("div", { class: "tools" });
  const node = section("Staging", {}, summary, table, buttons);
  node.classList.add("site-staging");
  node.hidden = true;
  keep(signal, 4, "configuration", async () => {
    const found = await loadServices(site, signal);
    const { router, service, staging } = found.definitions.find((one) => one.staging?.since) ?? {};
    const since = Date.parse(staging?.since ?? "");
    node.hidden = !since;
    if (!staging || !since) return;
    const id = `${router}@file`;
    renew(buttons, id, () => hasEditor && stagingActions(id));
    const names = [service, staging.service].map((one) => qualify(one, id));
    const sides = await Promise.all(names.map((one) => measure(one, found, since, signal)));
    const start = moment(new Date(sides[0].start));
    const text = `Staging serves ${audience(staging)}. Requests to both services since ${start}:`;
    renew(summary, text, () => text);
    renew(table, sides, () => comparison(sides));
  });
  return node;
}

/** @param {import("./sites.js").SiteStaging} staging */
const audience = ({ split, weights: [kept, moved], addresses }) =>
  split ? `${share(moved, kept + moved)} of the users` : addresses.join(", ");

/**
 * Adds up the traffic of a service's load balancers.
 * @param {string} service
 * @param {SiteServices} site
 * @param {number} since
 * @param {AbortSignal} signal
 */
async function measure(service, { services }, since, signal) {
  const names = new Set([service]);
  for (const name of names)
    for (const [child] of childrenOf(services.get(name) ?? {})) names.add(qualify(child, name));
  const parts = await Promise.all([...names].map((name) => stepsSince(name, since, signal)));
  /** @param {string} key */
  const column = (key) => parts.flatMap(({ series, first }) => series[key].slice(first));
  const [requests, errors4xx, errors5xx] = ["requests", "errors4xx", "errors5xx"].map((key) =>
    column(key).reduce((sum, value) => sum + value, 0),
  );
  const latency = { p50: column("p50"), p95: column("p95"), p99: [], buckets: column("buckets") };
  const servers = [...names].flatMap((one) =>
    Object.entries(services.get(one)?.serverStatus ?? {}),
  );
  return {
    service,
    label: servers.length === 1 ? serverName(servers[0][0]) : service,
    isDown: servers.length > 0 && servers.every(([, status]) => status === "DOWN"),
    start: parts[0].start,
    hasGaps: column("requests").includes(null),
    requests,
    errors4xx,
    errors5xx,
    p50: mergedPercentile(latency, "p50", 0, Infinity),
    p95: mergedPercentile(latency, "p95", 0, Infinity),
  };
}

/**
 * Returns the finest series that reaches back to a time, and its first step since then.
 * @param {string} service
 * @param {number} since
 * @param {AbortSignal} signal
 */
async function stepsSince(service, since, signal) {
  /** @param {{ end: string, step: number, requests: unknown[] }} series */
  const startOf = ({ end, step, requests }) => Date.parse(end) - requests.length * step * 1000;
  const live = await get(["traffic", "services", service], { steps: 300 }, signal);
  const isLive = startOf(live) - live.step * 1000 <= since;
  // The five minutes in which a trial began also have earlier requests. The API leaves them out.
  const parameters = { service, since: new Date(since).toISOString() };
  const series = isLive ? live : await get(["traffic", "history"], parameters, signal);
  const first = Math.max(0, Math.floor((since - startOf(series)) / 1000 / series.step));
  return { series, first, start: isLive ? since : Math.max(since, startOf(series)) };
}

/** @param {Awaited<ReturnType<typeof measure>>[]} sides */
function comparison(sides) {
  /** @type {(title: string, cell: (side: (typeof sides)[0]) => unknown) => unknown[]} */
  const row = (title, cell) => [title, ...sides.map(cell)];
  return figuresTable(
    ["Side", "Production", "Staging"],
    [
      row("Upstream", ({ service, label, isDown }) => [
        h("a", { href: page(["requests"], { service, node: selectedNode() }) }, label),
        isDown && h("div", {}, mark("error", "Down")),
      ]),
      row("Requests", (side) => `${side.hasGaps ? "at least " : ""}${count(side.requests)}`),
      row("5xx errors", ({ errors5xx, requests }) =>
        h("span", { class: errors5xx > 0 && "bad" }, share(errors5xx, requests)),
      ),
      row("4xx errors", (side) => share(side.errors4xx, side.requests)),
      row("Latency, p50", (side) => durationText(side.p50)),
      row("Latency, p95", (side) => durationText(side.p95)),
    ],
  );
}

/** @param {string} router */
export const stagingActions = (router) => [
  h("a", { class: "button", href: page(["editor", "sites", router, "promote"]) }, "Promote…"),
  h("a", { class: "button", href: page(["editor", "sites", router, "go-back"]) }, "Go back…"),
];
