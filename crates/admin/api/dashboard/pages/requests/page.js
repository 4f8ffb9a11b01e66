// @ts-check
// The Requests page: a live tail and search of recent requests.

import { get, keep, Problem } from "../../api.js";
import { h, put, renew, write } from "../../dom.js";
import { count, moment, several } from "../../format.js";
import { heading, noneKnown, nothing, page } from "../../parts.js";
import { follow } from "../../series.js";
import { trafficCharts } from "../../traffic-charts.js";
import { openDetails } from "./details.js";
import { downloadCsv } from "./export.js";
import { filterForm } from "./filters.js";
import { inFlightTable } from "./in-flight.js";
import { requestTable } from "./table.js";
import { topLists } from "./top-lists.js";

/** @typedef {import("./types.js").Filter} Filter */
/** @typedef {import("./types.js").SearchResult} SearchResult */

const ROWS = 50;
const ROWS_MAX = 1000;
const HOLD_MS = 2500;

/** @param {{ main: HTMLElement, query: URLSearchParams, signal: AbortSignal }} context */
export function show({ main, query, signal }) {
  let limit = ROWS;
  let isPaused = false;
  let searching = new AbortController();
  const form = filterForm(query, signal, search);
  const results = resultView(main, signal, () => {
    limit = Math.min(ROWS_MAX, limit * 4);
    pause(true);
    search();
  });
  const toggle = h("button", { type: "button", class: "button", click: () => pause(!isPaused) });
  const state = h("span", { class: "tail-state" });
  const click = () =>
    get(["requests"], { ...form.value(), limit: ROWS_MAX }).then(
      ({ requests }) => downloadCsv(requests),
      results.fail,
    );
  const download = h("button", { type: "button", class: "button", click }, "Export CSV");
  const head = heading("Requests", { marks: [state, toggle, download] });
  put(main, head, chartsOf(form.value(), signal), form.node, results.node);
  pause(false);
  search();

  /** @param {boolean} pauses */
  function pause(pauses) {
    isPaused = pauses;
    if (!pauses) limit = ROWS;
    write(toggle, pauses ? "Resume" : "Pause");
    write(state, pauses ? "Paused" : "Live");
    state.classList.toggle("live", !pauses);
  }

  /** Shows the requests of the current filter, and follows them. */
  function search() {
    searching.abort();
    searching = new AbortController();
    const own = AbortSignal.any([signal, searching.signal]);
    const filter = form.value();
    history.replaceState(null, "", page(["requests"], filter));
    let isShown = false;
    const isHeld = () => isShown && (isPaused || results.isInUse());
    keep(own, 1, null, async () => {
      if (isHeld()) return;
      try {
        /** @type {SearchResult} */
        const found = await get(["requests"], { ...filter, limit }, own);
        if (isHeld() || own.aborted) return;
        form.permit({ path: Boolean(found.topPaths), client: Boolean(found.topClients) });
        results.update(found, filter);
        isShown = true;
      } catch (error) {
        if (!(error instanceof Problem) || !error.status || error.status >= 500) throw error;
        results.fail(error);
        searching.abort();
      }
    });
  }
}

/**
 * @param {HTMLElement} main
 * @param {AbortSignal} signal
 * @param {() => void} showMore
 */
function resultView(main, signal, showMore) {
  /** @type {SearchResult["reasons"]} */
  let reasons = {};
  let lastUse = 0;
  const table = requestTable((request) => openDetails(main, request, reasons, signal));
  const [summary, message] = [h("p", { class: "muted" }), h("div")];
  const more = h("button", { type: "button", class: "button", click: showMore }, "Show more");
  const inFlight = inFlightTable();
  const top = h("div", { class: "top-lists" });
  const list = h("section", { "aria-label": "Recent requests" }, summary, table.node, more);
  const columns = h("div", { class: "request-columns", hidden: true }, list, top);
  for (const event of ["pointermove", "pointerdown", "keyup"])
    columns.addEventListener(event, () => (lastUse = Date.now()));
  return {
    node: h("div", {}, inFlight.node, message, columns),
    /** Rows must not move away from under the pointer or the keyboard focus. */
    isInUse: () => Date.now() - lastUse < HOLD_MS || Boolean(main.querySelector("dialog[open]")),
    /**
     * @param {SearchResult} found
     * @param {Filter} filter
     */
    update(found, filter) {
      const { requests, matched, dropped, topPaths, topClients, topErrors } = found;
      reasons = found.reasons;
      columns.hidden = !matched;
      more.hidden = requests.length >= Math.min(matched, ROWS_MAX);
      const first = { duration: "Slowest", server: "First" }[filter.sortBy] ?? "Latest";
      const part = requests.length < matched ? `${first} ${count(requests.length)} of ` : "";
      const lost = dropped ? ` ${count(dropped)} were not recorded because of overload.` : "";
      write(summary, `${part}${several(matched, "request")} in memory.${lost}`);
      const shown = [!matched, filter, found.missingNodes];
      renew(message, shown, () => (matched ? null : emptyState(found, filter)));
      renew(top, [topPaths, topClients, topErrors, filter], () => topLists(found, filter));
      table.update(found);
      inFlight.update(found.inFlight ?? [], found.isInFlightKnown);
    },
    /** @param {Problem} problem */
    fail({ status, message: text }) {
      columns.hidden = true;
      inFlight.node.hidden = true;
      const title = status === 404 ? "Request recording is off." : "Cannot run this search.";
      renew(message, text, () => h("div", { role: "alert" }, nothing(title, text)));
    },
  };
}

/**
 * @param {SearchResult} found
 * @param {Filter} filter
 */
function emptyState({ started, missingNodes }, filter) {
  if (missingNodes?.length) return noneKnown("matching requests");
  const since = `Requests have been recorded since ${moment(new Date(started))}.`;
  if (!Object.keys(filter).length) return nothing("No requests yet.", since);
  const ids = filter.id ? " Requests have an ID with the entry point option requestId." : "";
  return nothing("No matching requests.", `${since} New requests evict old ones.${ids}`);
}

/**
 * Returns the charts of the filter's router, service or entry point, or else of all traffic.
 * @param {Filter} filter
 * @param {AbortSignal} signal
 */
function chartsOf(filter, signal) {
  const kind = ["router", "service", "entryPoint"].find((one) => filter[one]);
  const charts = trafficCharts(signal, () => (kind ? { [kind]: filter[kind] } : {}));
  const path = kind ? ["traffic", `${kind.toLowerCase()}s`, filter[kind]] : ["traffic"];
  const next = follow(path, signal, (data) => [data.total ?? data]);
  const update = async () => {
    if (!node.open) return;
    const data = await next();
    charts.update({ ...data, ...data.total });
  };
  const open = !Object.keys(filter).length && matchMedia("(min-width: 1181px)").matches;
  const title = h("summary", {}, `Traffic of ${kind ? filter[kind] : "all sites"}`);
  const toggle = () => update().catch(() => null);
  const content = [h("h2", { class: "unseen" }, "Traffic"), charts.node];
  const node = h("details", { class: "request-charts", open, toggle }, title, content);
  keep(signal, 2, null, update);
  return node;
}
