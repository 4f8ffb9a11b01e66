// What several pages show: marks, names, findings, options, and what stands where nothing is.

import { h, svg } from "./dom.js";
import { count, moment, several } from "./format.js";

const ICONS = {
  overview: "M1.5 8.5h3l2-5.5 3 10 2-4.5h3",
  explain: "M3 13.5V9a3 3 0 0 1 3-3h7M10 2.8 13.2 6 10 9.2",
  edit: "M2.5 13.5l.8-3.3 7.6-7.6 2.5 2.5-7.6 7.6zM9.5 4l2.5 2.5",
  sites: "M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2M2 8h12M8 2c-3.2 3.4-3.2 8.6 0 12M8 2c3.2 3.4 3.2 8.6 0 12",
  routers: "M1.5 8h4c3 0 3-4.5 6-4.5h3M5.5 8c3 0 3 4.5 6 4.5h3",
  services: "M8 1.8 13.5 5v6L8 14.2 2.5 11V5zM2.7 5 8 8l5.3-3M8 8v6",
  middlewares: "M1.5 5h3m4 0h6M1.5 11h6m4 0h3M6.5 3v4M9.5 9v4",
  servers: "M2 2.5h12v4.5H2zM2 9h12v4.5H2zM4.8 4.75h.1M4.8 11.25h.1",
  certificates:
    "M8 1.7 13.3 3.6v4c0 3.3-2.2 5.5-5.3 6.7-3.1-1.2-5.3-3.4-5.3-6.7v-4zM5.7 8l1.7 1.7 3-3.4",
  nodes: "M2.5 2.5h4v4h-4zM9.5 9.5h4v4h-4zM6.5 4.5h5v5M4.5 6.5v5h5",
  diagnostics: "M8 2 14.7 13.7H1.3zM8 6.3v3.5M8 11.8v.1",
  changes: "M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2M8 4.8V8l2.3 1.5",
  requests: "M2 5h11M10.5 2.5 13 5l-2.5 2.5M14 11H3M5.5 8.5 3 11l2.5 2.5",
  settings:
    "M6.8 1.7h2.4l.4 1.8 1.5.9 1.8-.6 1.2 2.1-1.4 1.2v1.8l1.4 1.2-1.2 2.1-1.8-.6-1.5.9-.4 1.8H6.8l-.4-1.8-1.5-.9-1.8.6-1.2-2.1 1.4-1.2V7.1L1.9 5.9l1.2-2.1 1.8.6 1.5-.9zM8 6.2a1.8 1.8 0 1 0 0 3.6 1.8 1.8 0 0 0 0-3.6",
  help: "M8 1.8a6.2 6.2 0 1 0 0 12.4A6.2 6.2 0 0 0 8 1.8M6.2 6.5a1.8 1.8 0 1 1 2.7 1.5C8.3 8.3 8 8.6 8 9.2M8 11.3v.1",
  search: "M7 2.2a4.8 4.8 0 1 0 0 9.6 4.8 4.8 0 0 0 0-9.6M10.5 10.5 14 14",
  menu: "M2 4.5h12M2 8h12M2 11.5h12",
  system: "M8 2.5a5.5 5.5 0 1 0 0 11zM8 2.5a5.5 5.5 0 0 1 0 11",
  light:
    "M8 5.2a2.8 2.8 0 1 0 0 5.6 2.8 2.8 0 0 0 0-5.6M8 1.5v1M8 13.5v1M1.5 8h1M13.5 8h1M3.4 3.4l.7.7M11.9 11.9l.7.7M12.6 3.4l-.7.7M4.1 11.9l-.7.7",
  dark: "M13.5 9.5A5.8 5.8 0 0 1 6.5 2.5a5.8 5.8 0 1 0 7 7",
  good: "M4.8 8.2 7 10.4 11.3 5.8",
  warning: "M8 4.6v4M8 11.2v.1",
  error: "M5.4 5.4l5.2 5.2M10.6 5.4l-5.2 5.2",
  idle: "M5 8h6",
};

/** A picture beside a text that says the same. */
export function icon(name) {
  return svg(
    "svg",
    { class: "icon", viewBox: "0 0 16 16", width: 16, height: 16, "aria-hidden": "true" },
    svg("path", { d: ICONS[name] }),
  );
}

