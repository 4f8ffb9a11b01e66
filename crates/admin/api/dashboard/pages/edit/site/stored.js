// @ts-check
// Loads the objects of an existing site, which the API names. A site owns what only it uses.

import { get } from "../../../api.js";
import { ask } from "../calls.js";
import { member, tlsOf } from "../form.js";
import { locate, read } from "../object.js";
import { fullName, localName, lookUp, runtimeNames, withFeature } from "./catalog.js";
import { FEATURES } from "./features.js";
import { InputError, parseRule, splitList } from "./hostnames.js";
import { parseDestination } from "./plan-destination.js";
import { transportOf } from "./plan-pin.js";

/**
 * @typedef {import("./catalog.js").ApiObject} ApiObject
 * @typedef {import("./catalog.js").Kind} Kind
 * @typedef {import("../../sites.js").SiteDefinition} SiteDefinition
 * @typedef {object} Stored An object as its file has it, with secrets masked.
 * @property {Kind} kind
 * @property {string} name
 * @property {string} [file]
 * @property {ApiObject} value
 * @typedef {object} StoredSite
 * @property {Stored} router `root`, with the service and middlewares of the login and `fallback`.
 * @property {Stored} root The router with the site's rule.
 * @property {Stored} [fallback] Its child for the requests that no path takes.
 * @property {{ login: Stored, exempt: Stored, filters: Stored[] }} [gates] The routers for requests
 *   with and without login, and the middlewares that remove identity headers on the latter.
 * @property {{ limited: Stored, unlimited: Stored, middleware?: Stored }} [limit] The routers for
 *   requests with and without the rate limit.
 * @property {StoredStaging} [staging] With it, `router` and `service` stand for production.
 * @property {Stored[]} pins The transports of its services that only pin certificates.
 * @property {Stored[]} customChildren Its children that the form cannot describe.
 * @property {boolean} inheritsTls Whether the entry point turns on HTTPS.
 * @property {Stored} [redirect] The router that redirects HTTP to HTTPS.
 * @property {Stored} [redirectScheme] Its middleware, if nothing else uses it.
 * @property {Stored} [service] Unless it is shared.
 * @property {string[]} serviceMiddlewares
 * @property {Stored} [php]
 * @property {StoredPath[]} paths
 * @property {{ middleware: Stored, url: string, keepsPath: boolean, isPermanent: boolean }} [destination]
 * @property {Record<string, StoredFeature>} features
 * @typedef {{ path: string, router: Stored, service?: Stored, strip?: Stored }} StoredPath
 * @typedef {object} StoredStaging
 * @property {string} target The name of the staging service.
 * @property {Stored} [service] That service, if the form has created it.
 * @property {Stored} [failover] Returns its users to production while it is down.
 * @property {Stored} [split] The service that divides the users.
 * @property {Stored} [router] The router for the listed addresses.
 * @typedef {object} StoredFeature
 * @property {string} [used] The middleware in use.
 * @property {Stored} [own] The one that the form may change.
 * @property {Stored} [pageService] The service with its error page.
 */

export const NO_SERVICE = "noop@internal";
/** A router whose description starts like this is checked periodically. */
export const MONITORED = "Monitored site";
/** Replaces that mark while the site is disabled. */
export const MONITORED_LATER = "Monitored when enabled";
export const MONITORING_MARK = new RegExp(`^(${MONITORED}|${MONITORED_LATER}):? ?`);

/**
 * Returns the routers, services and middlewares that only this site uses.
 * @param {StoredSite} site
 */
export const ownObjects = (site) =>
  [
    site.root,
    site.redirect,
    site.service,
    site.php,
    ...(site.gates ? [site.gates.login, site.gates.exempt, ...site.gates.filters] : []),
    site.fallback,
    ...Object.values(site.limit ?? {}),
    ...[site.staging?.router, site.staging?.split, site.staging?.failover, site.staging?.service],
    ...site.customChildren,
    ...site.paths.flatMap((one) => [one.router, one.service, one.strip]),
    ...Object.values(site.features).flatMap(({ own, pageService }) => [own, pageService]),
    site.destination?.middleware,
    site.redirectScheme,
  ].filter((one) => one !== undefined);

/**
 * @param {StoredFeature} feature
 * @returns {string}
 */
export const pageBody = ({ own, pageService }) =>
  member(member(pageService?.value, "answer") ?? member(own?.value, "respond"), "body") ?? "";

/**
 * @param {Stored | undefined} service
 * @returns {ApiObject[]}
 */
export function serversOf(service) {
  const servers = member(member(service?.value, "loadBalancer"), "servers");
  return Array.isArray(servers) ? servers : [];
}

/**
 * Returns the entries for production and staging.
 * @param {Stored | undefined} split
 * @returns {ApiObject[]}
 */
export const sidesOf = (split) => member(member(split?.value, "weighted"), "services") ?? [];

