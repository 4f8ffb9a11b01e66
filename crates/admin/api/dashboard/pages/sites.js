// @ts-check
// The Sites page, with one row per hostname, and the page of one hostname.

import { purgeButton } from "../actions.js";
import { get, selectedNode } from "../api.js";
import { browse } from "../browse.js";
import { h, put, renew } from "../dom.js";
import { count, rate, share, untilEnd } from "../format.js";
import { heading, link, mark, nothing, page, section, STATES } from "../parts.js";
import { isProblem, statusMark, statusSummary } from "../status.js";
import { siteChecks } from "./site-checks.js";
import { drainText, monitoringRows, mutedText, siteOutages } from "./site-monitoring.js";
import { failingRouteNote } from "./site-services.js";
import { siteStaging } from "./site-staging.js";
import { siteTraffic, withTotals } from "./site-traffic.js";

/**
 * @typedef {import("../status.js").Verdict} Verdict
 * @typedef {object} SiteRouter
 * @property {string} name
 * @property {string} configuredName
 * @property {string} provider
 * @property {string} rule
 * @property {string} service
 * @property {boolean} isRedirect
 * @property {boolean} isWithdrawn
 * @typedef {object} SiteDefinition A site of the file provider. Names are as a file writes them.
 * @property {string} router
 * @property {{ hostnames: string[], path: string } | null} address
 * @property {Record<RouterRole, string | null> & { custom: string[] }} routers
 * @property {string} service
 * @property {{ path: string, router: string, service: string }[]} paths
 * @property {string[]} middlewares
 * @property {Record<string, string | undefined>} features
 * @property {SiteStaging | null} staging
 * @typedef {"redirect" | "login" | "exempt" | "limited" | "unlimited" | "staging" | "fallback"} RouterRole
 * @typedef {{ service: string, hasOwnService: boolean, failover: ?string, split: ?string,
 *   weights: number[], addresses: string[], since: ?string }} SiteStaging
 * @typedef {object} Site A row of `/api/sites`.
 * @property {string} hostname
 * @property {string} [url]
 * @property {string} provider
 * @property {Verdict} status
 * @property {Verdict} dns
 * @property {Verdict} request
 * @property {boolean} isMonitored
 * @property {import("./site-monitoring.js").CheckSettings} [check]
 * @property {string} [mutedUntil]
 * @property {boolean} isGone
 * @property {string[]} drainedMachines
 * @property {boolean} hasDestination
 * @property {import("./site-monitoring.js").SiteChange} [lastChange]
 * @property {SiteRouter[]} routers
 * @property {SiteDefinition[]} [definitions] The sites of the file provider that have these routers.
 * @property {{ kind: string, service: string, targets: string[], targetCount: number, status: Verdict,
 *   failingRoute?: import("./site-services.js").FailingRoute }} upstream
 * @property {{ resolver?: string, notAfter?: string, status: Verdict } | null} certificate
 * @property {{ restrictedBy: string[], isPartial: boolean, router?: string }} access
 * @property {{ name: string, type: string }[]} middlewares
 * @property {{ requestsPerSecond: number, errorsPerSecond: number, isShared: boolean }} traffic
 * @property {import("./site-traffic.js").Totals} [today]
 * @typedef {{ main: HTMLElement, segments: string[], query: URLSearchParams, signal: AbortSignal }} PageContext
 */

/** @type {Record<string, string>} */
const ACCESS = {
  basicAuth: "Password",
  digestAuth: "Password",
  oidc: "Single sign-on",
  forwardAuth: "Forward auth",
  ipAllowList: "IP allowlist",
  ipWhiteList: "IP allowlist",
  clientCertificate: "Client certificate",
  ldap: "LDAP",
  jwt: "JWT",
  apiKey: "API key",
  hmac: "HMAC",
  oAuthIntrospection: "OAuth token",
  nginxCondition: "nginx condition",
  respond: "Denies all",
};
/** @type {Record<string, string>} */
const FEATURES = {
  waf: "WAF",
  httpCache: "Cache",
  browserCheck: "Bot challenge",
  rateLimit: "Rate limit",
  inFlightReq: "Request limit",
  bandwidthLimit: "Bandwidth limit",
  denyip: "Blocked addresses",
};
/** @type {Record<string, string>} */
const UPSTREAMS = {
  files: "Static files",
  php: "PHP",
  answer: "Fixed response",
  redirect: "Redirect",
};

const FILTERS = /** @type {const} */ (["error", "warning", "unchecked", "ok"]);

/** @param {PageContext} context */
export async function show(context) {
  const { editor } = await get(["version"], {}, context.signal).catch(() => ({}));
  if (context.signal.aborted) return;
  (context.segments.length > 1 ? showOne : showAll)(context, Boolean(editor));
}

/**
 * @param {PageContext} context
 * @param {boolean} hasEditor
 */