/** A coloured sign and a word. `tone` is `good`, `warning`, `error` or `idle`. */
export function mark(tone, text, isQuiet = false) {
  const sign = svg(
    "svg",
    { class: "sign", viewBox: "0 0 16 16", width: 14, height: 14, "aria-hidden": "true" },
    tone === "warning"
      ? svg("path", { class: "plate", d: "M8 1.5 15.3 14.3H.7z" })
      : svg("circle", { class: "plate", cx: 8, cy: 8, r: 7 }),
    svg("path", { class: "glyph", d: ICONS[tone] }),
  );
  return h(
    "span",
    { class: `mark ${tone}` },
    sign,
    h("span", { class: isQuiet ? "unseen" : null }, text),
  );
}

/** The tone and label for each state of a verdict. Only a verified state is green. */
export const STATES = {
  ok: ["good", "Healthy"],
  unchecked: ["idle", "Not checked"],
  notice: ["idle", "Notice"],
  warning: ["warning", "Warning"],
  error: ["error", "Failing"],
};
const OBJECT_STATUS = {
  enabled: ["idle", "Enabled"],
  warning: ["warning", "Warning"],
  disabled: ["error", "Disabled"],
};
const SERVER_STATUS = {
  UP: ["good", "Up"],
  DOWN: ["error", "Down"],
  DRAIN: ["idle", "Draining"],
  MAINT: ["idle", "Maintenance"],
};

/** The status of a router, service or middleware: its verdict, or else its configuration status. */
export const objectMark = (item, isQuiet) => mark(...objectSign(item), isQuiet);
function objectSign({ status, health }) {
  if (health?.code === "configuration-valid") return ["good", "Valid"];
  if (health && status !== "disabled") return STATES[health.state];
  return OBJECT_STATUS[status] ?? ["idle", String(status)];
}
/** The status of a server. `UP` only means that it is in rotation, so its verdict decides. */
export const serverMark = (server, isQuiet) => mark(...serverSign(server), isQuiet);
export const serverTone = (server) => serverSign(server)[0];
function serverSign(server) {
  // Only the list of machines knows the clients of all the machine's services.
  if (server.drainedMachine) return ["idle", "Out of service"];
  if (server.remaining && ["UP", "DRAIN"].includes(server.status))
    return ["idle", server.isDrained ? "Drained" : "Draining"];
  const has = (condition) => server[condition] || server.conditions?.includes(condition);
  if (server.status === "UP" && has("unreachable")) return ["error", "Unreachable"];
  if (server.status === "UP" && has("ejected")) return ["error", "Ejected"];
  if (server.status === "UP" && avoidanceReason(server)) return ["warning", "Avoided"];
  if (server.status === "UP" && server.health) return STATES[server.health.state];
  if (isFailing(server)) return ["warning", "Failing"];
  return SERVER_STATUS[server.status] ?? ["idle", String(server.status)];
}
/** Why new clients avoid a server on any node, if they do. */
const avoidanceReason = (server) =>
  server.conditions?.find((it) => it.startsWith("avoided: "))?.slice("avoided: ".length);
/** An empty list proves nothing about a node that has not replied. */
export const noneKnown = (things) =>
  nothing(`No ${things} are known.`, "A node that has sent no data may have some.");

/** The clients that still use a server or a machine. Empty if there are none. */
export const remainingClients = ({ requests, connections, stickyClients }) =>
  [
    requests && several(requests, "request"),
    connections && several(connections, "connection"),
    stickyClients && several(stickyClients, "sticky client"),
  ]
    .filter(Boolean)
    .join(", ");
