// @ts-check
// Plans a site's middlewares from its switches.

import { call } from "../calls.js";
import { member } from "../form.js";
import { localName } from "./catalog.js";
import { FEATURES, LOGINS, insertInOrder } from "./features.js";
import { InputError } from "./hostnames.js";
import { PARSERS } from "./option-values.js";
import { listAt, pageBody } from "./stored.js";
import { HTML_TYPE, messageOf, visitorPage } from "./visitor-page.js";

/**
 * @typedef {import("./catalog.js").ApiObject} ApiObject
 * @typedef {import("./draft.js").Draft} Draft
 * @typedef {import("./features.js").Feature} Feature
 * @typedef {import("./stored.js").Stored} Stored
 */

export const CALLBACK_PATH = "/oidc/callback";
/** The limit of bcrypt. */
const PASSWORD_BYTES_MAX = 72;

/**
 * Returns a function that updates a router's list of middlewares, and adds the `inherited` ones.
 * @param {Draft} draft
 * @returns {Promise<(names: string[], inherited?: string[]) => string[]>}
 */
export async function planMiddlewares(draft) {
  const { site, values } = draft;
  const known = new Map(draft.catalog.middlewares);
  /** @type {[string | undefined, string | undefined][]} */
  const replacements = [];
  for (const feature of FEATURES) {
    const { used, own, pageService } = site?.features[feature.id] ?? {};
    let name;
    if (values[feature.id])
      name = values[`${feature.id}-use`] || (await planOwn(draft, feature, own));
    if (name) draft.switches.set(name, feature);
    if (name && LOGINS.includes(feature.id)) draft.logins.push(name);
    if (name === used) continue;
    replacements.push([used, name]);
    if (name && !known.has(name)) known.set(name, { feature });
    if (!own || own.name !== used) continue;
    if (isDisposable(feature, own, pageService)) draft.remove(own, pageService);
    else draft.switchedOff.push(own.name);
  }
  planRealm(draft);
  for (const [control, value] of Object.entries(values)) {
    const name = /^middleware:(.*)/.exec(control)?.[1];
    if (name && value !== draft.initial[control])
      replacements.push(value ? [undefined, name] : [name, undefined]);
  }
  /** @type {(names: string[], name?: string) => string[]} */
  const add = (names, name) =>
    name && !names.map(localName).includes(localName(name))
      ? insertInOrder(names, name, (one) => known.get(localName(one)))
      : names;
  return (written, inherited = []) => {
    const names = replacements.reduce(
      (names, [old, name]) =>
        old
          ? names.flatMap((one) => (localName(one) === old ? (name ?? []) : one))
          : add(names, name),
      written,
    );
    const hasOwn = names.some((one) => !inherited.includes(one));
    return hasOwn ? inherited.reduce(add, names) : inherited;
  };
}

/**
 * Keeps the realm of the site's login a name of the site, unless it was chosen by hand.
 * @param {Draft} draft
 */
function planRealm(draft) {
  const { site, address, oldAddress } = draft;
  const own = site?.features.login.own;
  const realm = member(member(own?.value, "basicAuth"), "realm");
  if (own && address && oldAddress?.hosts.includes(realm) && !address.hosts.includes(realm))
    draft.set(own, ["basicAuth", "realm"], address.hosts[0]);
}

/**
 * Tells whether the switch would create the same middleware again. Any other stays in the file when
 * it is switched off, with its users, secrets and exclusions.
 * @param {Feature} feature
 * @param {Stored} own
 * @param {Stored} [pageService]
 */
function isDisposable({ id, kind, options, fixed, page }, own, pageService) {
  const body = pageBody({ own, pageService });
  if (page && (messageOf(page.title, body) ?? body) !== page.message) return false;
  return (
    own.name.endsWith(`-${id}`) &&
    Object.entries(member(own.value, kind) ?? {}).every(([key, value]) => {
      if (page && ["body", "service"].includes(key)) return true;
      const initial = fixed?.[key] ?? options.find((one) => one.key === key)?.initial;
      return initial !== undefined && [value].flat().join(", ") === [initial].flat().join(", ");
    })
  );
}

/**
 * Creates or updates the site's own middleware, and returns its name.
 * @param {Draft} draft
 * @param {Feature} feature
 * @param {Stored | undefined} own
 */
