// What needs attention: alerts, findings and failing providers; and how to begin.

import { get, list, selectedNode } from "../api.js";
import { h, renew } from "../dom.js";
import { count, moment, several } from "../format.js";
import { finding, link, mark, nothing, onNodes, page } from "../parts.js";
import { statusDetails, statusMark } from "../status.js";

const FINDINGS_MAX = 3;
const ALERTS_MAX = 8;
const ALERTS_EXPANDED_MAX = 200;

/** Shows the worst first, or that nothing needs attention. */
export async function attend(place, query, signal) {
  const limit = query.has("alerts") ? ALERTS_EXPANDED_MAX : ALERTS_MAX;
  const [overview, allErrors, warnings, alerts, unchecked] = await Promise.all([
    get(["overview"], {}, signal),
    list(["diagnostics"], { per_page: 50, status: "error" }, signal),
    list(["diagnostics"], { per_page: 1, status: "warning" }, signal),
    list(["alerts"], { per_page: limit }, signal),
    list(["http", "servers"], { per_page: 1, health: "unchecked" }, signal),
  ]);
  const errors = withoutAlerts(allErrors, alerts.items);
  const { http, isEmpty, providerStates = [] } = overview;
  const silent = providerStates.filter((one) => one.status !== "delivering");
  const editor = isEmpty && (await get(["version"], {}, signal)).editor;
  const hasRows = silent.length || errors.total || alerts.total || warnings.total;
  // Empty lists prove nothing about a node that has not replied.
  const overall = hasRows || isEmpty ? null : await get(["status"], {}, signal);
  // A new time alone must not replace text that the user is selecting.
  const stable = alerts.items.map((one) => ({ ...one, time: one.time?.slice(0, 16) }));
  renew(place, [overview, errors, warnings, stable, alerts.total, unchecked.total, overall], () => {
    const rest = query.has("alerts")
      ? page(["sites"], { sortBy: "status" })
      : page([], { alerts: "all", node: selectedNode() });
    const rows = [
      silent.filter(({ status }) => status !== "starting").map(provider),
      errors.items.map(finding),
      more(errors, "error", page(["diagnostics"], { status: "error", node: selectedNode() })),
      alerts.items.map(alertRow),
      more(alerts, "alert", rest),
      silent.filter(({ status }) => status === "starting").map(provider),
      warnings.total ? told(warnings) : [],
    ].flat();
    const found = rows.length ? h("ul", { class: "attention-list" }, rows) : null;
    if (isEmpty) return [found, begin(providerStates, errors.total, editor)];
    return found ?? (overall.state === "ok" ? calm(http, unchecked.total) : uncertain(overall));
  });
}

/** Failed orders and expired certificates are both findings and alerts. Only the alerts are shown. */
function withoutAlerts({ items, total }, alerts) {
  const repeats = ({ code, domains = [] }, { code: alertCode, order, sites }) =>
    code === "certificate-not-ordered"
      ? order?.domains.join() === domains.join()
      : code === alertCode && domains.some((domain) => sites.includes(domain));
  const others = items.filter((one) => !alerts.some((alert) => repeats(one, alert)));
  return { items: others.slice(0, FINDINGS_MAX), total: total - items.length + others.length };
}

function alertRow(alert) {
  const { sites, siteCount, routers = [], object, time } = alert;
  const title = h(
    "div",
    { class: "alert-title" },
    sites.map((site) => h("a", { href: page(["sites", site]) }, h("b", {}, site))),
    siteCount > sites.length ? `and ${count(siteCount - sites.length)} more` : null,
    routers.filter((name) => name !== object?.name).map((name) => link("routers", name, "http")),
    object ? link(object.kind, object.name, object.protocol) : null,
    time ? h("time", { class: "below", datetime: time }, moment(new Date(time))) : null,
  );
  return h(
    "li",
    { class: "row", "data-code": alert.code },
    statusMark(alert, true),
    h("div", {}, title, statusDetails({ ...alert, node: null }), onNodes(alert)),
  );
}

const row = (tone, ...text) =>
  h(
    "li",
    { class: "row" },
    mark(tone, tone === "error" ? "Error" : "Warning", true),
    h("span", {}, text),
  );

/** Why a provider is in trouble stands among the findings. */
function provider({ name, status, since, updated }) {
  const left = updated ? "using its last known good configuration" : "no configuration loaded";
  return status === "starting"
    ? row("warning", `Provider ${name} is still starting; ${left}`)
    : row("error", `Provider ${name} has been failing since ${moment(new Date(since))}; ${left}`);
}

/** One warning is told in its own words, several by their number. */
function told({ total, items }) {
  if (total === 1) return finding(items[0]);
  const address = page(["diagnostics"], { status: "warning", node: selectedNode() });
  return row("warning", h("a", { href: address }, several(total, "warning")), " to review");
}

/** What there is beyond the first few. */
function more({ total, items }, noun, address) {
  const left = total - items.length;
  if (!left) return [];
  return h("li", { class: "row" }, h("a", { href: address }, several(left, `more ${noun}`)));
}

const FIRST_SITE = `http:
  routers:
    site: {rule: Host(\`site.example.org\`), service: site}
  services:
    site: {loadBalancer: {servers: [{url: "http://127.0.0.1:3000"}]}}
`;

/** What stands where no route is: the next step, or that a mistake is the reason. */
function begin(providers, errors, hasEditor) {
  if (errors)
    return h("p", {}, "No valid routes are loaded. /ping reports this to load balancers.");
  if (hasEditor)
    return h(
      "div",
      { class: "begin" },
      h("p", {}, h("b", {}, "No routes configured yet.")),
      h("div", {}, h("a", { class: "button main", href: page(["editor"]) }, "Add a site")),
    );
  const folder = providers.map(({ folder }) => folder).find(Boolean);
  if (!folder)
    return nothing(
      "No routes configured yet.",
      providers.length
        ? `Waiting for routes from ${providers.map(({ name }) => name).join(", ")}.`
        : "No provider is configured. Set providers.file.directory to load routes from a directory.",
    );
  return h(
    "div",
    { class: "begin" },
    h("p", {}, h("b", {}, "No routes configured yet.")),
    h(
      "p",
      {},
      "Create a file such as ",
      h("code", {}, `${folder.replace(/\/$/, "")}/site.yml`),
      " with your domain name and upstream URL. It takes effect on save.",
    ),
    h(
      "pre",
      { class: "excerpt", tabindex: "0", "aria-label": "Example configuration" },
      FIRST_SITE,
    ),
  );
}

/** The state is not `ok`, although no list has a cause. */
function uncertain({ missingNodes }) {
  const names = missingNodes.map(({ node }) => node).join(", ");
  const text = names
    ? [`Status unknown: no data from ${names}. `, h("a", { href: page(["nodes"]) }, "View nodes")]
    : ["A ", h("a", { href: page(["sites"], { sortBy: "status" }) }, "site"), " or node has a problem."];
  return h("ul", { class: "attention-list" }, row("warning", ...text));
}

function calm({ routers, services, middlewares }, unchecked) {
  const numbers = [
    several(routers.total, "router"),
    several(services.total, "service"),
    several(middlewares.total, "middleware"),
  ];
  return h(
    "p",
    { class: "calm" },
    mark(unchecked ? "idle" : "good", "No issues detected."),
    unchecked
      ? h(
          "a",
          { href: page(["servers"], { status: "unchecked" }) },
          `${several(unchecked, "server")} not checked`,
        )
      : null,
    h("span", { class: "muted" }, numbers.join(", ")),
  );
}
