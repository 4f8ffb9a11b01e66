// @ts-check
// Plans a site's paths. Each is a router with the site's hostnames, TLS settings and middlewares.

import { member } from "../form.js";
import { localName } from "./catalog.js";
import { rowIds } from "./draft.js";
import { InputError, formatPathRule, formatRule, parsePath, suggestName } from "./hostnames.js";
import { SERVICE_NAME, newServer } from "./plan-upstreams.js";
import { listAt, onlyServer } from "./stored.js";

/**
 * @typedef {import("./draft.js").Draft} Draft
 * @typedef {{ id: number, name: string, path: string, stored?: import("./stored.js").StoredPath }} PathRow
 */

/**
 * @param {Draft} draft
 * @param {(key: string) => any} option Returns an option of the site's router after the save.
 * @param {(names: string[]) => string[]} inherit Adds the site's middlewares to those of a path.
 */
export async function planPaths(draft, option, inherit) {
  const { site, address, values } = draft;
  if (!address) return;
  const ids = rowIds(values, "path");
  site?.paths.forEach(
    ({ router, service, strip }, id) => ids.includes(id) || draft.remove(router, service, strip),
  );
  const paths = ids.map((id) => parsePath(values[`path-${id}`]));
  for (const [index, id] of ids.entries()) {
    const [path, stored] = [paths[index], site?.paths[id]];
    if (paths.indexOf(path) < index) throw new InputError(`\`${path}\` is listed twice.`);
    if (!path.startsWith(`${address.path}/`))
      throw new InputError(`The paths of this site must start with \`${address.path}/\`.`);
    if (path !== stored?.path) draft.addedPaths.push(path);
    const name = stored?.router.name ?? `${draft.name}-path-${suggestName({ hosts: [""], path })}`;
    const row = { id, name, path, stored };
    const own = listAt(stored?.router.value, "middlewares").filter(
      (one) => localName(one) !== stored?.strip?.name,
    );
    // The cache and the checks must see the whole path.
    const middlewares = [...inherit(own), ...(await planStrip(draft, row))];
    /** @param {string} path */
    const length = (path) => formatRule({ hosts: [""], path }).length;
    const rule = formatPathRule({ ...address, path });
    const sitePriority = Number(option("priority")) || option("rule").length;
    const written = Number(member(stored?.router.value, "priority"));
    const keepsPriority = rule === member(stored?.router.value, "rule") && written > sitePriority;
    const options = {
      rule,
      // That of a plain prefix, so that a stricter router for a longer path still wins.
      priority: keepsPriority ? written : sitePriority + length(path) - length(address.path),
      entryPoints: option("entryPoints"),
      service: await planUpstream(draft, row),
      middlewares: middlewares.length ? middlewares : undefined,
      tls: option("tls"),
    };
    if (!stored) await draft.create("routers", name, options);
    else
      for (const [key, value] of Object.entries(options)) draft.assign(stored.router, [key], value);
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
  if (!text) throw new InputError(`Enter an upstream for \`${path}\`.`);
  if (
    !draft.isChanged(`path-${id}`, `path-server-${id}`, `path-strip-${id}`) ||
    (SERVICE_NAME.test(text) && localName(text) === localName(current ?? ""))
  )
    return current;
  const server =
    !SERVICE_NAME.test(text) && newServer(text, draft.values[`path-strip-${id}`] ? "" : path);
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
