// @ts-check
// Renders the fields of the site form, and reads them.

import { h, write } from "../../../dom.js";
import { page } from "../../../parts.js";
import { field, input, proposals, select } from "../fields.js";
import { member, tlsOf } from "../form.js";
import { fullName, hasCertificate, localName } from "./catalog.js";
import { exemptionFields } from "./exemption-fields.js";
import { ACCESS_CONTROLS, FEATURES } from "./features.js";
import { fold, refreshFolds } from "./folds.js";
import { ANY_HOST, formatAddress, parseAddress, parseRule } from "./hostnames.js";
import { CALLBACK_PATH } from "./plan-middlewares.js";
import { serviceValues } from "./plan-service.js";
import { isIntranetHost, isWildcard } from "./plan-tls.js";
import { rateLimitFields } from "./rate-limit-fields.js";
import { pathSection, refreshUpstreams, upstreamFields } from "./rows.js";
import { stagingSection } from "./staging-fields.js";
import { MONITORING_MARK, listAt } from "./stored.js";
import { featureSwitch, toggle } from "./switches.js";

/**
 * @typedef {import("./draft.js").FormContext} FormContext
 * @typedef {import("./draft.js").Values} Values
 */

const TARGETS = [
  ["upstream", "Reverse proxy"],
  ["directory", "Static files"],
  ["php", "PHP"],
  ["redirect", "Redirect"],
  ["not-found", "404 page"],
];

const FEATURE_IDS = ["waf", "challenge", "cache"];
const PAGE_IDS = ["maintenance", "outage", "denied", "disabled"];

/** @param {FormContext} context */
export function sections(context) {
  /** @type {(title: string, contents: string, ids: string[], first?: unknown) => HTMLElement} */
  const switches = (title, contents, ids, first) =>
    fold(
      title,
      contents,
      first && h("div", { class: "feature" }, first),
      ids
        .flatMap((id) => FEATURES.filter((one) => one.id === id))
        .map((one) => [featureSwitch(one, context), one.id === "sso" && exemptionFields(context)]),
    );
  const router = context.site?.router.value;
  const isMonitored = !router || MONITORING_MARK.test(member(router, "description"));
  const monitor = toggle(
    "monitor",
    "Monitor this site",
    "Request it periodically, and raise an alert if it fails",
    isMonitored,
    // It is on by default, and would hide what else the section has.
    null,
  );
  return [
    h(
      "div",
      { class: "sheet" },
      targetChoice(context),
      addressField(context),
      targetFields(context),
      httpsFields(context),
    ),
    h(
      "div",
      { class: "sheet folds" },
      switches("Access control", "Password, single sign-on, IP addresses", ACCESS_CONTROLS),
      pathSection(context),
      stagingSection(context),
      switches("Limits", "Request rate, bandwidth", ["bandwidth"], rateLimitFields(context)),
      switches("Features", "WAF, bot challenge, cache, monitoring", FEATURE_IDS, monitor),
      switches("Headers", "HSTS, custom headers", ["hsts", "headers"]),
      switches("Maintenance", "Notice, error pages, disable", PAGE_IDS),
      advanced(context),
    ),
  ];
}

/**
 * @param {HTMLElement} form
 * @returns {Values}
 */
export function readValues(form) {
  const controls = /** @type {HTMLInputElement[]} */ ([...form.querySelectorAll("[name]")]);
  const entries = controls
    .filter(({ type, checked }) => type !== "radio" || checked)
    .map(({ name, type, value, checked }) => {
      if (type === "checkbox") return [name, checked ? "on" : ""];
      return [name, name === "password" ? value : value.trim()];
    });
  return Object.fromEntries(entries);
}

/**
 * Shows the fields and notes that belong to the current values, and preselects HTTPS.
 * @param {HTMLElement} form
 * @param {FormContext} context
 */
