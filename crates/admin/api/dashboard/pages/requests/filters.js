// @ts-check
// The search fields of the Requests page, and chips for the filters that links set.

import { h, put } from "../../dom.js";
import { moment } from "../../format.js";
import { page } from "../../parts.js";

const FIELDS = [
  ["site", "Site", "example.org"],
  ["status", "Status", "404, 5xx, errors"],
  ["path", "Path contains", "/login"],
  ["client", "Client", "IP address or CIDR"],
  ["server", "Server", "10.0.0.5:8080"],
  ["minDuration", "Slower than", "500ms, 2s"],
  ["id", "Request ID", ""],
];
const CHIPS = {
  node: "Node",
  exactPath: "Path",
  entryPoint: "Entry point",
  router: "Router",
  service: "Service",
  reason: "Reason",
  waf: "WAF finding",
  from: "From",
  to: "To",
};
const STATUSES = ["errors", "5xx", "4xx", "3xx", "2xx"];
const TYPING_PAUSE_MS = 300;

/**
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 * @param {() => void} changed
 */
export function filterForm(query, signal, changed) {
  let timer = 0;
  const input = () => {
    clearTimeout(timer);
    timer = setTimeout(changed, TYPING_PAUSE_MS);
    drawChips();
  };
  signal.addEventListener("abort", () => clearTimeout(timer));
  const common = { type: "search", spellcheck: "false", autocapitalize: "off", input };
  /** @type {HTMLInputElement[]} */
  const inputs = FIELDS.map(([name, , placeholder]) => {
    const list = name === "status" && "statuses";
    return h("input", { ...common, name, placeholder, list, value: query.get(name) });
  });
  const labels = inputs.map((one, index) =>
    h("label", { class: "field" }, h("span", {}, FIELDS[index][1]), one),
  );
  const options = STATUSES.map((value) => h("option", { value }));
  const statuses = h("datalist", { id: "statuses" }, options);
  const isSlowestFirst = query.get("sortBy") === "duration";
  const order = h(
    "select",
    { name: "sortBy", input },
    h("option", { value: "" }, "Newest first"),
    h("option", { value: "duration", selected: isSlowestFirst }, "Slowest first"),
    h("option", { value: "server", selected: query.get("sortBy") === "server" }, "By server"),
  );
  labels.push(h("label", { class: "field" }, h("span", {}, "Order"), order));
  const chips = h("div", { class: "filter-chips" });

  /** @returns {import("./types.js").Filter} */
  function value() {
    const typed = [...inputs, order].map((one) => [one.name, one.value.trim()]);
    const linked = Object.keys(CHIPS).map((name) => [name, query.get(name)]);
    const filter = Object.fromEntries([...typed, ...linked].filter(([, text]) => text));
    // The API would read a bare number as seconds, but the page shows milliseconds.
    if (/^\d+(\.\d+)?$/.test(filter.minDuration ?? "")) filter.minDuration += "ms";
    return filter;
  }

  function drawChips() {
    const filter = value();
    const set = Object.entries(CHIPS).filter(([name]) => filter[name]);
    const clear = h("a", { href: page(["requests"]) }, "Clear filters");
    put(chips, ...set.map(([name, title]) => chip(filter, name, title)), clear);
    chips.hidden = !Object.keys(filter).length;
  }

  drawChips();
  return {
    node: h("div", { class: "request-filters", role: "search" }, labels, statuses, chips),
    value,
    /**
     * Hides the fields that the reader may not use.
     * @param {Record<string, boolean>} allowed
     */
    permit(allowed) {
      inputs.forEach((one, index) => (labels[index].hidden = allowed[one.name] === false));
    },
  };
}

/**
 * @param {import("./types.js").Filter} filter
 * @param {string} name
 * @param {string} title
 */
function chip(filter, name, title) {
  const time = ["from", "to"].includes(name) && Date.parse(filter[name]);
  const text = `${title}: ${time ? moment(new Date(time)) : filter[name]}`;
  const href = page(["requests"], { ...filter, [name]: null });
  return h("a", { class: "filter-chip", href, "aria-label": `Remove filter ${text}` }, text);
}
