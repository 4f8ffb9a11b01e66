// @ts-check
// Drains an upstream machine in all services, and shows when a reboot is safe.

import { button, serverButton } from "./actions.js";
import { get, keep } from "./api.js";
import { collection, h, renew } from "./dom.js";
import { moment } from "./format.js";
import { link, mark, remainingClients, section } from "./parts.js";

/**
 * @typedef {{requests: number, connections: number, stickyClients: number}} Usage
 * @typedef {{protocol: string, service: string, server: string, remaining: Usage,
 *   awaitsHealth: boolean, checkFailure?: string}} Member
 * @typedef {object} Machine
 * @property {string} name
 * @property {keyof typeof STATES} state
 * @property {string} [deadline]
 * @property {Usage} remaining
 * @property {Record<string, string>} missingNodes
 * @property {string[]} lastServerOf
 * @property {string[]} neededBy
 * @property {Member[]} servers
 */

const STATES = {
  draining: ["warning", "Draining"],
  drained: ["good", "Drained"],
  resuming: ["idle", "Resuming"],
};
const NAMES_MAX = 5;
const DEADLINES = [
  ["", "None: wait for all clients"],
  ["30s", "30 seconds"],
  ["5m", "5 minutes"],
  ["1h", "1 hour"],
  ["0s", "Now"],
];
/** Explains the two buttons of a server. */
export const DRAIN_NOTE =
  "Drain takes a server out of one service. Drain machine takes its host out of all, and shows when a reboot is safe.";
const HOST = /^(?:[\w+]+:\/\/)?(?:[^/]*@)?(\[[^\]]+\]|[\w.-]+)(?::\d+)?(?:[/?]|$)/;

/**
 * Returns the buttons of an HTTP, TCP or UDP server.
 * @param {string} service
 * @param {{url?: string, address?: string, state?: string, drainedMachine?: string}} server
 */
export function serverActions(service, { url, address, state = "ready", drainedMachine }) {
  const host = HOST.exec(url ?? address ?? "")?.[1];
  const hasOwnButton = url && (!drainedMachine || state !== "ready");
  return h(
    "div",
    { class: "server-actions" },
    hasOwnButton ? serverButton(service, { url, state }) : null,
    host && !drainedMachine ? drainButton(host, true) : null,
  );
}

/**
 * Returns the list of drained machines, which is hidden while it is empty.
 * @param {AbortSignal} signal
 * @param {(machine: Machine) => boolean} [isShown]
 */
export function machinePanel(signal, isShown = () => true) {
  const list = h("ul", { class: "machines" });
  const panel = section("Machines out of service", { note: "All services, all nodes" }, list);
  panel.hidden = true;
  const fill = collection(list, (/** @type {Machine} */ { name }) => name, machineRow);
  keep(signal, 2, "health", async () => {
    let machines = [];
    try {
      machines = (await get(["machines"], {}, signal)).filter(isShown);
    } finally {
      // An outdated "Safe to reboot" must not stay on the page.
      panel.hidden = !machines.length;
      fill(machines);
    }
  });
  return panel;
}

/** @param {Machine} machine */
function machineRow({ name }) {
  const status = h("span", { role: "status" });
  const actions = h("div", { class: "server-actions" });
  const details = h("div");
  const title = h("div", { class: "alert-title" }, h("code", {}, name), status, actions);
  return {
    node: h("li", {}, title, details),
    /** @param {Machine} machine */
    update(machine) {
      const { state } = machine;
      const [tone, label] = STATES[state];
      renew(status, state, () => mark(tone, label));
      renew(actions, state, () => [
        state === "draining" ? drainButton(name, false) : null,
        resumeButton(name, state !== "resuming"),
      ]);
      renew(details, machine, () => describe(machine));
    },
  };
}

/** @param {Machine} machine */
function describe({ state, deadline, remaining, missingNodes, lastServerOf, neededBy, servers }) {
  const summary = {
    draining: `Do not reboot yet. Waiting for ${remainingClients(remaining) || "all nodes to confirm"}.`,
    drained: "Safe to reboot. It gets no traffic until you resume it.",
    resuming: "It returns to service when its servers are healthy.",
  }[state];
  const closing = deadline && state === "draining" && moment(new Date(deadline));
  const problems = Object.entries(missingNodes).map(([node, why]) => `Node ${node} ${why}.`);
  if (lastServerOf.length) problems.push(`No other server for ${abridge(lastServerOf)}.`);
  if (neededBy.length) problems.push(`Still needed by the middlewares ${abridge(neededBy)}.`);
  return [
    h("p", {}, summary, closing ? ` Connections close at ${closing}.` : null),
    ...problems.map((text) => h("p", { class: "bad" }, text)),
    ...servers.map(({ protocol, service, server, remaining, awaitsHealth, checkFailure }) =>
      h(
        "div",
        { class: "below" },
        h("code", {}, server),
        " in ",
        link("services", service, protocol),
        ` (${protocol.toUpperCase()}): `,
        awaitsHealth ? "not healthy yet" : remainingClients(remaining) || "no clients reported",
        checkFailure ? ` (${checkFailure})` : null,
      ),
    ),
  ];
}

/** @param {string[]} names */
const abridge = (names) =>
  names.slice(0, NAMES_MAX).join(", ") + (names.length > NAMES_MAX ? " and others" : "");

/**
 * @param {string} name
 * @param {boolean} isNew Whether the machine is in service.
 */
function drainButton(name, isNew) {
  const choices = () =>
    DEADLINES.slice(isNew ? 0 : 1).map(([value, text]) => h("option", { value }, text));
  const force = () => h("input", { type: "checkbox", name: "force" });
  return button({
    label: isNew ? "Drain machine" : "Set deadline",
    subject: isNew ? name : `for ${name}`,
    warning:
      "The machine gets no new clients, in any service, until you resume it. With a deadline, " +
      "sticky clients move now, and the connections that remain at the deadline are closed.",
    fields: () => [
      h(
        "label",
        { class: "field" },
        h("span", {}, "Deadline"),
        h("select", { name: "deadline" }, choices()),
      ),
      isNew ? h("label", {}, force(), " Force, even for the last server of a service") : null,
    ],
    path: ["machines", name],
    body: (/** @type {HTMLFormElement} */ form) => {
      const values = new FormData(form);
      const deadline = values.get("deadline") || undefined;
      return { state: "drain", deadline, force: values.has("force") };
    },
    success: () => `${name} is draining.`,
  });
}

/**
 * @param {string} name
 * @param {boolean} whenHealthy
 */
const resumeButton = (name, whenHealthy) =>
  button({
    label: whenHealthy ? "Resume machine" : "Resume now",
    subject: name,
    warning: whenHealthy ? null : "The machine may get traffic before it is healthy.",
    path: ["machines", name],
    body: { state: "ready", whenHealthy },
    success: () => `${name} ${whenHealthy ? "resumes when it is healthy" : "is back in service"}.`,
  });