export function refresh(form, { site, catalog, person }) {
  const address = validAddress(readValues(form).address);
  const uncovered = address?.hosts.filter((host) => !hasCertificate(catalog, host));
  const https = /** @type {HTMLSelectElement} */ (form.querySelector("[name=https]"));
  const needsDns = Boolean(uncovered?.some(isWildcard));
  const dnsResolvers = person.dnsResolvers ?? [];
  const isDefault = address?.hosts[0] === ANY_HOST;
  const isPrivate = uncovered?.some(isIntranetHost);
  const unsuitable = isPrivate ? (catalog.publicResolvers ?? []) : [];
  if (!site && !https.dataset.chosen && catalog.secure) {
    const [resolver] = [
      ...(isPrivate ? (person.localResolvers ?? []) : []),
      ...(needsDns ? dnsResolvers : []),
      ...(person.resolvers ?? []),
    ].filter((one) => !unsuitable.includes(one));
    const other = unsuitable.length ? "own" : "none";
    https.value = uncovered?.length === 0 ? "own" : resolver ? `resolver:${resolver}` : other;
    if (isDefault) https.value = catalog.plain && !catalog.plain.http?.redirections ? "none" : "own";
  }
  const values = readValues(form);
  const allowsWildcards = dnsResolvers.length > 0 || usesLocalCa(values.https, person);
  form.querySelector(".needs-dns")?.toggleAttribute("hidden", !needsDns || allowsWildcards);
  const notFound = form.querySelector("[value=not-found]")?.parentElement;
  notFound?.toggleAttribute("hidden", !isDefault && values.target !== "not-found");
  refreshUpstreams(form, values);
  /** @param {string} condition A control's name, or `name=one|other`. */
  const holds = (condition) => {
    const [name, value] = condition.split("=");
    return value ? value.split("|").includes(values[name]) : Boolean(values[name]);
  };
  for (const node of form.querySelectorAll("div")) {
    if (node.dataset.if) node.hidden = !node.dataset.if.split(",").some(holds);
    if (node.dataset.unless) node.hidden = holds(node.dataset.unless);
  }
  refreshFolds(form);
  const written = member(member(site?.features.sso.own?.value, "oidc"), "redirectUrl");
  const callback = written ?? (address?.path ?? "") + CALLBACK_PATH;
  const scheme = values.https === "none" ? "http" : "https";
  const uris =
    callback.startsWith("/") && address?.hosts.map((host) => `${scheme}://${host}${callback}`);
  const shown = address && formatAddress(address);
  const notes = {
    address: isDefault
      ? "The default site serves every request that no other site takes"
      : shown && (shown !== values.address || address.path)
        ? `Serves ${address.path ? "only paths that start with " : ""}${shown}`
        : "Separate several names with commas. Enter * for the default site",
    https: httpsNote(values, uncovered, person, unsuitable),
    callback: `Register this redirect URI with the provider: ${uris ? uris.join(", ") : callback}`,
  };
  for (const [name, text] of Object.entries(notes))
    for (const node of form.querySelectorAll(`[data-note=${name}]`)) write(node, text);
}

/**
 * @param {string} https
 * @param {import("./draft.js").Person} person
 */
const usesLocalCa = (https, { localResolvers = [] }) =>
  localResolvers.some((name) => https === `resolver:${name}`);

/** @param {string} text */
function validAddress(text = "") {
  try {
    return parseAddress(text);
  } catch {
    return null;
  }
}

/**
 * @param {Values} values
 * @param {string[] | undefined} uncovered
 * @param {import("./draft.js").Person} person
 * @param {string[]} unsuitable The public resolvers, if a name is private.
 */
function httpsNote({ https, login, address }, uncovered, person, unsuitable) {
  if (unsuitable.some((one) => https === "own" || https === `resolver:${one}`))
    return "A public CA cannot certify a private name. Browsers warn until you upload a certificate, or add a local CA to the static configuration.";
  if (https === "own" && address === ANY_HOST)
    return "Browsers warn about names that no certificate covers.";
  if (https === "own")
    return uncovered?.length ? `No custom certificate covers ${uncovered.join(", ")}.` : "";
  if (https.startsWith("resolver:") && uncovered?.length === 0)
    return "A custom certificate covers these names. Remove it to get an automatic one.";
  if (usesLocalCa(https, person))
    return "Browsers warn until you install the root certificate from the Certificates page.";
  if (https !== "none") return "";
  if (login) return "Without HTTPS, browsers send the password unencrypted.";
  if (address === ANY_HOST) return "Over HTTPS, unknown names get a plain 404.";
  return person.resolvers?.length
    ? ""
    : "For Let's Encrypt or a local CA, add a certificate resolver to the static configuration.";
}

/** @param {FormContext} context */
function addressField({ site, isClone }) {
  const rule = member(site?.router.value, "rule") ?? "";
  const address = parseRule(rule);
  if (site && !address)
    return field(
      "Rule",
      input(null, { value: rule, readonly: true }),
      "To change this custom rule, edit the router under Advanced.",
    );
  const control = input("address", {
    value: !isClone && address && formatAddress(address),
    required: true,
    placeholder: "photos.example.org",
  });
  return field("Domain names", control, h("span", { "data-note": "address" }));
}

/** @param {FormContext} context */
function targetChoice({ site, person }) {
  const { target } = serviceValues(site);
  return h(
    "fieldset",
    { class: "choice targets" },
    h("legend", { class: "unseen" }, "Site type"),
    TARGETS.map(([value, text]) =>
      h(
        "label",
        // Editors limited by hosts may not serve files.
        { hidden: Boolean(person.hosts) && ["directory", "php"].includes(value) },
        h("input", { type: "radio", name: "target", value, checked: value === target }),
        h("span", {}, text),
      ),
    ),
  );
}

