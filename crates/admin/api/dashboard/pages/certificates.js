// @ts-check
// TLS certificates: failed and pending ACME orders, the served certificates, and on-demand TLS.

import { renewButton } from "../actions.js";
import { get, keep } from "../api.js";
import { browse } from "../browse.js";
import { h, put, renew } from "../dom.js";
import { count, date, several, untilEnd } from "../format.js";
import { failure, heading, mark } from "../parts.js";
import { statusDetails } from "../status.js";
import { localRoots } from "./local-ca.js";

/**
 * @typedef {object} Order
 * @property {string} resolver
 * @property {string[]} names
 * @property {"ordering" | "waiting" | "refused" | "valid"} status
 * @property {string} why
 * @property {string} until
 * @property {string} renewal
 * @property {import("../status.js").Verdict} health
 *
 * @typedef {object} Certificate
 * @property {string} name
 * @property {string} commonName
 * @property {string[]} sans
 * @property {string} notAfter
 * @property {string} status
 * @property {string} keyType
 * @property {number} [keySize]
 * @property {string} [issuerOrg]
 * @property {string} [issuerCN]
 * @property {string} [file]
 * @property {string} [resolver]
 * @property {Order} [order]
 */

const ORDERS_MAX = 100;
const LOCAL_CA = "Ferrovia local CA";

/** @param {{main: HTMLElement, query: URLSearchParams, signal: AbortSignal}} context */
export function show({ main, query, signal }) {
  const note = "TLS certificates served to clients. If none matches, the default certificate is used.";
  main.append(heading("Certificates", /** @type {any} */ ({ note })), openOrders(signal));
  browse({
    main,
    query,
    signal,
    noun: "certificate",
    source: ["certificates"],
    path: ["certificates"],
    hint: "Search by domain or issuer",
    statuses: /** @type {any} */ ([
      ["warning", "Expiring soon"],
      ["expired", "Expired"],
    ]),
    keyOf: (/** @type {Certificate} */ item) => item.name,
    annotate: withOrders,
    entry: undefined,
    none: [
      "No certificates configured.",
      "TLS clients receive a self-signed certificate, which browsers do not trust.",
    ],
    columns: COLUMNS,
  });
  main.append(localRoots(signal), onDemand(signal));
}

/** @type {{title: string, kind?: string, sort?: string, cell: (item: Certificate) => unknown}[]} */
const COLUMNS = [
  { title: "Domains", cell: (item) => domains([item.commonName, ...item.sans]) },
  { title: "Expires", sort: "validUntil", cell: validity },
  {
    title: "Issuer",
    sort: "issuer",
    kind: "wide",
    cell: ({ issuerOrg, issuerCN }) =>
      issuerOrg === LOCAL_CA ? issuerCN : [issuerOrg, issuerCN].filter(Boolean).join(", "),
  },
  { title: "Source", kind: "wide", cell: source },
  { title: "Key", kind: "widest", cell: ({ keyType, keySize }) => `${keyType} ${keySize ?? ""}` },
  {
    title: "Actions",
    kind: "number",
    cell: ({ order }) =>
      order?.status === "valid"
        ? renewButton({ resolver: order.resolver, domains: order.names })
        : null,
  },
];

/**
 * @param {Certificate[]} items
 * @param {AbortSignal} signal
 */
async function withOrders(items, signal) {
  const name = items.flatMap(({ sans }) => sans.slice(0, 3));
  /** @type {Order[]} */
  const orders = await get(["certificates", "orders"], { name, per_page: 1000 }, signal);
  return items.map((item) => {
    const order = orders.find(
      ({ names, resolver }) =>
        resolver === item.resolver && names.every((domain) => item.sans.includes(domain)),
    );
    return { ...item, order };
  });
}

/** @param {Certificate} certificate */
function source({ file, resolver, issuerOrg }) {
  if (file) return h("code", {}, file);
  if (resolver && issuerOrg === LOCAL_CA) return `Local resolver ${resolver}`;
  return resolver ? `ACME resolver ${resolver}` : "Provider";
}

