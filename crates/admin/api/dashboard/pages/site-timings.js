// @ts-check
// A site's servers and its slowest paths, from its recent requests.

import { get, keep, selectedNode } from "../api.js";
import { h, renew } from "../dom.js";
import { count, duration, share } from "../format.js";
import { link, page, section, serverMark } from "../parts.js";
import { durationText, serverName } from "./requests/table.js";
import { quiet } from "./router.js";
import { figuresTable, loadServices } from "./site-services.js";

/**
 * @typedef {import("./requests/types.js").Timing} Timing
 * @typedef {{ url: string, service: string }} Server
 */

const SERVERS_MAX = 20;
const TITLES = ["Requests", "Median", "Slowest"];
const PERIOD_SECONDS = 300;

/**
 * @param {string} site
 * @param {AbortSignal} signal
 */
export function siteTimings(site, signal) {
  const node = h("div", { class: "site-sections site-timings" });
  keep(signal, 5, "configuration", async () => {
    const servers = await loadServers(site, signal);
    /** @type {import("./requests/types.js").SearchResult | null} `null` if recording is off. */
    const found = await quiet(get(["requests"], { site, limit: 0 }, signal));
    const [byServer, byPath] = [found?.slowestServers ?? [], found?.slowestPaths ?? []];
    const states = servers.map((one) => [one.url, one.service, serverMark(one).textContent]);
    const note = found ? periodNote(found.timedSeconds) : "Requests are not recorded";
    renew(node, [states, byServer, byPath, note], () => {
      const paths = byPath.map(({ path, ...timing }) =>
        row(h("a", { class: "path-name", href: slowest({ site, exactPath: path }) }, path), timing),
      );
      return [
        servers.length > 0 && section("Servers", { note }, serverTable(site, servers, byServer)),
        paths.length > 0 &&
          section("Slowest paths", { note }, figuresTable(["Path", ...TITLES], paths)),
      ];
    });
  });
  return node;
}

/**
 * Names the period that the figures cover. It is shorter after a start, and on a busy site.
 * @param {?number} seconds
 */
function periodNote(seconds) {
  let period = "among the latest requests";
  if (seconds !== null && seconds >= PERIOD_SECONDS) period = "in the last five minutes";
  else if (seconds !== null) period = `in the last ${duration(Math.max(1, seconds) * 1000)}`;
  return `Time to the first byte ${period}, by its median`;
}

/**
 * @param {string} site
 * @param {AbortSignal} signal
 */
async function loadServers(site, signal) {
  const { services } = await loadServices(site, signal);
  const balancers = [...services].filter(([, one]) => one.loadBalancer);
  const lists = balancers.map(async ([service]) => {
    /** @type {{ url: string }[] | null} */
    const servers = await quiet(get(["http", "services", service, "servers"], {}, signal));
    return (servers ?? []).map((server) => ({ ...server, service }));
  });
  return (await Promise.all(lists)).flat();
}

/**
 * @param {string} site
 * @param {Server[]} servers
 * @param {(Timing & { server: string })[]} timings
 */
function serverTable(site, servers, timings) {
  /** @param {string} url */
  const plain = (url) => serverName(url.replace(/\/\/[^/]*@/, "//"));
  /** @param {Server} server */
  const timingOf = ({ url }) => timings.find((one) => plain(one.server) === plain(url));
  /** @param {Server} server */
  const median = (server) => {
    const timing = timingOf(server);
    return timing ? times(timing)[0] : -1;
  };
  const sorted = servers.toSorted((one, other) => median(other) - median(one));
  const rows = sorted.slice(0, SERVERS_MAX).map((one) => {
    const server = plain(one.url);
    const name = h("a", { class: "server-name", href: slowest({ site, server }) }, server);
    const notes = [serverMark(one), link("services", one.service)];
    const state = notes.map((note) => h("div", { class: "below" }, note));
    return row([name, state], timingOf(one));
  });
  return figuresTable(["Server", ...TITLES], rows);
}

/** @param {import("./requests/types.js").Filter} filter */
const slowest = (filter) =>
  page(["requests"], { ...filter, sortBy: "duration", node: selectedNode() });

/**
 * @param {unknown} name
 * @param {Timing} [timing]
 */
function row(name, timing) {
  if (!timing) return [name, "–", "–", "–"];
  const errors = h("div", { class: "bad" }, `${share(timing.errors, timing.count)} 5xx`);
  const requests = [count(timing.count), timing.errors > 0 && errors];
  return [name, requests, ...times(timing).map((time) => durationText(time))];
}

/**
 * Returns the typical and the longest time. Without times to the response head, the durations count.
 * @param {Timing} timing
 * @returns {[number, number]}
 */
const times = (timing) => [
  timing.medianHead ?? timing.total / timing.count,
  timing.longestHead ?? timing.longest,
];