function showAll({ main, query, signal }, hasEditor) {
  const add = hasEditor
    ? h("a", { class: "button main", href: page(["editor"]) }, "New site")
    : null;
  const place = h("div", { class: "sites" });
  put(main, heading("Sites", { marks: add }), place);
  /** @type {{ title: unknown, sort?: string, falls?: boolean, kind?: string, cell: (site: Site) => unknown }[]} */
  const columns = [
    { title: "Domain name", sort: "name", cell: nameCell },
    { title: "Upstream", sort: "upstream", cell: upstreamCell },
    { title: "Certificate", sort: "certificate", cell: certificateCell },
    { title: "Access", cell: accessCell },
    { title: "Status", sort: "status", cell: statusCell },
    { title: "Traffic", sort: "requests", falls: true, kind: "number", cell: trafficCell },
    {
      title: h("span", { class: "unseen" }, "Source"),
      kind: "number",
      cell: (site) => editLink(rootFirst(site)[0], hasEditor),
    },
  ];
  browse({
    main: place,
    signal,
    query,
    source: ["sites"],
    path: ["sites"],
    noun: "site",
    hint: "Search by domain name or upstream",
    statuses: /** @type {any} */ (FILTERS.map((state) => [state, STATES[state][1]])),
    columns,
    entry: null,
    annotate: withTotals,
    keyOf: (/** @type {Site} */ site) => site.hostname,
    none: [
      "No sites yet.",
      hasEditor
        ? "Select New site to publish an application or a directory."
        : "Add a router with a Host rule, or turn on api.editor to add sites here.",
    ],
  });
}

/**
 * @param {PageContext} context
 * @param {boolean} hasEditor
 */
function showOne({ main, segments: [, hostname], signal }, hasEditor) {
  const marks = h("span", { class: "marks" });
  const facts = h("dl", { class: "site-facts" });
  const routers = h("tbody", {});
  const monitoring = h("ul", { class: "monitoring" });
  const actions = h("div", { class: "tools" });
  /** @param {SiteRouter} router */
  const row = (router) =>
    h(
      "tr",
      {},
      h(
        "th",
        { scope: "row" },
        router.isWithdrawn ? router.name : link("routers", router.name),
        below(h("code", {}, router.rule)),
      ),
      h(
        "td",
        { class: "wide" },
        router.isRedirect ? "Redirect" : serviceLink(router),
      ),
      h("td", { class: "number" }, editLink(router, hasEditor)),
    );
  /** @type {Partial<Site>} */
  const known = {};
  /** @param {Partial<Site>} part */
  const loaded = (part) => {
    const site = /** @type {Site} */ (Object.assign(known, part));
    if (!site.hostname) return;
    if (part.hostname) showExistence(true);
    const cells = {
      Upstream: upstreamCell,
      Certificate: certificateCell,
      Access: accessCell,
      Traffic: trafficCell,
    };
    const marked = [site.status.state, site.status.code, site.middlewares, site.definitions];
    renew(marks, [marked, site.routers], () => [
      siteMark(site),
      featureTags(site),
      editLink(rootFirst(site)[0], hasEditor),
    ]);
    renew(facts, site, () =>
      Object.entries(cells).map(([title, cell]) =>
        h("div", {}, h("dt", {}, title), h("dd", {}, cell(site))),
      ),
    );
    const { check, mutedUntil, isMonitored, hasDestination, lastChange } = site;
    const shown = [check, mutedUntil, isMonitored, hasDestination, lastChange, site.isGone, site.drainedMachines];
    renew(monitoring, shown, () => monitoringRows(site));
    renew(routers, site.routers, () => rootFirst(site).map(row));
    renew(actions, site.middlewares, () => [
      site.middlewares
        .filter(({ type }) => type === "httpCache")
        .map(({ name }) => purgeButton(name)),
    ]);
  };
  const absence = nothing("No such site.", "It may have been deleted or renamed.");
  absence.hidden = true;
  /** @param {boolean} exists */
  const showExistence = (exists) => {
    absence.hidden = exists;
    marks.hidden = details.hidden = !exists;
  };
  const details = h(
    "div",
    { class: "facts" },
    facts,
    siteStaging(hostname, hasEditor, signal),
    siteChecks(hostname, signal, {
      loaded: (site) => loaded({ check: undefined, mutedUntil: undefined, ...site }),
      missing: () => showExistence(false),
    }),
    section("Monitoring", {}, monitoring),
    siteOutages(hostname, signal),
    siteTraffic(hostname, signal, (today) => loaded({ today })),
    section("Routers", {}, h("table", {}, routers)),
    actions,
  );
  const above = h("a", { href: page(["sites"]) }, "Sites");
  put(main, heading(hostname, { above, marks }), absence, details);
}

/**
 * In a site with paths, the router for the home page is a child of the site's own.
 * @param {Site} site
 */
function rootFirst({ routers, definitions }) {
  const name = routers[0].provider === "file" && `${definitions?.[0]?.router}@file`;
  const root = routers.find((one) => one.configuredName === name) ?? routers[0];
  return [root, ...routers.filter((one) => one !== root)];
}

