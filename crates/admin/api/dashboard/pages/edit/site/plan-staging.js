// @ts-check
// Plans a site's staging: a sticky `weighted` service for a share of the users, or a child router
// for listed addresses. Both choose a side only after the site's middlewares have run.

import { qualify } from "../../../format.js";
import { member } from "../form.js";
import { fullName, localName, lookUp } from "./catalog.js";
import { formatExemptions } from "./exemption-rule.js";
import { InputError, splitList } from "./hostnames.js";
import { parseRanges } from "./ip-ranges.js";
import { parseHealthPath } from "./option-values.js";
import { hasSecret, withNumbers } from "./plan-clone.js";
import { SERVICE_NAME, newServer } from "./plan-upstreams.js";
import { checkRemovable, listAt } from "./stored.js";

/**
 * @typedef {import("./draft.js").Draft} Draft
 * @typedef {import("./stored.js").StoredStaging} StoredStaging
 */

/**
 * Returns the site's service, if the site has or had staging.
 * @param {Draft} draft
 * @param {string} production
 * @returns {Promise<string | undefined>}
 */
export async function planStaging(draft, production) {
  const { site, values } = draft;
  const stored = site?.staging;
  const isOn = values.staging && values.target === "upstream";
  const isSplit = isOn && values["staging-for"] === "share";
  if (!isSplit) {
    checkRemovable(stored?.split);
    draft.remove(stored?.split);
  }
  if (!isOn || !values["staging-health"]) draft.remove(stored?.failover);
  if (!isOn) {
    if (stored && values.promote) return promote(draft, stored, production);
    draft.remove(stored?.service);
    return stored && production;
  }
  if (!production) throw new InputError("Enter an upstream.");
  let side = await planServers(draft, production);
  if (values["staging-health"])
    // Unlike a health check on the split, this needs none on production.
    side = await draft.upsert(stored?.failover, "services", "staging", {
      description: draft.catalog.marks.staging,
      failover: {
        ...member(stored?.failover?.value, "failover"),
        service: side,
        fallback: production,
      },
    });
  if (isSplit) return planSplit(draft, production, side);
  draft.stagingRouter = {
    ...startNote(draft),
    ...(draft.isChanged("staging", "staging-for", "staging-ranges") && {
      rule: draft.read("staging-ranges", addressRule),
    }),
    service: side,
  };
  return production;
}

/**
 * @param {Draft} draft
 * @param {string[]} parentRefs
 * @param {(names: string[]) => string[]} inherit Updates the middlewares of a child router.
 */
export async function planStagingRouter(draft, parentRefs, inherit) {
  const stored = draft.site?.staging?.router;
  if (!draft.stagingRouter) return draft.remove(stored);
  /** @param {string} name */
  const isCache = (name) =>
    draft.catalog.middlewares.get(localName(name))?.httpCache ||
    draft.created.some((one) => one.name === name && one.value.httpCache);
  await draft.upsert(stored, "routers", "staging", {
    ...draft.stagingRouter,
    parentRefs,
    // Above the site's other requests, and below its paths.
    ...(!stored && { priority: 2 }),
    // A cache here would keep the responses that production gives while staging is down.
    middlewares: inherit(listAt(stored?.value, "middlewares")).filter((one) => !isCache(one)),
  });
}

/**
 * Returns the description with the time from which the site's page compares the sides.
 * @param {Draft} draft
 */
function startNote(draft) {
  if (!draft.isChanged("staging", "staging-server", "staging-for", "staging-share")) return {};
  const now = new Date(Date.now() + draft.catalog.clockOffset);
  return { description: `${draft.catalog.marks.staging} Since ${now.toISOString().replace(/\.\d+/, "")}` };
}

/** @param {string} text */
function addressRule(text) {
  const ranges = [...new Set(parseRanges(text))];
  if (!ranges.length)
    throw new InputError("Enter each address for staging like 192.0.2.7 or 192.0.2.0/24.");
  return formatExemptions({ paths: [], ranges });
}

/**
 * @param {Draft} draft
 * @param {string} production
 * @param {string} side
 */
async function planSplit(draft, production, side) {
  const stored = draft.site?.staging?.split;
  const isEntered = !stored || draft.isChanged("staging-share");
  const text = draft.values["staging-share"].replace(/ ?%$/, "");
  if (isEntered && !/^[1-9]\d?$/.test(text))
    throw new InputError(
      "Enter the share of users as a whole number from 1 to 99.",
      "staging-share",
    );
  const services = [
    { name: production, weight: 100 - Number(text) },
    { name: side, weight: Number(text) },
  ];
  if (!stored) {
    // With a new name, the cookies of an earlier trial select nothing.
    const cookie = { name: `side-${Date.now().toString(36)}`, httpOnly: true, sameSite: "lax" };
    const options = { ...startNote(draft), weighted: { services, sticky: { cookie } } };
    return draft.create("services", `${draft.name}-split`, options);
  }
  draft.update(stored, startNote(draft));
  services.forEach(({ name, weight }, index) => {
    draft.assign(stored, ["weighted", "services", index, "name"], name);
    if (isEntered) draft.assign(stored, ["weighted", "services", index, "weight"], weight);
  });
  return stored.name;
}

/**
 * Returns the name of the staging service.
 * @param {Draft} draft
 * @param {string} production
 */