/** @param {FormContext} context */
function targetFields(context) {
  const { site, catalog } = context;
  const { root, php } = serviceValues(site);
  const { url, keepsPath = true, isPermanent = false } = site?.destination ?? {};
  const directory = input("root", { value: root, placeholder: "/srv/www" });
  return [
    h("div", { class: "column", "data-if": "target=upstream" }, upstreamFields(context)),
    h(
      "div",
      { class: "column", "data-if": "target=redirect" },
      field(
        "Redirect to",
        input("destination", { value: url, inputmode: "url", placeholder: "https://example.org" }),
      ),
      toggle("keep-path", "Keep the path and query", "Append them to the destination", keepsPath),
      toggle("permanent", "Permanent", "301 instead of 302. Browsers remember it", isPermanent),
    ),
    h(
      "div",
      { "data-if": "target=directory|php" },
      field("Directory", directory, "On the machine that runs Ferrovia"),
    ),
    h(
      "div",
      { "data-if": "target=php" },
      field("php-fpm", input("php", { value: php }), "Socket path, or host and port"),
    ),
    proposals(
      "servers",
      catalog.services.map(({ name, loadBalancer }) => [name, loadBalancer?.servers?.[0]?.url]),
    ),
  ];
}

/** @param {FormContext} context */
function httpsFields({ site, catalog: { plain, secure }, person }) {
  const tls = tlsOf(site?.router.value);
  const resolver = member(tls, "certResolver");
  const current = tls === undefined ? "none" : resolver ? `resolver:${resolver}` : "own";
  const sources = [
    ...(person.resolvers ?? []).map((one) => [
      `resolver:${one}`,
      person.localResolvers?.includes(one)
        ? `Automatic, from ${one} (local CA)`
        : `Automatic, from ${one}${person.dnsResolvers?.includes(one) ? " (DNS challenge)" : ""}`,
    ]),
    ["own", "Use an existing certificate"],
  ];
  const choices =
    secure || current !== "none"
      ? [...sources, ["none", "None (HTTP only)"]]
      : [["none", "None: no HTTPS entry point is configured"]];
  const control = site?.inheritsTls
    ? select("https", [["inherited", "Set by the entry point"]], "inherited")
    : select("https", choices, current);
  control.addEventListener("input", () => (control.dataset.chosen = "yes"));
  const upload = h(
    "a",
    { href: page(["editor", "tls", "certificates"]), target: "_blank" },
    "Upload a certificate",
  );
  const redirects = Boolean(site?.redirect) || control.value === "none";
  return [
    h(
      "div",
      {},
      field("HTTPS", control, h("span", { "data-note": "https" })),
      person.hosts ? null : h("div", { "data-if": "https=own" }, h("small", {}, upload)),
    ),
    h(
      "p",
      { class: "notice needs-dns" },
      "A wildcard certificate needs a DNS challenge. ",
      person.role === "owner"
        ? h("a", { href: page(["settings", "certificates"]) }, "Add a DNS provider")
        : "Ask an owner to add a DNS provider.",
    ),
    site?.redirect || (plain && !plain.http?.redirections)
      ? h(
          "div",
          { "data-unless": "https=none" },
          toggle("redirect", "Redirect HTTP to HTTPS", null, redirects),
        )
      : null,
  ];
}

/** @param {FormContext} context */
function advanced({ site, isClone, catalog }) {
  const switched = Object.values(site?.features ?? {}).map(({ used }) => used);
  const used = listAt(site?.router.value, "middlewares")
    .map(localName)
    .filter((name) => !switched.includes(name) && name !== site?.destination?.middleware.name);
  const offered = [...catalog.middlewares].filter(
    // The last kind belongs to a redirect site, a path or an exemption.
    ([name, one]) =>
      !one.feature && !one.redirectScheme && !/-(redirect|path-.*-strip|no-aliases|limited)(-\d+)?$/.test(name),
  );
  const boxes = [...new Set([...used, ...offered.map(([name]) => name)])].map((name) =>
    h(
      "label",
      { class: "check" },
      h("input", {
        type: "checkbox",
        name: `middleware:${name}`,
        checked: used.includes(name),
        "data-summary": name,
      }),
      h("span", {}, name, h("small", {}, ` ${catalog.middlewares.get(name)?.type ?? "missing"}`)),
    ),
  );
  /** @type {(kind: string, name?: string) => HTMLElement | null} */
  const edit = (kind, name) =>
    name && !name.endsWith("@internal")
      ? h(
          "a",
          { class: "button", href: page(["editor", "http", `${kind}s`, fullName(name)]) },
          `Edit ${kind}`,
        )
      : null;
  return fold(
    "Advanced",
    "Other middlewares, the router and service",
    h(
      "div",
      { class: "more-fields advanced" },
      boxes.length
        ? h("fieldset", { class: "question" }, h("legend", {}, "Other middlewares"), boxes)
        : null,
      site && !isClone
        ? h(
            "div",
            { class: "buttons" },
            edit("router", site.router.name),
            edit("service", member(site.router.value, "service")),
          )
        : field("Router and service name", input("name"), "Default: from the first domain name"),
    ),
  );
}