/**
 * Returns a list option, which files may also write with commas.
 * @param {unknown} value
 * @param {string} key
 * @returns {string[]}
 */
export function listAt(value, key) {
  const found = member(value, key) ?? [];
  return Array.isArray(found) ? found : splitList(String(found));
}

/** @param {unknown} router */
export const parentsOf = (router) => listAt(router, "parentRefs").map(localName);

/**
 * Throws if an object has middlewares that were added by hand. They may be the site's protection.
 * @param {Stored | undefined} object
 * @param {string} [own] The one that the form has added.
 */
export function checkRemovable(object, own) {
  const added = listAt(object?.value, "middlewares").filter((one) => localName(one) !== own);
  if (added.length)
    throw new InputError(
      `The middlewares of \`${object?.name}\` would be lost (${added.join(", ")}). Move them to the site's router first.`,
    );
}

/**
 * Returns the URL of a service that has exactly one server.
 * @param {Stored | undefined} service
 * @returns {string | undefined}
 */
export function onlyServer(service) {
  const servers = serversOf(service);
  return servers.length === 1 ? member(servers[0], "url") : undefined;
}

/**
 * Loads a site, and adds its middlewares to the catalog. Returns `null` if the router is not in an
 * editable file.
 * @param {string} id
 * @param {import("./catalog.js").Catalog} catalog
 * @param {AbortSignal} signal
 * @returns {Promise<StoredSite | null>}
 */
export async function loadSite(id, catalog, signal) {
  const { place } = await get(["http", "routers", id, "source"], {}, signal);
  const { found } = await locate(place, signal);
  if (!id.endsWith("@file") || !found || found.reason) return null;
  const { file } = found;
  const { value, site } = await ask(["files"], { file, site: localName(id) }, signal);
  if (!site) return null;
  /** @type {SiteDefinition} */
  const definition = site;
  const { router: name, middlewares: used } = definition;
  const objects = new SiteObjects(file, member(value, "http"), signal);
  const running = await lookUp("routers", runtimeNames(catalog, "routers", name), signal);
  const { branches, gates, limits, testers, ...tree } = objects.routerTree(definition);
  const { router, fallback, customChildren, redirect } = tree;
  const [first] = listAt(redirect?.value, "middlewares").map(localName);
  const names = [...used, ...FEATURES.map((one) => `${name}-${one.id}`), ...(first ? [first] : [])];
  for (const one of await lookUp("middlewares", names, signal))
    catalog.middlewares.set(localName(one.name), withFeature(catalog, one));

  const serving = [router, ...branches.map((one) => one.router), ...customChildren];
  objects.routers = [...serving, ...gates, ...limits, testers, fallback, redirect].flatMap((one) =>
    one ? runtimeNames(catalog, "routers", one.name) : [],
  );
  const staging = await objects.staging(definition.staging, testers);
  if (staging?.split)
    router.value = { ...router.value, service: member(sidesOf(staging.split)[0], "name") };
  const services = serving.map((one) => localName(member(one.value, "service") ?? ""));
  /** @param {string} name A service that two paths share belongs to neither. */
  const ownService = (name) =>
    services.indexOf(name) === services.lastIndexOf(name)
      ? objects.owned("services", name)
      : undefined;
  const service = await ownService(services[0]);
  const paths = await Promise.all(
    branches.map(async ({ router, path }, index) => {
      const last = listAt(router.value, "middlewares").at(-1) ?? "";
      const strip =
        /-strip(-\d+)?$/.test(last) && !used.includes(last)
          ? await objects.owned("middlewares", last)
          : undefined;
      return { path, router, service: await ownService(services[index + 1]), strip };
    }),
  );
  const middleware =
    services[0] === NO_SERVICE || member(service?.value, "answer")
      ? await objects.owned("middlewares", used.at(-1))
      : undefined;
  const fields = parseDestination(
    middleware?.value,
    parseRule(member(router.value, "rule") ?? "")?.path ?? "",
  );
  const php = await objects.owned("services", member(member(service?.value, "files"), "scripts"));
  /** @type {StoredSite["features"]} */
  const features = {};
  for (const feature of FEATURES) {
    const active = definition.features[feature.id];
    const candidate = active ?? `${name}-${feature.id}`;
    const isMatch = catalog.middlewares.get(candidate)?.feature === feature;
    const own = isMatch ? await objects.owned("middlewares", candidate) : undefined;
    const pageService = await objects.owned(
      "services",
      member(member(own?.value, "errors"), "service"),
    );
    const settings =
      feature.kind === "errors"
        ? member(pageService?.value, "answer")
        : member(own?.value, feature.kind);
    features[feature.id] = { used: active, ...(settings !== undefined && { own, pageService }) };
  }
  const hasOwnScheme = redirect && /^to-https(-\d+)?$/.test(first);
  const redirectScheme = hasOwnScheme ? await objects.owned("middlewares", first) : undefined;
  const inheritsTls = running.some(({ tls }) => tls) && !tlsOf(router.value);
  const [target] = await lookUp("services", listAt(router.value, "service"), signal);
  const serviceMiddlewares = target?.middlewares ?? [];
  const [login, exempt] = gates;
  return {
    ...tree,
    gates: exempt && { login, exempt, filters: await objects.identityFilters(exempt, used) },
    pins: objects.pins([service, ...paths.map((one) => one.service)]),
    staging,
    limit: await objects.rateLimit(limits),
    inheritsTls,
    redirectScheme,
    service,
    serviceMiddlewares,
    php,
    paths,
    destination: middleware && fields ? { middleware, ...fields } : undefined,
    features,
  };
}

