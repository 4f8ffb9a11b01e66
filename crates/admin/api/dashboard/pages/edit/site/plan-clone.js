// @ts-check
// Copies a site's objects, so that a clone also keeps what the form cannot show, such as TLS
// options. The form's changes then apply to the copies.

import { member } from "../form.js";
import { localName } from "./catalog.js";
import { InputError, parseRule } from "./hostnames.js";
import { checkRemovable, listAt, ownObjects, parentsOf } from "./stored.js";

/**
 * @typedef {import("./stored.js").Stored} Stored
 * @typedef {import("./stored.js").StoredSite} StoredSite
 */

/** @type {Record<string, string>} The options that refer to objects, and the kinds of those. */
const REFERENCES = {
  "routers.service": "services",
  "routers.middlewares": "middlewares",
  "routers.parentrefs": "routers",
  "middlewares.errors.service": "services",
  "services.files.scripts": "services",
};

/**
 * Returns the part of a site that can be copied. The API masks secrets, so the clone shares the
 * objects that have one. It has no staging.
 * @param {StoredSite} site
 * @returns {StoredSite}
 */
export function cloneTemplate(site) {
  if (!parseRule(member(site.router.value, "rule") ?? "") || site.customChildren.length)
    throw new InputError("A site with a custom rule or custom child routers cannot be cloned.");
  if (site.paths.some((one) => !parentsOf(one.router.value).length))
    throw new InputError("Save this site once before you clone it, to update its paths.");
  const features = Object.entries(site.features).map(([id, feature]) => [
    id,
    feature.used && !hasSecret(feature) ? feature : { used: feature.used },
  ]);
  const template = { ...site, redirectScheme: undefined, features: Object.fromEntries(features) };
  if (site.staging) {
    checkRemovable(site.staging.split);
    const key = site.fallback ? "fallback" : "root";
    const serving = site.fallback ?? site.root;
    const service = member(site.router.value, "service");
    template[key] = { ...serving, value: { ...serving.value, service } };
    template.staging = undefined;
  }
  if (hasSecret([site.service, site.php])) template.service = template.php = undefined;
  template.paths = site.paths.map((one) =>
    hasSecret(one.service) ? { ...one, service: undefined } : one,
  );
  return template;
}

/** @param {unknown} value */
export const hasSecret = (value = null) => JSON.stringify(value).includes("***");

/**
 * Adds the copies to the draft, and makes them its site.
 * @param {import("./draft.js").Draft} draft
 * @param {StoredSite} template
 */
export async function planClone(draft, template) {
  const site = structuredClone(template);
  const objects = ownObjects(site);
  const prefix = template.root.name;
  const middlewares = new Map(draft.catalog.middlewares);
  /** @type {Map<string, string>} */
  const names = new Map();
  for (const object of objects) {
    const { kind, name } = object;
    const rest = `${name}-`.startsWith(`${prefix}-`) ? name.slice(prefix.length) : `-${name}`;
    object.name = await draft.freeName(kind, draft.name + rest);
    draft.created.push(object);
    names.set(`${kind}/${name}`, object.name);
    if (kind === "middlewares") middlewares.set(object.name, middlewares.get(name) ?? { name });
  }
  /** @type {(kind: string, name: string) => string} */
  const rename = (kind, name) => names.get(`${kind}/${localName(name)}`) ?? name;
  site.router.name = site.root.name;
  for (const object of new Set([site.router, ...objects]))
    object.value = copyValue(object.value, object.kind, rename);
  for (const feature of Object.values(site.features))
    feature.used &&= rename("middlewares", feature.used);
  for (const object of objects) draft.set(object, [], withNumbers(object.value));
  const description = member(site.fallback?.value, "description");
  if (site.fallback && description?.endsWith(` ${prefix}.`))
    draft.set(site.fallback, ["description"], description.replace(/\S+$/, `${draft.name}.`));
  draft.site = site;
  draft.catalog = { ...draft.catalog, middlewares };
}

/**
 * @param {any} value
 * @param {string} path
 * @param {(kind: string, name: string) => string} rename
 * @returns {any}
 */
function copyValue(value, path, rename) {
  if (!(value instanceof Object) || Array.isArray(value)) return value;
  const entries = Object.entries(value).map(([key, child]) => {
    const option = `${path}.${key.toLowerCase()}`;
    const kind = REFERENCES[option];
    if (!kind || !child) return [key, copyValue(child, option, rename)];
    if (kind === "services") return [key, rename(kind, child)];
    return [key, listAt(value, key).map((name) => rename(kind, name))];
  });
  return Object.fromEntries(entries);
}

/**
 * The API has numbers and booleans as strings, which the file would quote.
 * @param {unknown} options
 */
export const withNumbers = (options) =>
  JSON.parse(JSON.stringify(options), (_, value) =>
    typeof value === "string" && /^(true|false|0|-?[1-9]\d{0,9})$/.test(value)
      ? JSON.parse(value)
      : value,
  );
