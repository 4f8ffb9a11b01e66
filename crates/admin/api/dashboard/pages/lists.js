// Routers, services, middlewares, servers, certificates and diagnostics, each as a list.

import { get } from "../api.js";
import { browse } from "../browse.js";
import { h, put } from "../dom.js";
import { count, milliseconds, qualify, rate, share } from "../format.js";
import { DRAIN_NOTE, machinePanel, serverActions } from "../machine-drain.js";
import { settings } from "../objects.js";
import {
  finding,
  heading,
  link,
  objectMark,
  page,
  prose,
  serverMark,
  serverRole,
  STATES,
  troubles,
} from "../parts.js";
import { isProblem, withHealth } from "../status.js";

/** HTTP objects are filtered by their verdict, and the others by their configuration status. */
const statusFilter = (protocol) => ({
  statusParameter: (value) => (protocol === "http" && value in STATES ? "health" : "status"),
  statuses: [
    [protocol === "http" ? "error" : "disabled", "Errors"],
    ["warning", "Warnings"],
  ],
});
const PROTOCOLS = ["http", "tcp", "udp"];

const requests = {
  title: "Requests/s",
  sort: "requests",
  falls: true,
  kind: "number",
  cell: ({ traffic }) => (traffic ? rate(traffic.requestsPerSecond) : ""),
};
const errors = {
  title: "Errors",
  sort: "errors",
  falls: true,
  kind: "number wide",
  cell: ({ traffic }) => (traffic ? share(traffic.errorsPerSecond, traffic.requestsPerSecond) : ""),
};
const slowest = {
  title: "p95",
  sort: "time",
  falls: true,
  kind: "number wide",
  cell: ({ traffic }) => (traffic ? milliseconds(traffic.p95) : ""),
};

/** Gives the items what they had to do in the last minute. */
const withTraffic = (kind) => async (items, signal) => {
  const all = await get(
    ["traffic", kind],
    { name: items.map((item) => item.name), per_page: items.length },
    signal,
  );
  const known = new Map(all.map((one) => [one.name, one]));
  return items.map((item) => ({ ...item, traffic: known.get(item.name) }));
};

const withTrafficAndHealth = (kind) => async (items, signal) =>
  withHealth("http", kind, await withTraffic(kind)(items, signal), signal);

const users = (protocol) => ({
  title: "Used by",
  kind: "wide brief",
  cell: ({ usedBy = [], usedByCount = usedBy.length }) => [
    usedBy.length ? link("routers", usedBy[0], protocol) : h("span", { class: "muted" }, "–"),
    usedByCount > 1 ? ` and ${count(usedByCount - 1)} more` : null,
  ],
});

/** Name, and below it what the object is about. */
const subject = (kind, protocol, below) => ({
  title: "Name",
  kind: "subject",
  cell: (item) => [
    h("div", { class: "first" }, objectMark(item, true), link(kind, item.name, protocol)),
    h(
      "div",
      { class: "below" },
      item.error?.length ? h("span", { class: "bad" }, item.health?.cause ?? item.error[0]) : below(item),
    ),
    !item.error?.length && isProblem(item.health)
      ? h(
          "div",
          { class: `below ${item.health.state === "error" ? "bad" : "warned"}` },
          prose(item.health.cause),
        )
      : null,
  ],
});

