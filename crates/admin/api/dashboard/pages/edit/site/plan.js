// @ts-check
// Turns the site form into changes. For an existing site it writes only what the user changed.

import { member } from "../form.js";
import { listed, localName, lookUp } from "./catalog.js";
import {
  ANY_HOST,
  InputError,
  formatRule,
  parseAddress,
  parseRule,
  suggestName,
} from "./hostnames.js";
import { planClone } from "./plan-clone.js";
import { planDestination } from "./plan-destination.js";
import { planMiddlewares } from "./plan-middlewares.js";
import { planRouters } from "./plan-paths.js";
import { planPin, unusedPins } from "./plan-pin.js";
import { planService } from "./plan-service.js";
import { planStaging } from "./plan-staging.js";
import { planTls } from "./plan-tls.js";
import { MONITORED, MONITORED_LATER, MONITORING_MARK, NO_SERVICE, listAt } from "./stored.js";

/**
 * @typedef {import("./catalog.js").ApiObject} ApiObject
 * @typedef {import("./draft.js").Draft} Draft
 * @typedef {import("./stored.js").Stored} Stored
 */

/** Below every default priority, and below the usual catch-all with priority 1. */
const DEFAULT_SITE_PRIORITY = -1;

/**
 * Fills a draft. Throws an `InputError` if the form is incomplete.
 * @param {Draft} draft
 */
export async function planSite(draft) {
  await planAddress(draft);
  if (draft.original) await planClone(draft, draft.original);
  const { site, values } = draft;
  const added = draft.address?.hosts.filter((host) => !draft.oldAddress?.hosts.includes(host));
  if (site && added?.length)
    draft.sharedHosts = (await listed(["sites"], { name: added }, draft.signal)).map(
      (one) => one.hostname,
    );
  const tls = planTls(draft);
  const replacement = await planService(draft);
  const production = replacement ?? member(site?.router.value, "service");
  const service = (await planStaging(draft, production)) ?? replacement;
  const reorder = await planMiddlewares(draft);
  const destination = await planDestination(draft);
  /** @param {Stored} [router] */
  const protection = (router) =>
    reorder(
      listAt(router?.value, "middlewares").filter(
        (one) => localName(one) !== site?.destination?.middleware.name,
      ),
    );
  /** @type {(router?: Stored) => ApiObject} */
  const handling = (router) => ({
    ...(service && { service }),
    middlewares: [...protection(router), ...destination],
  });
  /** @type {ApiObject} */
  const options = {
    ...description(draft),
    ...matching(draft, site?.router),
    ...entryPoints(draft),
    ...handling(site?.router),
    tls,
  };
  /** @param {string} key */
  const option = (key) => (key in options ? options[key] : member(site?.router.value, key));
  const shared = protection(site?.router);
  await planRouters(draft, { ...options, service: option("service") }, shared, reorder);
  if (values.target === "upstream") planPin(draft, "pin", production, site?.service);
  draft.remove(...unusedPins(draft));

  const wantsRedirect = values.https !== "none" && values.redirect;
  const isDecided = draft.isChanged("redirect", "https");
  if (!site?.redirect) {
    if (wantsRedirect && isDecided) await createRedirect(draft, option);
  } else if (!wantsRedirect && isDecided) draft.remove(site.redirect, site.redirectScheme);
  else {
    const hasService = member(site.redirect.value, "service") !== NO_SERVICE;
    draft.update(site.redirect, {
      ...matching(draft, site.redirect),
      ...(hasService && handling(site.redirect)),
    });
  }
}

/**
 * Sets the draft's addresses and name.
 * @param {Draft} draft
 */
