// @ts-check
// Plans a site's router. With paths it is their parent, so that they share its protection.

import { member } from "../form.js";
import { fullName, localName } from "./catalog.js";
import { rowIds } from "./draft.js";
import { ANY_PATH, InputError, formatPathRule, parsePath, suggestName } from "./hostnames.js";
import { hasExemptions, planGates, splitAtLogin } from "./plan-exemptions.js";
import { planPin } from "./plan-pin.js";
import { planRateLimit } from "./plan-rate-limit.js";
import { planStagingRouter } from "./plan-staging.js";
import { SERVICE_NAME, newServer } from "./plan-upstreams.js";
import { listAt, onlyServer, parentsOf } from "./stored.js";

/**
 * @typedef {import("./draft.js").Draft} Draft
 * @typedef {{ id: number, name: string, path: string, stored?: import("./stored.js").StoredPath }} PathRow
 */

/**
 * @param {Draft} draft
 * @param {Record<string, any>} options The options to write if the site is one router.
 * @param {string[]} shared Those of its middlewares that also apply to paths.
 * @param {(names: string[], inherited: string[]) => string[]} reorder Updates a path's middlewares.
 */
export async function planRouters(draft, options, shared, reorder) {
  const { site, name } = draft;
  const hasFallback = options.service && isParent(draft);
  const onRoot = hasFallback ? parentMiddlewares(draft, shared) : options.middlewares;
  /** @param {string[]} names */
  const remaining = (names) => names.filter((one) => !isListed(onRoot, one));
  const { ahead, gated } = splitAtLogin(draft, onRoot);
  const root = hasFallback ? { ...options, service: undefined, middlewares: ahead } : options;
  if (site) draft.update(site.root, root);
  else await draft.create("routers", name, root);
  const parentRefs = await planRateLimit(draft, await planGates(draft, gated, reorder));
  /** @param {string[]} own */
  const inherit = (own) => remaining(reorder(own, shared));
  await planPaths(draft, parentRefs, inherit);
  await planStagingRouter(draft, parentRefs, inherit);

  const handling = { service: options.service, middlewares: remaining(options.middlewares) };
  if (!hasFallback) draft.remove(site?.fallback);
  else if (site?.fallback) draft.update(site.fallback, { parentRefs, ...handling });
  else
    await draft.create("routers", `${name}-other-paths`, {
      description: `${draft.catalog.marks.fallback} Add access control to the router ${name}.`,
      parentRefs,
      rule: ANY_PATH,
      priority: 1,
      ...handling,
    });
}

/** @type {(names: string[], name: string) => boolean} */
const isListed = (names, name) => names.map(localName).includes(localName(name));

/**
 * A site without paths is one router, unless that would lose something written by hand.
 * @param {Draft} draft
 */
function isParent({ site, values, stagingRouter }) {
  const isCustom = Object.entries(site?.fallback?.value ?? {}).some(
    ([key, value]) =>
      !/^(description|parentRefs|priority|service|middlewares)$/i.test(key) && value !== ANY_PATH,
  );
  const hasChildren = Boolean(rowIds(values, "path").length || site?.customChildren.length);
  return isCustom || hasChildren || hasExemptions(values) || Boolean(values.limit || stagingRouter);
}

/**
 * Returns the middlewares that run before a path is chosen. Each child lists the others.
 * @param {Draft} draft
 * @param {string[]} names
 */
function parentMiddlewares({ site, catalog, created }, names) {
  /** @type {(name: string, chains?: string[]) => boolean} */
  const isPerPath = (name, chains = []) => {
    const planned = created.find((one) => one.kind === "middlewares" && one.name === name);
    if (planned) return catalog.perPathKinds.some((kind) => member(planned.value, kind));
    const known = catalog.middlewares.get(localName(name));
    if (!known || chains.includes(name)) return true;
    /** @type {string[]} */
    const members = known.chain?.middlewares ?? [];
    return (
      catalog.perPathMiddlewares.includes(fullName(known.name)) ||
      members.some((one) => isPerPath(one, [...chains, name]))
    );
  };
  // Children that the form does not write need what the parent has, and any new check.
  const wasParent = site?.fallback || site?.customChildren.length;
  const parents = wasParent ? [site?.root, site?.gates?.login] : [];
  const kept = parents.flatMap((router) => listAt(router?.value, "middlewares"));
  const existing = wasParent ? listAt(site?.router.value, "middlewares") : names;
  const first = names.findIndex((one) => isPerPath(one) && !isListed(kept, one));
  return names.filter(
    (one, at) =>
      first < 0 || at < first || isListed(kept, one) || !(isListed(existing, one) || isPerPath(one)),
  );
}