/** A server's role in its load balancer, or `null` for an ordinary one. */
export function serverRole(server) {
  const { backup, tier, standby, unverified, inFlight, maxConnections, useClientPort } = server;
  const { remaining, drainedMachine, active = inFlight } = server;
  const hasOtherClients = active > inFlight;
  const notes = [
    drainedMachine && `with machine ${drainedMachine}`,
    remaining && !drainedMachine && (remainingClients(remaining) || (server.isDrained && "no clients")),
    server.unconfirmedNodes && `not confirmed by ${server.unconfirmedNodes.join(", ")}`,
    remaining && server.configuredWeight === 0 && "weight 0 (the site form's Drain switch)",
    backup ? "backup" : tier && `priority tier ${tier}`,
    standby && "on standby",
    server.zone && `zone ${server.zone}`,
    server.spillover && "spillover",
    unverified && "unverified",
    server.check && `check: ${server.check}`,
    maxConnections && `${inFlight} of ${maxConnections} in use${hasOtherClients ? " on this node" : ""}`,
    !maxConnections && inFlight !== undefined && active && `${active} in flight`,
    useClientPort && "client's port",
  ];
  return notes.filter(Boolean).join(", ") || null;
}
/** Whether Explain reports a failure for a server that is in rotation. */
export const isFailing = ({ status, trouble }) => status === "UP" && Boolean(trouble);
/** Why a server is down and since when, or how its last request failed. */
export function troubles({ status, outage, lastFailure, health, conditions }, isLong) {
  if (status === "DOWN" && outage) return `since ${moment(new Date(outage.time))}: ${outage.why}`;
  const isProblem = ["warning", "error"].includes(health?.state);
  if (isProblem && health.node) return [`on ${health.node}: `, ...prose(health.cause)];
  if (isProblem && !health.time) return prose(health.cause);
  if (avoidanceReason({ conditions })) return avoidanceReason({ conditions });
  if (!lastFailure || (!isLong && !isProblem)) return null;
  return `last failure ${moment(new Date(lastFailure.time))}: ${lastFailure.why}`;
}