async function planAddress(draft) {
  const { site, original, values } = draft;
  draft.oldAddress = site && parseRule(member(site.router.value, "rule") ?? "");
  const isEntered = original || draft.isChanged("address");
  draft.address = isEntered ? draft.read("address", parseAddress) : draft.oldAddress;
  if (site && !original) draft.name = site.router.name;
  else if (draft.address) {
    if (/[@`]/.test(values.name ?? ""))
      throw new InputError("Enter a name without @ or a backtick, such as shop.", "name");
    const wanted = values.name || suggestName(draft.address);
    draft.name = await draft.freeName("routers", wanted, ["", "-http"]);
  }
}

/**
 * Updates the marks in the router's description, and keeps the rest. One asks for periodic checks.
 * The other names the middlewares that are kept on purpose, which are then not reported as unused.
 * @param {Draft} draft
 */
function description(draft) {
  const { site, original, catalog, values } = draft;
  /** @type {string} */
  const written = member(site?.router.value, "description") ?? "";
  const [start, list = ""] = written.split(new RegExp(` ?\\(${catalog.marks.switchedOff}(.*)\\)$`));
  const earlier = original ? [] : [...list.matchAll(/`(.+?)`/g)].map((match) => match[1]);
  const kept = [...new Set([...earlier, ...draft.switchedOff])].filter(
    (name) => !draft.switches.has(name),
  );
  const mark = values.monitor && (values.disabled ? MONITORED_LATER : MONITORED);
  const text = draft.isChanged("monitor", "disabled")
    ? [mark, start.replace(MONITORING_MARK, "")].filter(Boolean).join(": ")
    : start;
  const names = kept.map((name) => `\`${name}\``).join(", ");
  const whole = [text, names && `(${catalog.marks.switchedOff} ${names})`].filter(Boolean).join(" ");
  return whole === written ? {} : { description: whole || undefined };
}

/**
 * Returns a changed rule with its priority. The default priority is the rule's length, so another
 * hostname would let the site overtake a stricter router, such as one for `/admin`.
 * @param {Draft} draft
 * @param {Stored} [router]
 */
function matching({ address, oldAddress: old, sharedHosts }, router) {
  if (!address || (old && formatRule(old) === formatRule(address))) return {};
  const rule = formatRule(address);
  if (address.hosts[0] === ANY_HOST) return { rule, priority: DEFAULT_SITE_PRIORITY };
  /** @param {import("./hostnames.js").Address} address */
  const singles = ({ hosts, path }) =>
    hosts.map((host) => formatRule({ hosts: [host], path }).length);
  const written = Number(member(router?.value, "priority") ?? 0);
  const keepsRoutes =
    old?.path === address.path && old.hosts.some((one) => address.hosts.includes(one));
  const wasPinned = old && old.hosts.length > 1 && singles(old).includes(written);
  if (written && !wasPinned && old?.hosts[0] !== ANY_HOST) return { rule };
  const candidates = keepsRoutes
    ? [
        written || member(router?.value, "rule").length,
        ...singles({ ...address, hosts: sharedHosts }),
      ]
    : singles(address);
  const priority = (address.path ? Math.max : Math.min)(...candidates);
  return { rule, priority: priority === rule.length ? undefined : priority };
}

/**
 * Moves the router between the entry points for HTTP and HTTPS, and keeps any others.
 * @param {Draft} draft
 */
function entryPoints({ site, catalog: { plain, secure }, values, initial }) {
  const isPlain = values.https === "none";
  const [from, to] = isPlain ? [secure, plain] : [plain, secure];
  if (!to || (site && isPlain === (initial.https === "none"))) return {};
  if (!site) return { entryPoints: [to.name] };
  const names = listAt(site.router.value, "entryPoints").map((one) =>
    one === from?.name ? to.name : one,
  );
  return names.length ? { entryPoints: [...new Set(names)] } : {};
}

/**
 * @param {Draft} draft
 * @param {(key: string) => any} option Returns an option of the site's router after the save.
 */
async function createRedirect(draft, option) {
  const { catalog, person, signal } = draft;
  const known = [
    ...(await lookUp("middlewares", ["to-https"], signal)),
    ...catalog.middlewares.values(),
  ];
  const existing = known.find(
    (one) => one.provider === "file" && one.redirectScheme?.scheme === "https",
  );
  const redirectScheme = { scheme: "https", permanent: true };
  const first = existing
    ? localName(existing.name)
    : await draft.create("middlewares", "to-https", { redirectScheme });
  // An editor limited by hosts names the site's service, which then needs its access control.
  await draft.create("routers", `${draft.name}-http`, {
    rule: option("rule"),
    priority: Number(option("priority")) || undefined,
    entryPoints: [catalog.plain?.name],
    service: person.hosts ? option("service") : NO_SERVICE,
    middlewares: [first, ...(person.hosts ? (option("middlewares") ?? []) : [])],
  });
}