/** The address of the site that a router is for, if its rule names one. */
function siteOf({ rule = "", tls, using, entryPoints = [] }, known) {
  const host = /\bHost\(`([^`*{]+)`\)/.exec(rule)?.[1];
  const path = /\bPath(?:Prefix)?\(`(\/[^`{]*)`\)/.exec(rule)?.[1] ?? "/";
  const served = known.find(({ name }) => (using ?? entryPoints).includes(name));
  const port = /:(\d+)(?:-\d+)?(?:\/tcp)?$/.exec(served?.address ?? "")?.[1];
  if (!host || !port) return null;
  return URL.parse(`${tls ? "https" : "http"}://${host}:${port}${path}`)?.href;
}

/** What a router takes, and the way there. */
const taken = ({ rule, site }) => [
  h("code", {}, rule ?? "all"),
  site ? [" ", h("a", { href: site, target: "_blank", rel: "noreferrer" }, "Open")] : null,
];

export function routers({ main, segments: [protocol], query, signal }) {
  main.append(heading("Routers"), protocols("routers", protocol));
  const isHttp = protocol === "http";
  const entryPoints = isHttp ? get(["entrypoints"], {}, signal).catch(() => []) : [];
  const annotate = async (items) => {
    const [busy, known] = await Promise.all([
      withTrafficAndHealth("routers")(items, signal),
      entryPoints,
    ]);
    return busy.map((item) => ({ ...item, site: siteOf(item, known) }));
  };
  browse({
    main,
    query,
    signal,
    noun: "router",
    source: [protocol, "routers"],
    path: [protocol, "routers"],
    hint: "Search by name or rule",
    ...statusFilter(protocol),
    keyOf: (item) => item.name,
    annotate: isHttp ? annotate : undefined,
    none: ["No routers configured.", "A router matches requests and sends them to a service."],
    columns: [
      subject("routers", protocol, taken),
      {
        title: "Entry points",
        sort: "entryPoints",
        kind: "wide",
        cell: (item) => (item.using ?? item.entryPoints ?? []).join(", "),
      },
      {
        title: "Service",
        sort: "service",
        kind: "wide brief",
        cell: (item) =>
          item.service ? link("services", qualify(item.service, item.name), protocol) : "",
      },
      {
        title: "Priority",
        sort: "priority",
        kind: "number widest",
        cell: ({ priority, priorityStr }) => shortPriority(priorityStr ?? String(priority ?? "")),
      },
      ...(isHttp ? [requests, errors, slowest] : []),
    ],
  });
}

/** Ferrovia's own routers stand before or after all others. */
const shortPriority = (text) =>
  text.length < 12 ? text : text.startsWith("-") ? "lowest" : "highest";

export function services({ main, segments: [protocol], query, signal }) {
  main.append(heading("Services"), protocols("services", protocol));
  const isHttp = protocol === "http";
  browse({
    main,
    query,
    signal,
    noun: "service",
    source: [protocol, "services"],
    path: [protocol, "services"],
    hint: "Search by name",
    ...statusFilter(protocol),
    keyOf: (item) => item.name,
    annotate: isHttp ? withTrafficAndHealth("services") : undefined,
    none: ["No services configured.", "A service forwards requests to upstream servers."],
    columns: [
      subject("services", protocol, ({ type, loadBalancer }) => [
        type ?? "internal",
        loadBalancer?.strategy ? ` · ${loadBalancer.strategy}` : null,
      ]),
      { title: "Servers", sort: "servers", cell: servers },
      users(protocol),
      ...(isHttp ? [requests, errors, slowest] : []),
    ],
  });
}

function servers({ serverStatus = {}, health, loadBalancer }) {
  const all = Object.values(serverStatus);
  const total = all.length || loadBalancer?.servers?.length || 0;
  if (!total) return "";
  const up = all.filter((status) => status === "UP").length;
  if (up < all.length) return h("span", { class: "bad" }, `${up} of ${total} in rotation`);
  if (health?.state === "ok") return `${count(total)} healthy`;
  return health?.state === "unchecked" ? `${count(total)}, not checked` : count(total);
}

export function middlewares({ main, segments: [protocol], query, signal }) {
  const marks = h("a", { class: "button", href: page(["address-lists"]) }, "Address lists");
  main.append(heading("Middlewares", { marks }), protocols("middlewares", protocol));
  browse({
    main,
    query,
    signal,
    noun: "middleware",
    source: [protocol, "middlewares"],
    path: [protocol, "middlewares"],
    hint: "Search by name",
    ...statusFilter(protocol),
    keyOf: (item) => item.name,
    annotate: (items) => withHealth(protocol, "middlewares", items, signal),
    none: [
      "No middlewares configured.",
      "A middleware modifies requests and responses, or blocks requests.",
    ],
    columns: [
      subject("middlewares", protocol, (item) => settings(item)[1] ?? ""),
      { title: "Type", sort: "type", cell: (item) => settings(item)[0] },
      users(protocol),
    ],
  });
}

function protocols(kind, chosen) {
  return h(
    "nav",
    { class: "tabs", "aria-label": "Protocols" },
    PROTOCOLS.filter((one) => kind !== "middlewares" || one !== "udp").map((one) =>
      h(
        "a",
        { href: page([one, kind]), "aria-current": one === chosen ? "page" : null },
        one.toUpperCase(),
      ),
    ),
  );
}

export function allServers({ main, segments: [first], query, signal }) {
  const protocol = PROTOCOLS.includes(first) ? first : "http";
  const isHttp = protocol === "http";
  const service = (item) => link("services", item.service, protocol);
  main.append(
    heading("Servers", { note: "Status of the upstream servers of all services." }),
    machinePanel(signal),
    protocols("servers", protocol),
  );
  browse({
    main,
    query,
    signal,
    noun: "server",
    source: [protocol, "servers"],
    path: [protocol, "servers"],
    hint: isHttp ? "Search by URL or service" : "Search by address or service",
    statusParameter: (value) => (value in STATES ? "health" : "status"),
    statuses: [
      ["ok", "Healthy"],
      ["unchecked", "Not checked"],
      ["warning", "Warning"],
      ["error", "Failing"],
      ...(isHttp
        ? [
            ["DRAIN", "Draining"],
            ["MAINT", "Maintenance"],
          ]
        : []),
    ],
    keyOf: (item) => `${item.service} ${item.url ?? item.address}`,
    none: ["No servers configured.", "Add servers to the load balancer of a service."],
    // Lists with annotations refresh more often, and failed requests cause no event.
    annotate: async (servers) => servers,
    columns: [
      {
        title: "Server",
        kind: "subject",
        cell: (item) => [
          h("code", {}, item.url ?? item.address),
          h("div", { class: "below only-narrow" }, service(item)),
        ],
      },
      {
        title: "Status",
        cell: (server) => [
          serverMark(server),
          h("div", { class: "below why" }, serverRole(server)),
          h("div", { class: "below why" }, troubles(server)),
        ],
      },
      { title: "Service", kind: "wide brief", cell: service },
      isHttp
        ? { title: "Weight", kind: "number wide", cell: ({ weight }) => String(weight) }
        : { title: "Connections", kind: "number wide", cell: ({ open }) => count(open) },
      { title: "Actions", kind: "number", cell: (item) => serverActions(item.service, item) },
    ],
  });
  main.append(h("p", { class: "muted" }, DRAIN_NOTE));
}

export function diagnostics({ main, query, signal }) {
  main.append(
    heading("Diagnostics", {
      note: "Errors and warnings in the active configuration, with excerpts from the current files. Resolved findings clear automatically.",
    }),
  );
  browse({
    main,
    query,
    signal,
    noun: "finding",
    source: ["diagnostics"],
    path: ["diagnostics"],
    hint: "Search by text, file or object",
    statuses: [
      ["error", "Errors"],
      ["warning", "Warnings"],
    ],
    keyOf: (item) => item.text,
    none: ["No configuration errors or warnings."],
    entry: (item, node) => {
      const made = finding(item);
      node.className = made.className;
      put(node, [...made.childNodes]);
    },
  });
}
