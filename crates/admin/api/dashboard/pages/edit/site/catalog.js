// @ts-check
// The existing objects that a site can use.

import { get, list } from "../../../api.js";
import { FEATURES } from "./features.js";

/**
 * @typedef {Record<string, any>} ApiObject An object as the API or a file has it.
 * @typedef {"routers" | "services" | "middlewares" | "serversTransports"} Kind
 * @typedef {object} Catalog
 * @property {ApiObject | undefined} secure The entry point for HTTPS.
 * @property {ApiObject | undefined} plain The entry point for HTTP.
 * @property {Map<string, ApiObject>} middlewares By the name that a file uses for them.
 * @property {string[]} entryPoints
 * @property {ApiObject[]} services
 * @property {import("../../address-lists.js").AddressList[]} addressLists
 * @property {string[]} certified The names of valid certificates that no resolver manages.
 * @property {string} clientAddress The user's, as Ferrovia sees it.
 * @property {number} clockOffset The milliseconds by which Ferrovia's clock is ahead.
 * @property {string[]} publicResolvers The certificate resolvers that use a public CA.
 * @property {string[]} perPathKinds The middleware types that must run after a path is chosen.
 * @property {string[]} perPathMiddlewares The existing middlewares of those types.
 * @property {Record<string, string[]>} identityHeaders By login: the headers that name the user.
 * @property {Record<string, string>} features By middleware: the switch that stands for it.
 * @property {Record<string, string>} marks By role: the start of an object's `description`.
 */

const LISTED_MAX = 500;

/** @param {string} name */
export const localName = (name) => name.replace(/@(file|traefikee)$/, "");

/** @param {string} name */
export const fullName = (name) => (name.includes("@") ? name.replace(/@traefikee$/, "@file") : `${name}@file`);

/**
 * @param {string[]} path
 * @param {object} parameters
 * @param {AbortSignal} signal
 * @returns {Promise<ApiObject[]>}
 */
export const listed = async (path, parameters, signal) =>
  (await list(path, { per_page: LISTED_MAX, ...parameters }, signal)).items;

/**
 * Returns those of the named objects that exist.
 * @param {Kind} kind
 * @param {string[]} names
 * @param {AbortSignal} signal
 * @returns {Promise<ApiObject[]>}
 */
export async function lookUp(kind, names, signal) {
  // The API has no list of transports.
  if (!names.length || kind === "serversTransports") return [];
  // Traefik's lists cannot be filtered by exact name.
  /** @type {ApiObject[]} */
  const found = await get(["status", kind], { name: names.map(fullName) }, signal);
  return Promise.all(found.map(({ name }) => get(["http", kind, name], {}, signal)));
}

/**
 * Returns the names under which the API may list an object. Entry points with defaults split a
 * router, and prefix its name.
 * @param {Catalog} catalog
 * @param {Kind} kind
 * @param {string} name
 */
export const runtimeNames = ({ entryPoints }, kind, name) =>
  [name, ...(kind === "routers" ? entryPoints.map((one) => `${one}-${name}`) : [])].map(fullName);

/**
 * @param {AbortSignal} signal
 * @returns {Promise<Catalog>}
 */
export async function loadCatalog(signal) {
  const paths = [["entrypoints"], ["http", "middlewares"], ["http", "services"], ["certificates"]];
  const [facts, addressLists, [entryPoints, middlewares, services, certificates]] = await Promise.all([
    get(["edit", "site-form"], {}, signal),
    get(["address-lists"], {}, signal),
    Promise.all(paths.map((path) => listed(path, {}, signal))),
  ]);
  /** @param {ApiObject} object */
  const isUsable = ({ name, status }) => status !== "disabled" && !name.endsWith("@internal");
  const tcp = entryPoints.filter(({ address }) => !address.endsWith("/udp"));
  /** @type {(port: RegExp, names: RegExp) => ApiObject | undefined} */
  const find = (port, names) =>
    tcp.find(({ address }) => port.test(address)) ?? tcp.find(({ name }) => names.test(name));
  const secure = find(/:443\b/, /^(web-?secure|https)$/i) ?? tcp.find(({ http }) => http?.tls);
  const plain = find(/:80\b/, /^(web|http)$/i);
  return {
    ...facts,
    addressLists,
    clockOffset: Date.parse(facts.time) - Date.now() || 0,
    entryPoints: tcp.map(({ name }) => name),
    secure,
    plain: plain === secure ? undefined : plain,
    middlewares: new Map(
      middlewares.filter(isUsable).map((one) => [localName(one.name), withFeature(facts, one)]),
    ),
    services: services.filter(isUsable),
    certified: certificates
      .filter(({ resolver, notAfter }) => !resolver && Date.parse(notAfter) > Date.now())
      .flatMap(({ commonName, sans }) => [commonName, ...(sans ?? [])]),
  };
}

/**
 * Adds the switch that stands for a middleware, if any.
 * @param {Pick<Catalog, "features">} catalog
 * @param {ApiObject} middleware
 */
export const withFeature = ({ features }, middleware) => ({
  ...middleware,
  feature: FEATURES.find(({ id }) => id === features[middleware.name]),
});

/**
 * @param {Catalog} catalog
 * @param {string} host
 */
export const hasCertificate = ({ certified }, host) =>
  certified.includes(host) || certified.includes(host.replace(/^[^.]+/, "*"));