/** Renders backticks as code. Those in a rule's matchers are part of the rule, and stay. */
export const prose = (text) =>
  text
    .split(/(\w\(`[^`]*`(?:, ?`[^`]*`)*|``.+?``|(?<!\w\()`[^`]+`)/)
    .map((one, index) =>
      index % 2 && one.startsWith("`") ? h("code", {}, one.replace(/^`+ ?| ?`+$/g, "")) : one,
    );

/** The address of a page of the dashboard. */
export function page(segments, parameters = {}) {
  const query = new URLSearchParams(
    Object.entries(parameters).filter(
      ([, value]) => value !== "" && value !== null && value !== undefined,
    ),
  );
  return `#/${segments.map(encodeURIComponent).join("/")}${query.size ? `?${query}` : ""}`;
}

/** `name@provider`, the provider paler. */
export function name(text) {
  const at = text.lastIndexOf("@");
  if (at <= 0) return h("span", { class: "name" }, text);
  return h(
    "span",
    { class: "name" },
    text.slice(0, at),
    h("span", { class: "provider" }, text.slice(at)),
  );
}

/** A link to an object, such as `link("routers", "web@file")`. */
export const link = (kind, text, protocol = "http") =>
  h("a", { href: page([protocol, kind, text]) }, name(text));

/** The head of a page. */
export function heading(title, { above, marks, note } = {}) {
  document.title = `${title} · ${document.querySelector("#brand").textContent}`;
  return h(
    "header",
    { class: "heading" },
    above ? h("p", { class: "above" }, above) : null,
    h("div", { class: "title" }, h("h1", {}, title), marks),
    note ? h("p", { class: "muted" }, note) : null,
  );
}

/** A part of a page with a title. */
export function section(title, { more, note } = {}, ...children) {
  return h(
    "section",
    {},
    h(
      "div",
      { class: "section-head" },
      h("h2", {}, title),
      note ? h("span", { class: "muted" }, note) : null,
      more,
    ),
    children,
  );
}

/** What stands where nothing is. */
export const nothing = (text, hint) =>
  h("div", { class: "nothing" }, h("p", {}, text), hint ? h("p", { class: "muted" }, hint) : null);

/** What stands where something could not be shown. */
export const failure = (problem) =>
  h("div", { class: "nothing" }, mark("error", "Failed to load"), h("p", {}, problem.message));

/** Names the nodes that have a finding, an alert or a status, unless all have it. */
export function onNodes({ nodes, nodeCount = nodes?.length }) {
  if (!nodes) return null;
  const rest = nodeCount > nodes.length ? ` and ${count(nodeCount - nodes.length)} more` : "";
  return h("p", { class: "below on-nodes" }, `On ${nodes.join(", ")}${rest}`);
}

/** A finding about the configuration, with its place and the line it is about. */
export function finding(diagnostic) {
  const { severity, code, object, objectRef, place, message, hint, excerpt } = diagnostic;
  const isError = severity === "error";
  return h(
    "li",
    { class: `finding ${isError ? "error" : "warning"}` },
    h(
      "p",
      { class: "message" },
      mark(isError ? "error" : "warning", isError ? "Error" : "Warning", true),
      h("span", {}, object ? [about(objectRef) ?? object, ": "] : null, prose(message)),
    ),
    onNodes(diagnostic),
    place
      ? h(
          "p",
          { class: "place" },
          place.line ? `${place.file}:${place.line}:${place.column}` : place.file,
        )
      : null,
    excerpt
      ? h(
          "pre",
          { class: "excerpt", tabindex: "0", "aria-label": "File excerpt" },
          excerpt.replace(/\n$/, ""),
        )
      : null,
    hint ? h("p", { class: "hint" }, prose(hint)) : null,
    h("p", { class: "code" }, h("a", { href: page(["diagnostics", code]) }, code)),
  );
}

const NOUNS = { routers: "router", services: "service", middlewares: "middleware" };

/** An object's kind and a link to its page, or `null` if it has no page. */
export function about({ protocol, kind, name } = {}) {
  if (!NOUNS[kind] || !name.includes("@")) return null;
  const prefix = protocol === "http" ? "" : `${protocol.toUpperCase()} `;
  return [`${prefix}${NOUNS[kind]} `, link(kind, name, protocol)];
}

/** As `config/src/redact.rs` has it: too much is hidden rather than too little. */
const SECRET = /password|secret|token|^users?$|credential|keyfile|key$|authorization|cookie$/i;

/** What an object is configured with, as lines of YAML. What may be secret is left out. */
export function options(value) {
  const lines = [];
  const isEmpty = (one) =>
    one === null || one === undefined || (typeof one === "object" && !Object.keys(one).length);
  const write = (one, indent, prefix, isSecret) => {
    if (isEmpty(one)) lines.push([indent, prefix, "{}"]);
    else if (Array.isArray(one) && isSecret)
      lines.push([indent, prefix, `(${one.length} redacted)`]);
    else if (Array.isArray(one)) {
      if (prefix) lines.push([indent, prefix, ""]);
      for (const item of one) {
        if (typeof item === "object") {
          const start = lines.length;
          write(item, `${indent}  `, "", false);
          if (lines[start]) lines[start][0] = `${indent}- `;
        } else lines.push([`${indent}- `, "", String(item)]);
      }
    } else if (typeof one === "object") {
      if (prefix) lines.push([indent, prefix, ""]);
      for (const [key, member] of Object.entries(one)) {
        write(
          member,
          prefix ? `${indent}  ` : indent,
          `${key}:`,
          SECRET.test(key) && typeof member !== "boolean",
        );
      }
    } else lines.push([indent, prefix, isSecret && one !== "" ? "(redacted)" : String(one)]);
  };
  write(value, "", "", false);
  return h(
    "pre",
    { class: "options", tabindex: "0", "aria-label": "Options" },
    lines.map(([indent, key, text], index) => [
      index ? "\n" : "",
      indent,
      key ? h("span", { class: "key" }, key) : null,
      key && text ? " " : "",
      text,
    ]),
  );
}

/** The options in one line, for where there is little room. */
export function summary(value) {
  const texts = [];
  for (const [key, member] of Object.entries(value ?? {})) {
    if (member === null || member === "" || member === false) continue;
    if (typeof member === "object" && !Object.keys(member).length) continue;
    if (SECRET.test(key)) texts.push(`${key}: (redacted)`);
    else if (Array.isArray(member))
      texts.push(
        `${key}: ${member.every((one) => typeof one !== "object") ? member.join(", ") : member.length}`,
      );
    else if (typeof member === "object") texts.push(`${key}: ${Object.keys(member).join(", ")}`);
    else texts.push(member === true ? key : `${key}: ${member}`);
  }
  const text = texts.join(" · ");
  return text.length > 140 ? `${text.slice(0, 139)}…` : text;
}