async function planServers(draft, production) {
  const stored = draft.site?.staging?.service;
  const addresses = splitList(draft.values["staging-server"]);
  if (!addresses.length) throw new InputError("Enter the upstream for staging.", "staging-server");
  if (addresses.some((one) => SERVICE_NAME.test(one))) {
    const name = localName(addresses[0]);
    if (addresses.length > 1 || [localName(production), stored?.name].includes(name))
      throw new InputError(
        "For staging, enter hosts with ports, or one other service.",
        "staging-server",
      );
    const [found] = await lookUp("services", [name], draft.signal);
    if (!found && draft.isChanged("staging", "staging-server"))
      throw new InputError(`The service \`${addresses[0]}\` does not exist.`, "staging-server");
    draft.remove(stored);
    return name;
  }
  const servers = draft.read("staging-server", () =>
    addresses.map((one) => newServer(one, draft.address?.path)),
  );
  const middlewares = await sharedMiddlewares(draft, production, stored);
  if (!stored) {
    // The name stays when staging becomes production.
    const color = /-green(-\d+)?$/.test(localName(production)) ? "blue" : "green";
    return draft.create("services", `${draft.name}-${color}`, {
      description: draft.catalog.marks.stagingServers,
      loadBalancer: { ...balancerOptions(draft), servers, healthCheck: healthOptions(draft) },
      middlewares,
    });
  }
  draft.update(stored, { middlewares });
  if (draft.isChanged("staging-server")) draft.set(stored, ["loadBalancer", "servers"], servers);
  if (draft.isChanged("staging-health", "staging-health-path"))
    draft.assign(stored, ["loadBalancer", "healthCheck"], healthOptions(draft));
  return stored.name;
}

/** @param {Draft} draft */
function healthOptions(draft) {
  if (!draft.values["staging-health"]) return undefined;
  const path = draft.read("staging-health-path", parseHealthPath);
  return { ...(path ? { path, followRedirects: false } : { mode: "tcp" }), interval: "2s" };
}

/**
 * Returns the options of production's load balancer, without its servers.
 * @param {Draft} draft
 * @returns {Record<string, unknown>}
 */
function balancerOptions({ site }) {
  const entries = Object.entries(member(site?.service?.value, "loadBalancer") ?? {})
    .filter(([key]) => !/^servers$/i.test(key))
    .map(([key, value]) => [key.replace(/^healthcheck$/i, "healthCheck"), value]);
  if (hasSecret(entries))
    throw new InputError(
      `The form cannot copy the secrets of \`${site?.service?.name}\`. Create a service for staging, and enter its name.`,
    );
  return withNumbers(Object.fromEntries(entries));
}

/**
 * Returns the middlewares of the production service, and then those that only staging has.
 * @param {Draft} draft
 * @param {string} production
 * @param {import("./stored.js").Stored} [staging]
 */
async function sharedMiddlewares({ signal }, production, staging) {
  const [found] = await lookUp("services", [production], signal);
  const wanted = listAt(found, "middlewares").map((one) => localName(qualify(one, found.name)));
  const own = listAt(staging?.value, "middlewares").map(localName);
  return wanted.every((one) => own.includes(one)) ? own : [...new Set([...wanted, ...own])];
}

/**
 * Returns the middlewares of a service, and of all services that respond for it.
 * @param {Draft} draft
 * @param {string} root
 */
async function nestedMiddlewares({ signal }, root) {
  const names = new Set([localName(root)]);
  /** @type {Set<string>} */
  const middlewares = new Set();
  for (const name of names) {
    const [found] = await lookUp("services", [name], signal);
    if (!found) continue;
    const { weighted, highestRandomWeight, failover, mirroring } = found;
    /** @type {{name: string}[]} */
    const listed = (weighted ?? highestRandomWeight)?.services ?? [];
    const children = [failover?.service, failover?.fallback, mirroring?.service].filter(Boolean);
    for (const child of [...children, ...listed.map((one) => one.name)])
      names.add(localName(qualify(child, found.name)));
    for (const one of listAt(found, "middlewares"))
      middlewares.add(localName(qualify(one, found.name)));
  }
  return [...middlewares];
}

/**
 * Makes staging the site's service. Its other name also empties the site's cache.
 * @param {Draft} draft
 * @param {StoredStaging} staging
 * @param {string} production
 */
async function promote(draft, { service, target }, production) {
  const middlewares = await sharedMiddlewares(draft, production, service);
  const kept = [...middlewares, ...(await nestedMiddlewares(draft, target))];
  const lost = (await nestedMiddlewares(draft, production)).filter((one) => !kept.includes(one));
  if (lost.length)
    throw new InputError(
      `\`${fullName(target)}\` lacks the middlewares below production (${lost.join(", ")}). Add them first.`,
    );
  if (service) {
    draft.update(service, { description: undefined, middlewares });
    const options = { healthCheck: undefined, ...balancerOptions(draft) };
    // Staging may trust another certificate.
    for (const [key, value] of Object.entries(options))
      if (!/^serversTransport$/i.test(key)) draft.assign(service, ["loadBalancer", key], value);
  } else {
    const present = await sharedMiddlewares(draft, target);
    const missing = middlewares.filter((one) => !present.includes(one));
    if (missing.length)
      throw new InputError(
        `\`${fullName(target)}\` lacks the middlewares of production (${missing.join(", ")}). Add them first.`,
      );
  }
  draft.remove(draft.site?.service);
  return target;
}