/** @param {SiteRouter} router */
const serviceLink = ({ service, isWithdrawn }) =>
  isWithdrawn ? "Not served" : service && link("services", service);

/** @param {unknown} content */
const below = (content) => (content ? h("div", { class: "below" }, content) : null);

/** @param {Site} site */
const requestsPage = ({ hostname }) => page(["requests"], { site: hostname, node: selectedNode() });

/** @param {Site} site */
const nameCell = (site) => [
  h("a", { class: "hostname", href: page(["sites", site.hostname]) }, wrappable(site.hostname)),
  featureTags(site),
];

/**
 * Lets a long hostname or address wrap after its dots and slashes, instead of inside a word.
 * @param {string} text
 */
const wrappable = (text) =>
  text.split(/(?<=[./])(?=[a-z])/i).map((part, index) => [index ? h("wbr") : null, part]);

/** @param {Site} site */
function featureTags({ hostname, middlewares, definitions = [] }) {
  const tags = middlewares
    .filter(({ type }) => FEATURES[type])
    .map(({ name, type }) =>
      h("a", { class: "site-tag", href: page(["http", "middlewares", name]) }, FEATURES[type]),
    );
  // A rate limit for some paths is on a child router.
  const limited = definitions.find(({ routers }) => routers.limited)?.routers.limited;
  if (limited && !middlewares.some(({ type }) => type === "rateLimit"))
    tags.push(h("a", { class: "site-tag", href: page(["http", "routers", `${limited}@file`]) }, FEATURES.rateLimit));
  if (definitions.some(({ staging }) => staging))
    tags.push(h("a", { class: "site-tag", href: page(["sites", hostname]) }, "Staging"));
  return tags.length ? h("span", { class: "site-tags" }, tags) : null;
}

/** @param {Site} site */
const upstreamCell = ({ upstream: { kind, service, targets, targetCount, failingRoute } }) => [
  h(
    "code",
    {},
    wrappable(
      targets[0]?.replace(kind === "redirect" ? /^https:\/\/|\/?(\$\{\d\})+$/g : /^http:\/\//, "") ??
        (service || "None"),
    ),
  ),
  below(UPSTREAMS[kind] ?? (targetCount > 1 && `and ${count(targetCount - 1)} more`)),
  below(failingRouteNote(failingRoute)),
];

/** @param {Site} site */
function certificateCell({ certificate }) {
  if (!certificate) return h("span", { class: "muted" }, "HTTP only");
  const { resolver, notAfter, status } = certificate;
  return [
    h(
      "span",
      { class: "first" },
      statusMark(status, true),
      resolver ?? (notAfter ? "Custom" : "None"),
    ),
    below(notAfter && untilEnd(notAfter)),
  ];
}

/** @param {Site} site */
function accessCell({ access: { restrictedBy, isPartial, router }, routers }) {
  if (routers.every((one) => one.isWithdrawn)) return h("span", { class: "muted" }, "Not served");
  const names = new Set(restrictedBy.map((type) => ACCESS[type] ?? type));
  return [
    [...names].join(", ") || h("span", { class: "muted" }, "Public"),
    below(isPartial && mark("warning", "Partly public")),
    below(router && ["via ", link("routers", router)]),
  ];
}

/**
 * A site that denies every request is not green, even with a healthy upstream.
 * @param {Site} site
 */
const siteMark = ({ status, access, definitions }) =>
  access.restrictedBy.includes("respond") && !access.isPartial && !isProblem(status)
    ? mark("idle", definitions?.[0]?.features.disabled ? "Disabled" : "Maintenance")
    : statusMark(status);

/** @param {Site} site */
const statusCell = (site) => [
  siteMark(site),
  below(isProblem(site.status) && statusSummary(site.status)),
  below(mutedText(site)),
  below(drainText(site)),
  below(isProblem(site.status) && site.status.node && `On ${site.status.node}`),
];

/** @param {Site} site */
function trafficCell(site) {
  const { requestsPerSecond: requests, errorsPerSecond: errors, isShared } = site.traffic;
  const title = isShared ? "Includes the other domain names of its routers" : null;
  const today = site.today?.requests.at(-1) ?? null;
  const current = requests >= 1 ? `${rate(requests)} req/s` : `${count(requests * 60)} req/min`;
  return [
    h(
      "a",
      { href: requestsPage(site), title },
      today === null ? "Requests" : `${count(today)} today`,
    ),
    below(requests > 0 && current),
    below(errors > 0 && h("span", { class: "bad" }, `${share(errors, requests)} errors`)),
  ];
}

/**
 * @param {SiteRouter} router
 * @param {boolean} hasEditor
 */
function editLink({ configuredName: name, provider, isRedirect }, hasEditor) {
  if (!hasEditor || provider !== "file")
    return h(
      "span",
      { class: "site-tag", title: `Read-only: defined by the ${provider} provider` },
      provider,
    );
  const href = page(isRedirect ? ["editor", "http", "routers", name] : ["editor", "sites", name]);
  return h("a", { class: "button", href, "aria-label": `Edit ${name}` }, "Edit");
}
