// @ts-check
// Finds the routers of a site's paths, which repeat the settings of the site's router.

import { member } from "../form.js";
import { parsePathRule, parseRule, splitList } from "./hostnames.js";

/** @typedef {Record<string, Record<string, any>>} Routers The routers of a file, by name. */

/**
 * @param {Routers} routers
 * @param {string} site The name of the site's router.
 */
export function pathRouters(routers, site) {
  const hosts = parseRule(member(routers[site], "rule") ?? "")?.hosts ?? [];
  return Object.keys(routers)
    .filter((name) => name.startsWith(`${site}-path-`))
    .flatMap((name) => {
      const address = parsePathRule(member(routers[name], "rule") ?? "");
      return address?.hosts.some((host) => hosts.includes(host))
        ? [{ name, path: address.path }]
        : [];
    });
}

/**
 * Repeats the changes of the router form for the router's paths.
 * @param {Routers} routers
 * @param {string} site
 * @param {import("./draft.js").Change[]} changes
 */
export function inheritedChanges(routers, site, changes) {
  /** @param {string} name */
  const middlewares = (name) => splitList(String(member(routers[name], "middlewares") ?? ""));
  const inherited = changes.filter(({ path }) =>
    /^(middlewares|tls|entryPoints)$/i.test(String(path[3])),
  );
  return pathRouters(routers, site).flatMap(({ name }) =>
    inherited.map((change) => {
      const path = change.path.with(2, name);
      if (!/^middlewares$/i.test(String(path[3]))) return { ...change, path };
      const wanted = splitList(String(change.value ?? "")).filter(
        (one) => one !== `${site}-redirect`,
      );
      const own = middlewares(name).filter((one) => !middlewares(site).includes(one));
      return { file: change.file, path, value: [...new Set([...wanted, ...own])] };
    }),
  );
}
