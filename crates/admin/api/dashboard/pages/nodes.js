// @ts-check
// The nodes of a cluster, each with its revision, findings and traffic.

import { nodeButton } from "../actions.js";
import { get, keep } from "../api.js";
import { collection, h, put, renew } from "../dom.js";
import { duration, moment, rate, several, share } from "../format.js";
import { MISSING_REASONS } from "../node-bar.js";
import { heading, mark, nothing, page, prose, section } from "../parts.js";

/**
 * @typedef {{
 *   name: string, status: string, role: string, address: string, version: string,
 *   isLocal?: boolean, isLastReady?: boolean, missing?: string, revision?: string, revisionStatus?: string,
 *   rejections?: string[], differingFiles?: string[], heldBack?: string[],
 *   configurationAge?: number,
 *   configurationDrift?: { from: string, count: number, objects: string[] },
 *   findings?: { errors: number, warnings: number },
 *   traffic?: { requestsPerSecond: number, errorsPerSecond: number },
 * }} ClusterNode A row of `/api/nodes?details=true`.
 */

/** @type {Record<string, [string, string]>} */
const STATUS = {
  ready: ["good", "Ready"],
  draining: ["idle", "Shutting down"],
  drained: ["idle", "Drained"],
  down: ["error", "Down"],
};
/** The age from which a configuration is shown as old. */
const OLD_SECONDS = 5;

/** @type {{ title: string, kind?: string, cell: (node: ClusterNode) => unknown }[]} */
const COLUMNS = [
  { title: "Node", cell: nameCell },
  { title: "Status", cell: statusCell },
  { title: "Revision", cell: revisionCell },
  { title: "Findings", cell: findingsCell },
  { title: "Traffic", kind: "number", cell: trafficCell },
  { title: "Actions", kind: "number", cell: nodeButton },
];

/** @param {{ main: HTMLElement, signal: AbortSignal }} context */
export function show({ main, signal }) {
  const [body, uptime] = [h("tbody"), h("p", { class: "muted" })];
  const titles = COLUMNS.map(({ title, kind }) => h("th", { scope: "col", class: kind }, title));
  const table = h("table", { class: "nodes" }, h("thead", {}, h("tr", {}, titles)), body);
  const [place, details] = [h("section", {}, nothing("…")), h("div", { class: "node-details" })];
  const fill = collection(body, (/** @type {ClusterNode} */ node) => node.name, row);
  const note = "Cluster nodes that share certificates and limits.";
  main.append(heading("Nodes", { note }), place, details);
  keep(signal, 2, "health", async () => {
    /** @type {[ClusterNode[], { startDate: string }]} */
    const [nodes, { startDate }] = await Promise.all([
      get(["nodes"], { details: true }, signal),
      get(["version"], {}, signal),
    ]);
    fill(nodes);
    renew(uptime, [startDate, nodes.length], () => [
      `This node has been running since ${moment(new Date(startDate))}.`,
      nodes.length > 1 ? null : prose(" It runs alone; set `cluster` to add nodes."),
    ]);
    const problems = nodes.flatMap(problemsOf);
    renew(details, problems, () => problems.map(problemSection));
    if (!table.isConnected) put(place, table, uptime);
  });
}

/** Replaces only the cells that change, so that the others keep their focus. */
function row() {
  const cells = COLUMNS.map(({ kind }, index) =>
    index ? h("td", { class: kind }) : h("th", { scope: "row" }),
  );
  /** @param {ClusterNode} node */
  const update = (node) =>
    COLUMNS.forEach(({ cell }, index) => {
      const content = h("div", {}, cell(node));
      renew(cells[index], content.textContent, () => [...content.childNodes]);
    });
  return { node: h("tr", {}, cells), update };
}

/** @param {unknown} text */
const below = (text, tone = "") => (text ? h("div", { class: `below ${tone}` }, text) : null);

/** @param {ClusterNode} node */
function nameCell({ name, role, address, version, isLocal }) {
  const facts = [role, isLocal && "this node", address, version];
  return [h("b", {}, name), below(facts.filter(Boolean).join(" · "))];
}

/** @param {ClusterNode} node */
function statusCell({ status, missing, isLastReady }) {
  const [tone, label] = STATUS[status] ?? ["idle", status];
  return [
    mark(tone, label),
    below(isLastReady && "The last ready node"),
    below(missing && `No data: ${MISSING_REASONS[missing]}`),
  ];
}

/** @param {ClusterNode} node */
function revisionCell({ revision, revisionStatus, configurationAge = 0, configurationDrift }) {
  const isOld = configurationAge >= OLD_SECONDS;
  return [
    revision ? h("code", { title: revision }, revision.slice(0, 12)) : null,
    below(revisionStatus, revisionStatus === "rejected" ? "bad" : ""),
    below(isOld && `configuration ${duration(configurationAge * 1000)} old`),
    below(configurationDrift && "configuration differs", "bad"),
  ];
}

/** @param {ClusterNode} node */
function findingsCell({ name, findings }) {
  if (!findings) return null;
  const { errors, warnings } = findings;
  if (!errors && !warnings) return h("span", { class: "muted" }, "No findings");
  const counts = [errors && several(errors, "error"), warnings && several(warnings, "warning")];
  const text = mark(errors ? "error" : "warning", counts.filter(Boolean).join(", "));
  return h("a", { href: page(["diagnostics"], { node: name }) }, text);
}

/** @param {ClusterNode} node */
function trafficCell({ name, traffic }) {
  if (!traffic) return null;
  const { requestsPerSecond: requests, errorsPerSecond: errors } = traffic;
  return [
    h("a", { href: page(["requests"], { node: name }) }, `${rate(requests)} req/s`),
    below(errors > 0 && `${share(errors, requests)} errors`, "bad"),
  ];
}

/** @typedef {{ title: string, note?: string, items?: string[] }} Problem */

/** @param {ClusterNode} node */
function problemsOf({ name, rejections, differingFiles, heldBack, configurationDrift }) {
  /** @type {Problem[]} */
  const all = [
    { title: `Rejected by ${name}`, items: rejections },
    { title: `Own files of ${name}`, note: "They hide the control node's.", items: differingFiles },
    { title: `Differences between ${name} and the revision`, items: heldBack },
  ];
  if (configurationDrift) {
    const { from, count, objects } = configurationDrift;
    all.push({
      title: `Differences between ${from} and ${name}`,
      note: "A failover between them changes how requests are handled.",
      items: count > objects.length ? [...objects, `and ${count - objects.length} more`] : objects,
    });
  }
  return all.filter(({ items }) => items?.length);
}

/** @param {Problem} problem */
function problemSection({ title, note, items = [] }) {
  const rows = items.map((item) => h("li", {}, h("code", {}, item)));
  return section(title, { note }, h("ul", {}, rows));
}