/** @param {Certificate} certificate */
function validity({ notAfter, status, order }) {
  const end = new Date(notAfter);
  if (end.getFullYear() === 9999) return "Never";
  const tone = { warning: "warned", expired: "bad" }[status] ?? "";
  return [
    h("div", {}, date(end)),
    order?.status === "valid" && status !== "expired"
      ? h("div", { class: "below why" }, `Renews on ${date(new Date(order.renewal))}`)
      : h("div", { class: `below why ${tone}` }, untilEnd(notAfter)),
  ];
}

/** @param {AbortSignal} signal */
function openOrders(signal) {
  const place = h("section", { hidden: true });
  keep(signal, 4, "any", async () => {
    const wanted = { sortBy: "status", per_page: ORDERS_MAX };
    /** @type {Order[]} */
    const orders = await get(["certificates", "orders"], wanted, signal);
    const open = orders.filter(({ status }) => status !== "valid");
    place.hidden = !open.length;
    renew(place, open, () => [
      h("h2", {}, "ACME orders"),
      orderList(open),
      open.length < ORDERS_MAX ? null : h("p", { class: "muted" }, `The first ${ORDERS_MAX}.`),
    ]);
  });
  return place;
}

/** @param {AbortSignal} signal */
function onDemand(signal) {
  const totals = h("div", {});
  const found = h("div", { role: "status" });
  const hint = "Search by domain";
  const search = h("input", { type: "search", placeholder: hint, "aria-label": hint });
  search.addEventListener("change", async () => {
    const domain = search.value.trim();
    if (!domain) return void put(found);
    try {
      const items = await get(["certificates", "orders"], { domain }, signal);
      const none = h("p", {}, `No recent certificate requests for ${domain}.`);
      put(found, items.length ? orderList(items) : none);
    } catch (problem) {
      put(found, failure(problem));
    }
  });
  const tools = h("div", { class: "tools" }, search);
  const place = h("section", { hidden: true }, h("h2", {}, "On-demand TLS"), totals, tools, found);
  keep(signal, 15, "any", async () => {
    /** @type {{resolvers: Record<string, string | number>[], overdue: Order[]}} */
    const all = await get(["certificates", "demands"], {}, signal);
    place.hidden = !all.resolvers.length;
    renew(totals, all, () => [
      all.resolvers.map(({ resolver, valid, ordering, waiting, refused }) =>
        h(
          "p",
          {},
          `${resolver}: ${several(valid, "domain")} with a certificate · ${count(ordering)} pending · ` +
            `${count(waiting)} awaiting retry · ${count(refused)} denied`,
        ),
      ),
      all.overdue.length ? [h("h3", {}, "Renewal overdue"), orderList(all.overdue)] : null,
    ]);
  });
  return place;
}

/** @param {Order[]} orders */
const orderList = (orders) => h("ul", { class: "findings" }, orders.map(orderRow));

/** @param {Order} order */
function orderRow({ names, resolver, status, why, renewal, until, health }) {
  const [state, details] = {
    ordering: () => [mark("warning", "Pending")],
    waiting: () => [mark("error", "Failed"), statusDetails(health)],
    refused: () => [mark("warning", "Denied"), h("p", { class: "below" }, why)],
    valid: () => [
      new Date(renewal) > new Date()
        ? mark("good", `Renews on ${date(new Date(renewal))}`)
        : mark("warning", `Expires on ${date(new Date(until))}`),
    ],
  }[status]();
  const by = h("span", { class: "muted" }, `resolver ${resolver}`);
  const title = h("div", { class: "alert-title" }, state, h("b", {}, names.join(", ")), by);
  return h("li", { class: "finding" }, title, details);
}

/** @param {string[]} names */
function domains(names) {
  const [first = "no name", ...others] = new Set(names.filter(Boolean));
  const lines = others.map((name) => h("div", { class: "below" }, name));
  const rest = lines.slice(2);
  return [
    h("div", { class: "domain" }, first),
    lines.slice(0, 2),
    rest.length ? h("details", {}, h("summary", {}, `and ${rest.length} more`), rest) : null,
  ];
}
