// @ts-check
// Loads the routers and services of a site, for the sections of its page.

import { get } from "../api.js";
import { h } from "../dom.js";
import { qualify } from "../format.js";
import { link } from "../parts.js";
import { childrenOf, quiet } from "./router.js";

/**
 * @typedef {object} SiteServices
 * @property {import("./sites.js").SiteDefinition[]} definitions
 * @property {Map<string, any>} services By qualified name, with their descendants.
 */

const SERVICES_MAX = 20;

/**
 * @param {string} hostname
 * @param {AbortSignal} signal
 * @returns {Promise<SiteServices>}
 */
export async function loadServices(hostname, signal) {
  /** @type {import("./sites.js").Site[]} */
  const [site] = await get(["sites"], { name: hostname }, signal);
  const routers = site?.routers.filter((one) => one.service && !one.isRedirect) ?? [];
  const names = new Set(routers.map((one) => qualify(one.service, one.name)));
  const services = new Map();
  let count = 0;
  for (const name of names) {
    if (count++ === SERVICES_MAX) break;
    const service = await quiet(get(["http", "services", name], {}, signal));
    if (!service) continue;
    services.set(name, service);
    for (const [child] of childrenOf(service)) names.add(qualify(child, name));
  }
  return { definitions: site?.definitions ?? [], services };
}

/** @typedef {{ name: string, rule: string, service: string, targets: string[] }} FailingRoute */

/**
 * Names the upstream that has a site's problem, if that is not its main one.
 * @param {FailingRoute} [route]
 */
export function failingRouteNote(route) {
  if (!route) return null;
  const target = route.targets[0]?.replace(/^http:\/\//, "") ?? route.service;
  const place = h("div", {}, h("code", {}, target), " of ", link("routers", route.name));
  return h("div", { title: route.rule }, "The problem is at", place);
}

/**
 * A table with a name and figures in each row.
 * @param {string[]} titles
 * @param {unknown[][]} rows
 */
export function figuresTable(titles, rows) {
  const head = titles.map((title, at) =>
    h("th", { scope: "col", class: at > 0 && "number" }, title),
  );
  const body = rows.map(([name, ...figures]) => {
    const cells = figures.map((figure) => h("td", { class: "number" }, figure));
    return h("tr", {}, h("th", { scope: "row" }, name), cells);
  });
  const parts = [h("thead", {}, h("tr", {}, head)), h("tbody", {}, body)];
  return h("div", { class: "scroll" }, h("table", { class: "figures-table" }, parts));
}