/**
 * @param {Draft} draft
 * @param {string[]} parentRefs
 * @param {(names: string[]) => string[]} inherit Updates the middlewares of a path.
 */
async function planPaths(draft, parentRefs, inherit) {
  const { site, address, values } = draft;
  const ids = rowIds(values, "path");
  site?.paths.forEach(
    ({ router, service, strip }, id) => ids.includes(id) || draft.remove(router, service, strip),
  );
  const paths = ids.map((id) => draft.read(`path-${id}`, parsePath));
  for (const [index, id] of ids.entries()) {
    const [path, stored] = [paths[index], site?.paths[id]];
    if (paths.indexOf(path) < index) throw new InputError(
      `\`${path}\` is listed twice.`,
      `path-${id}`,
    );
    if (address && !path.startsWith(`${address.path}/`))
      throw new InputError(
        `The paths of this site must start with \`${address.path}/\`.`,
        `path-${id}`,
      );
    if (path !== stored?.path) draft.addedPaths.push(path);
    const name = stored?.router.name ?? `${draft.name}-path-${suggestName({ hosts: [""], path })}`;
    const row = { id, name, path, stored };
    const own = listAt(stored?.router.value, "middlewares").filter(
      (one) => localName(one) !== stored?.strip?.name,
    );
    // The cache and the checks must see the whole path.
    const middlewares = [...inherit(own), ...(await planStrip(draft, row))];
    const options = {
      parentRefs,
      rule: formatPathRule(path),
      service: await planUpstream(draft, row),
      middlewares,
    };
    planPin(draft, `path-pin-${id}`, options.service, stored?.service);
    if (stored) draft.update(stored.router, options);
    else await draft.create("routers", name, { description: draft.catalog.marks.path, ...options });
    if (!stored || parentsOf(stored.router.value).length) continue;
    if (!member(stored.router.value, "description"))
      draft.set(stored.router, ["description"], draft.catalog.marks.path);
    draft.convertedPaths.push(path);
    for (const key of ["priority", "entryPoints", "tls", "observability"])
      if (member(stored.router.value, key) !== undefined) draft.set(stored.router, [key], undefined);
  }
}

/**
 * Returns the name of the path's service.
 * @param {Draft} draft
 * @param {PathRow} row
 */
async function planUpstream(draft, { id, name, path, stored }) {
  const [text, current] = [
    draft.values[`path-server-${id}`],
    member(stored?.router.value, "service"),
  ];
  if (!text) throw new InputError(`Enter an upstream for \`${path}\`.`, `path-server-${id}`);
  if (
    !draft.isChanged(`path-${id}`, `path-server-${id}`, `path-strip-${id}`) ||
    (SERVICE_NAME.test(text) && localName(text) === localName(current ?? ""))
  )
    return current;
  const prefix = draft.values[`path-strip-${id}`] ? "" : path;
  const server =
    !SERVICE_NAME.test(text) && draft.read(`path-server-${id}`, (url) => newServer(url, prefix));
  if (server && stored?.service && onlyServer(stored.service)) {
    for (const [key, value] of Object.entries(server))
      draft.assign(stored.service, ["loadBalancer", "servers", 0, key], value);
    return current;
  }
  if (listAt(stored?.service?.value, "middlewares").length)
    throw new InputError(
      `Another service would lack the middlewares of \`${current}\`. Edit that service instead.`,
    );
  draft.remove(stored?.service);
  return server
    ? draft.create("services", name, { loadBalancer: { servers: [server] } })
    : localName(text);
}

/**
 * Returns the middleware that removes the path from requests, if there is one.
 * @param {Draft} draft
 * @param {PathRow} row
 */
async function planStrip(draft, { id, name, path, stored }) {
  if (!draft.values[`path-strip-${id}`]) {
    draft.remove(stored?.strip);
    return [];
  }
  if (!stored?.strip)
    return [
      await draft.create("middlewares", `${name}-strip`, { stripPrefix: { prefixes: [path] } }),
    ];
  if (path !== stored.path) draft.set(stored.strip, ["stripPrefix", "prefixes"], [path]);
  return [stored.strip.name];
}
