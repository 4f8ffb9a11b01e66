// @ts-check
// The traffic charts with their range picker. A click on a chart leads to its requests.

import { get, selectedNode } from "./api.js";
import { h, write } from "./dom.js";
import { page } from "./parts.js";
import { traffic } from "./plot.js";

/** @typedef {{ entryPoint?: string, router?: string, service?: string, site?: string }} Scope */

/** The ranges, by hours. */
const RANGES = { 0: "Live", 1: "1 hour", 6: "6 hours", 24: "24 hours" };
const HISTORY_REFRESH_MS = 10_000;

/** The chosen range also applies to the next page. Sites have no live series. */
const ranges = { site: { hours: 24, hasLive: false }, other: { hours: 0, hasLive: true } };

/**
 * Creates the charts. The page calls `update` with the live series every few seconds.
 * @param {AbortSignal} signal
 * @param {() => Scope} scope The object whose traffic is shown. Empty for the total.
 * @param {keyof typeof ranges} kind
 * @returns {{ node: HTMLElement, update: (series: object) => void }}
 */
export function trafficCharts(signal, scope, kind = "other") {
  /** @type {object | undefined} */
  let live;
  let loading = { key: "", time: 0 };
  const range = ranges[kind];
  const plots = traffic((/** @type {object} */ filter) => {
    location.hash = page(["requests"], { ...scope(), ...filter, node: selectedNode() });
  }, !range.hasLive);
  const note = h("span", { class: "muted" });
  const requests = h("a", { href: page(["requests"]) }, "View requests");

  async function draw() {
    requests.href = page(["requests"], { ...scope(), node: selectedNode() });
    const { hours } = range;
    const parameters = { ...scope(), hours };
    const key = JSON.stringify(parameters);
    if (hours && key === loading.key && Date.now() - loading.time < HISTORY_REFRESH_MS) return;
    const own = (loading = { key, time: Date.now() });
    try {
      const series = hours ? await get(["traffic", "history"], parameters, signal) : live;
      if (own !== loading || !series) return;
      plots.update(series);
      const hasGaps = hours && series.requests.includes(null);
      write(note, hasGaps ? "Gaps: history is kept for the busiest routers and services." : "");
    } catch (error) {
      if (own === loading) write(note, `Failed to load: ${/** @type {Error} */ (error).message}`);
    }
  }

  return {
    node: h(
      "div",
      {},
      h("div", { class: "chart-tools" }, picker(range, draw), note, requests),
      plots.node,
    ),
    update(series) {
      live = series;
      draw();
    },
  };
}

/**
 * @param {{ hours: number, hasLive: boolean }} range
 * @param {() => void} changed
 */
function picker(range, changed) {
  const options = Object.entries(RANGES)
    .slice(range.hasLive ? 0 : 1)
    .map(([value, title]) => {
      const change = () => {
        range.hours = Number(value);
        changed();
      };
      const checked = Number(value) === range.hours;
      const input = h("input", { type: "radio", name: "range", value, checked, change });
      return h("label", {}, input, h("span", {}, title));
    });
  const legend = h("legend", { class: "unseen" }, "Time range");
  return h("fieldset", { class: "choice" }, legend, options);
}