async function planOwn(draft, { id, kind, options, fixed, page }, own) {
  const written = member(own?.value, kind);
  /** @type {ApiObject} The options to write. An undefined one is removed. */
  const changed = {};
  for (const { key, type = "text", missing } of options) {
    const [text, lists] = [draft.values[`${id}-${key}`], `${id}-sourceLists`];
    if (!text && missing && !draft.values[lists] && (!own || draft.isChanged(`${id}-${key}`, lists)))
      throw new InputError(missing, `${id}-${key}`);
    if (own && !draft.isChanged(`${id}-${key}`)) continue;
    /** @type {(text: string) => unknown} */
    const parse = PARSERS[type];
    changed[key] = text ? draft.read(`${id}-${key}`, parse) : undefined;
  }
  if (id === "headers" && options.every(({ key }) => !draft.values[`${id}-${key}`]))
    throw new InputError(
      "Enter a custom header, or turn them off.",
      "headers-customResponseHeaders",
    );
  if (id === "bandwidth" && options.every(({ key }) => !draft.values[`${id}-${key}`]))
    throw new InputError("Enter a download or upload limit, such as 2M.", "bandwidth-download");
  if (id === "waf" && !own && !changed.rules && draft.person.hasWafRules === false)
    throw new InputError("Install the OWASP rules, or enter their directory.", "waf-rules");
  if (page && (!own || draft.isChanged(`${id}-body`)))
    Object.assign(changed, await pageOptions(draft, id, kind, page.title));
  if (id === "login") Object.assign(changed, await loginOptions(draft, written));
  if (id === "sso") Object.assign(changed, callbackOption(draft, written));
  if (!own)
    return draft.create("middlewares", `${draft.name}-${id}`, { [kind]: { ...fixed, ...changed } });
  const updates = Object.entries(changed);
  const removals = updates.filter(([, value]) => value === undefined).length;
  const isEmptied = removals === updates.length && removals === Object.keys(written ?? {}).length;
  if (removals && isEmptied) draft.set(own, [kind], {});
  else for (const [key, value] of updates) draft.set(own, [kind, key], value);
  return own.name;
}

/**
 * Writes the page of a switch. A body that is not such a page is edited as it is.
 * @param {Draft} draft
 * @param {string} id
 * @param {string} kind
 * @param {string} title
 */
async function pageOptions(draft, id, kind, title) {
  const stored = draft.site?.features[id] ?? {};
  const isCustom = stored.own && messageOf(title, pageBody(stored)) === undefined;
  const message = draft.values[`${id}-body`];
  const body = isCustom ? message : visitorPage(title, message);
  if (kind === "respond") return { body };
  if (stored.pageService) return void draft.set(stored.pageService, ["answer", "body"], body);
  const answer = { status: 200, headers: { "Content-Type": HTML_TYPE }, body };
  return { service: await draft.create("services", `${draft.name}-${id}`, { answer }) };
}

/**
 * Keeps the callback below the site's path, unless it was chosen by hand.
 * @param {Draft} draft
 * @param {unknown} written
 */
function callbackOption(draft, written) {
  const url = member(written, "redirectUrl");
  const isMoved =
    draft.address && draft.oldAddress && url === draft.oldAddress.path + CALLBACK_PATH;
  const redirectUrl = (draft.address?.path ?? "") + CALLBACK_PATH;
  return !written || (isMoved && url !== redirectUrl) ? { redirectUrl } : {};
}

/**
 * @param {Draft} draft
 * @param {unknown} written
 */
async function loginOptions(draft, written) {
  const { user, password } = draft.values;
  const before = listAt(written, "users");
  // The API restores each masked hash.
  const users = before.filter((_, index) => !draft.values[`remove-user-${index}`]);
  if (user?.includes(":")) throw new InputError("Enter a username without a colon.", "user");
  if (new TextEncoder().encode(password).length > PASSWORD_BYTES_MAX)
    throw new InputError(`Enter a password of at most ${PASSWORD_BYTES_MAX} bytes.`, "password");
  if (user && password) {
    const at = users.findIndex((entry) => entry.startsWith(`${user}:`));
    users[at < 0 ? users.length : at] = await hashed(draft);
  } else if (user || password || (!users.length && !member(written, "usersFile")))
    throw new InputError("Enter a username and password.", user ? "password" : "user");
  if (!written) return { realm: draft.address?.hosts[0] ?? draft.name, users };
  return users.join() === before.join() ? {} : { users: users.length ? users : undefined };
}

/** @type {WeakMap<AbortSignal, { name: string, password: string, user: string }>} */
const lastHashes = new WeakMap();

/**
 * Hashes the password once per page, so that the diff stays the same.
 * @param {Draft} draft
 * @returns {Promise<string>}
 */
async function hashed({ values: { user: name, password }, signal }) {
  const last = lastHashes.get(signal);
  if (last?.name === name && last.password === password) return last.user;
  const { user } = await call(["hash"], { name, password }, signal);
  lastHashes.set(signal, { name, password, user });
  return user;
}
