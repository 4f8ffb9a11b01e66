// @ts-check
// The destinations of alerts, the state of their deliveries, and the latest messages.

import { act } from "../../../actions.js";
import { get, keep } from "../../../api.js";
import { h, put, renew } from "../../../dom.js";
import { moment, several } from "../../../format.js";
import { mark, nothing, page, section } from "../../../parts.js";
import { change } from "../../changes.js";
import { entryList } from "./entry-list.js";

/**
 * @typedef {{name: string, source: string, type: string, pending: number, error?: string,
 *   nextTry?: string, lastDelivery?: string}} Destination
 */

const MESSAGES_MAX = 10;

/** @param {import("./page.js").Context} context */
export function show({ main, signal }) {
  /** @type {Map<string, HTMLElement>} The status of each destination, which updates in place. */
  const cells = new Map();
  const status = (/** @type {Destination} */ destination) => {
    const key = `${destination.source}/${destination.name}`;
    const cell = cells.get(key) ?? h("div");
    cells.set(key, cell);
    renew(cell, destination, () => deliveryStatus(destination));
    return cell;
  };
  const list = {
    id: "notifications",
    title: "Notifications",
    note: "Outages, certificate problems and rejected configurations.",
    noun: "destination",
    canTest: true,
    status: (/** @type {import("./entry-form.js").Entry} */ entry) =>
      status({ ...entry.status, name: entry.name, source: "settings" }),
  };
  const [staticRows, recent] = [h("ul", { class: "entries" }), h("div")];
  const configured = section("In the static configuration", {}, staticRows);
  configured.hidden = true;
  const more = h("a", { href: page(["changes"]) }, "All events");
  const history = section("Recent alerts", { more }, recent);
  main.append(entryList(list, signal), configured, history);
  keep(signal, 5, "alert", async () => {
    /** @type {{destinations: Destination[], messages: {time: string}[]}} */
    const { destinations, messages } = await get(["notifications"], {}, signal);
    destinations.forEach(status);
    const fixed = destinations.filter(({ source }) => source === "static");
    configured.hidden = !fixed.length;
    const labels = fixed.map(({ name, type }) => [name, type]);
    renew(staticRows, labels, () => fixed.map((one) => staticRow(one, status(one), signal)));
    const latest = messages.slice(0, MESSAGES_MAX);
    renew(recent, latest, () => {
      const rows = latest.map((data) => change({ time: data.time, event: "alert", data }));
      return rows.length ? h("ul", { class: "changes" }, rows) : nothing("No alerts yet.");
    });
  });
}

/** @param {Destination} destination */
function deliveryStatus({ type, pending, error, nextTry, lastDelivery }) {
  if (error) {
    const retry = nextTry ? `Next attempt: ${moment(new Date(nextTry))}.` : "";
    return [
      mark("error", "Delivery failed"),
      h("p", {}, error),
      pending ? h("small", {}, `${several(pending, "message")} waiting. ${retry}`) : null,
    ];
  }
  if (type === "heartbeat") return lastDelivery ? mark("good", "Heartbeats arrive") : mark("idle", "Sending…");
  if (pending) return mark("idle", "Sending…");
  if (!lastDelivery) return mark("idle", "No alert sent yet");
  return mark("good", `Last delivery: ${moment(new Date(lastDelivery))}`);
}

/**
 * @param {Destination} destination
 * @param {HTMLElement} status
 * @param {AbortSignal} signal
 */
function staticRow({ name, type }, status, signal) {
  const result = h("p", { role: "status" });
  const click = () => {
    put(result, mark("idle", "Sending a test…"));
    act(["notifications", name, "test"], {}, signal).then(
      () => put(result, mark("good", "Test sent.")),
      (/** @type {Error} */ problem) => put(result, `Test failed: ${problem.message}`),
    );
  };
  const button = { type: "button", class: "button", "aria-label": `Send test: ${name}`, click };
  return h(
    "li",
    {},
    h("div", {}, h("h3", {}, name), h("small", {}, type)),
    h("div", {}, status, result),
    h("div", { class: "buttons" }, h("button", button, "Send test")),
  );
}
