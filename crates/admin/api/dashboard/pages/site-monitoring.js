// @ts-check
// A site's check settings, its mute and its outages.

import { button } from "../actions.js";
import { get, keep } from "../api.js";
import { h, renew } from "../dom.js";
import { duration, moment } from "../format.js";
import { mark, nothing, prose, section } from "../parts.js";

/**
 * @typedef {import("./sites.js").Site} Site
 * @typedef {{ path?: string, status?: number, useHealthCheck?: boolean }} CheckSettings
 * @typedef {{ time: string, kind: string, name: string, change: string, source: string, headline?: string }} SiteChange
 * @typedef {{ start: string, end?: string, durationSeconds: number, route?: string, cause: string }} Outage
 */

const MUTE_DURATIONS = { "1h": "1 hour", "8h": "8 hours", "24h": "1 day", "168h": "7 days", "720h": "30 days" };
const REFRESH_SECONDS = 10;
const GONE_TEXT = "If you have retired it, dismiss its alert. Otherwise that expires after 24 hours.";

/**
 * The rows of the Monitoring box.
 * @param {Site} site
 */
export const monitoringRows = (site) => [
  h("li", {}, h("b", {}, "Check"), h("span", {}, describeCheck(site)), checkButton(site)),
  h("li", {}, h("b", {}, "Alerts"), h("span", {}, mutedText(site) ?? describeAlerts(site)), muteButton(site)),
  site.isGone ? h("li", {}, h("b", {}, "Gone"), h("span", {}, GONE_TEXT), dismissButton(site)) : null,
  drainText(site) ? h("li", {}, h("b", {}, "Machines"), h("span", {}, drainText(site))) : null,
  site.lastChange ? h("li", {}, h("b", {}, "Last change"), describeChange(site.lastChange)) : null,
];

/** @param {Site} site */
const describeAlerts = ({ hasDestination }) =>
  hasDestination ? "On" : "Not sent. Add a destination in Settings → Notifications, or in alerts.destinations.";

/** @param {SiteChange} lastChange */
const describeChange = ({ time, kind, name, change, source, headline }) =>
  h(
    "span",
    {},
    h("time", { datetime: time }, moment(new Date(time))),
    headline ? `: ${headline}` : [`: ${kind} `, h("code", {}, name), ` was ${change}`],
    ` (${source})`,
  );

/** @param {Site} site */
export const mutedText = ({ mutedUntil }) =>
  mutedUntil ? `Muted until ${moment(new Date(mutedUntil))}` : null;

/** @param {Site} site */
export const drainText = ({ drainedMachines }) =>
  drainedMachines.length ? `Drained: ${drainedMachines.join(", ")}` : null;

/** @param {Site} site */
const dismissButton = ({ hostname }) =>
  button({
    label: "Dismiss",
    subject: hostname,
    warning: null,
    path: ["sites", hostname, "dismiss"],
    body: {},
    success: () => `Dismissed ${hostname}.`,
  });

/**
 * @param {string} hostname
 * @param {AbortSignal} signal
 */
export function siteOutages(hostname, signal) {
  const place = h("div", { class: "outages" });
  keep(signal, REFRESH_SECONDS, "alert", async () => {
    /** @type {Outage[]} */
    const outages = await get(["sites", hostname, "outages"], {}, signal).catch((problem) => {
      if (problem.status === 404) return [];
      throw problem;
    });
    renew(place, outages, () => (outages.length ? outageTable(outages) : nothing("No outages recorded.")));
  });
  return section("Outages", {}, place);
}

/** @param {Outage[]} outages */
function outageTable(outages) {
  const titles = ["Start", "Length", "Cause"].map((title) => h("th", { scope: "col" }, title));
  const rows = outages.map(({ start, end, durationSeconds, route, cause }) => {
    const length = duration(durationSeconds * 1000);
    return h(
      "tr",
      {},
      h("th", { scope: "row" }, h("time", { datetime: start }, moment(new Date(start)))),
      h("td", {}, end ? length : mark("error", `${length} so far`)),
      h("td", {}, route ? ["Route ", h("code", {}, route), ": "] : null, prose(cause)),
    );
  });
  return h("table", {}, h("thead", {}, h("tr", {}, titles)), h("tbody", {}, rows));
}

/** @param {Site} site */
function describeCheck({ check, isMonitored }) {
  if (check?.useHealthCheck) return "The service's health check";
  if (!isMonitored) return "No periodic check. Only visitors and providers show an outage.";
  if (!check) return "Automatic: one request for each router";
  const subject = check.path ? h("code", {}, `GET ${check.path}`) : "The home page";
  return [subject, ` must return ${check.status ?? "a status below 400"}`];
}

/**
 * @param {string} label
 * @param {HTMLElement} input
 */
const field = (label, input) => h("label", { class: "field" }, h("span", {}, label), input);

/** @param {Site} site */
const checkButton = ({ hostname, check }) =>
  button({
    label: "Change",
    subject: `the check of ${hostname}`,
    warning: "A request bypasses the site's login, so choose a path without side effects.",
    fields: () => checkFields(check ?? {}),
    path: ["sites", hostname, "check-settings"],
    body: (/** @type {HTMLFormElement} */ form) => {
      const { mode, path, status } = Object.fromEntries(new FormData(form));
      if (mode !== "request") return { useHealthCheck: mode === "health" };
      return { path: String(path).trim() || "/", status: status ? Number(status) : undefined };
    },
    success: () => `Changed the check of ${hostname}.`,
  });

/** @param {CheckSettings} check */
function checkFields({ path, status, useHealthCheck }) {
  const modes = { automatic: "Automatic", request: "A path and status", health: "The service's health check" };
  const limits = { min: 200, max: 599, placeholder: "Any below 400" };
  const inputs = [
    h("input", { type: "text", name: "path", value: path ?? "", placeholder: "/", autocapitalize: "off" }),
    h("input", { type: "number", name: "status", value: status ?? "", ...limits }),
  ];
  const labels = [field("Path", inputs[0]), field("Expected status", inputs[1])];
  const update = () => {
    for (const input of inputs) input.disabled = mode.value !== "request";
    for (const label of labels) label.hidden = mode.value !== "request";
  };
  const mode = h("select", { name: "mode", change: update }, options(modes));
  if (useHealthCheck) mode.value = "health";
  else if (path || status) mode.value = "request";
  update();
  return [field("Check", mode), labels];
}

/** @param {Record<string, string>} labels By value. */
const options = (labels) => Object.entries(labels).map(([value, label]) => h("option", { value }, label));

/** @param {Site} site */
function muteButton({ hostname, mutedUntil }) {
  const target = { subject: hostname, path: ["sites", hostname, "mute"] };
  if (mutedUntil) {
    const success = () => `Unmuted ${hostname}.`;
    return button({ ...target, label: "Unmute", warning: null, body: { duration: "0s" }, success });
  }
  return button({
    ...target,
    label: "Mute",
    warning: "Its outages are still listed, but send no notification until the mute ends.",
    fields: () => field("Duration", h("select", { name: "duration" }, options(MUTE_DURATIONS))),
    body: (/** @type {HTMLFormElement} */ form) => ({ duration: new FormData(form).get("duration") }),
    success: () => `Muted ${hostname}.`,
  });
}