/** Decides which objects belong to one site. */
class SiteObjects {
  /** @type {string[]} The names of the site's routers in the API. */
  routers = [];

  /**
   * @param {string} file The router's file.
   * @param {unknown} http Its `http` section.
   * @param {AbortSignal} signal
   */
  constructor(file, http, signal) {
    this.file = file;
    this.http = http;
    this.signal = signal;
  }

  /**
   * @param {Kind} kind
   * @param {string} name
   * @returns {Stored | undefined}
   */
  inFile(kind, name) {
    const all = member(this.http, kind) ?? {};
    return Object.hasOwn(all, name) ? { kind, name, file: this.file, value: all[name] } : undefined;
  }

  /** @param {SiteDefinition} definition */
  routerTree({ router, routers, paths }) {
    /** @param {(string | null)[]} names */
    const stored = (...names) => names.flatMap((one) => (one && this.inFile("routers", one)) || []);
    const [root, fallback] = stored(router, routers.fallback);
    const gates = stored(routers.login, routers.exempt);
    const service = member(fallback?.value, "service");
    const names = [root, gates[0], fallback].flatMap((one) => listAt(one?.value, "middlewares"));
    const value = { ...root.value, service, middlewares: [...new Set(names)] };
    return {
      router: fallback ? { ...root, value } : { ...root },
      root,
      gates,
      limits: stored(routers.limited, routers.unlimited),
      testers: stored(routers.staging).at(0),
      redirect: stored(routers.redirect).at(0),
      fallback,
      customChildren: stored(...routers.custom),
      branches: paths.map(({ path, router }) => ({ path, router: stored(router)[0] })),
    };
  }

  /**
   * @param {Stored} exempt
   * @param {string[]} shared The middlewares of the whole site.
   */
  async identityFilters(exempt, shared) {
    const names = listAt(exempt.value, "middlewares").filter((one) => !shared.includes(one));
    const headers = await this.owned("middlewares", names[0]);
    const aliases = await this.owned("middlewares", names[1]);
    return headers?.value.headers && aliases?.value.filterRequest ? [headers, aliases] : [];
  }

  /**
   * A split or failover that another router uses is an ordinary service to the form.
   * @param {SiteDefinition["staging"]} found
   * @param {Stored | undefined} router
   * @returns {Promise<StoredStaging | undefined>}
   */
  async staging(found, router) {
    const split = await this.owned("services", found?.split);
    if (!found || (found.split ? !split : !router)) return undefined;
    const failover = await this.owned("services", found.failover);
    if (found.failover && !failover) return { target: found.failover, split, router };
    const service = found.hasOwnService ? await this.owned("services", found.service) : undefined;
    return { target: found.service, service, failover, split, router };
  }

  /** @param {Stored[]} routers */
  async rateLimit([limited, unlimited]) {
    if (!limited) return undefined;
    const name = listAt(limited.value, "middlewares").find((one) =>
      member(this.inFile("middlewares", localName(one))?.value, "rateLimit"),
    );
    return { limited, unlimited, middleware: await this.owned("middlewares", name) };
  }

  /** @param {(Stored | undefined)[]} services */
  pins(services) {
    return [...new Set(services.map((one) => transportOf(one?.value)))]
      .flatMap((name) => this.inFile("serversTransports", name) ?? [])
      .filter(({ value }) => Object.keys(value ?? {}).sort().join() === "peerCertSANs,rootCAs");
  }

  /**
   * Returns an object if it is editable and only this site uses it.
   * @param {Kind} kind
   * @param {string | null | undefined} reference
   */
  async owned(kind, reference) {
    const name = localName(reference ?? "");
    if (!name || name.includes("@")) return undefined;
    // This `usedBy` includes routers that use it through chains and other services.
    const [object] = await get(["status", kind], { name: fullName(name) }, this.signal);
    /** @type {string[]} */
    const users = object?.usedBy ?? [];
    if (!object || users.some((one) => !this.routers.includes(one))) return undefined;
    /** @type {{ file?: string, value: ApiObject }} */
    const { file, value } =
      this.inFile(kind, name) ?? (await read(["http", kind, object.name], this.signal));
    return file ? { kind, name, file, value } : undefined;
  }
}
