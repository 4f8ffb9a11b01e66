// @ts-check
// Detects other routers for a site's hostnames, and edits that others made meanwhile.

import { fullName, listed, lookUp } from "./catalog.js";
import { parseExemptions } from "./exemption-rule.js";
import { ACCESS_CONTROLS } from "./features.js";
import { ANY_HOST, ANY_PATH, InputError, parsePathRule, parseRule } from "./hostnames.js";
import { loadSite, ownObjects } from "./stored.js";

/**
 * @typedef {import("./draft.js").Draft} Draft
 * @typedef {object} OtherRouter
 * @property {string} name
 * @property {string} [taken]
 * @property {string} [hiddenPath] A path of the site whose requests it would get.
 * @property {boolean} isBroader Whether it gets only the requests that the site does not match.
 * @property {boolean} isRestricted Whether any part of its hostnames has access control.
 */

/**
 * Returns the other routers of the site's hostnames. `taken` is set if the site would compete with
 * one for exactly the same requests.
 * @param {Draft} draft
 * @returns {Promise<OtherRouter[]>}
 */
export async function otherRouters(draft) {
  const { address, oldAddress: old, addedPaths, convertedPaths, original, signal } = draft;
  if (!address) return [];
  // A clone competes with its original only on a shared hostname.
  const isApart = !address.hosts.some((host) => old?.hosts.includes(host));
  const site = original && isApart ? original : draft.site;
  const own = (site ? ownObjects(site) : [])
    .filter((one) => one.kind === "routers")
    .map((one) => fullName(one.name));
  const found = new Map();
  const wildcards = address.hosts
    .map((host) => host.replace(/^[^.]+/, "*"))
    .filter((host) => host !== ANY_HOST);
  const hosts = [...new Set([...address.hosts, ...(old?.hosts ?? []), ...wildcards])];
  for (const { hostname, routers, access } of await listed(["sites"], { name: hosts }, signal)) {
    const isAdded =
      address.hosts.includes(hostname) &&
      (original || old?.path !== address.path || !old.hosts.includes(hostname));
    for (const { configuredName: name, rule, isRedirect } of routers) {
      if (isRedirect || own.includes(name) || found.get(name)?.taken) continue;
      // Its parent stands for it.
      if (rule === ANY_PATH || parseExemptions(rule)) continue;
      const prefix = parseRule(rule)?.path ?? "";
      const path = (parseRule(rule) ?? parsePathRule(rule))?.path;
      const isTaken =
        path === address.path
          ? isAdded
          : address.hosts.includes(hostname) && addedPaths.includes(path ?? "");
      found.set(name, {
        name,
        taken: isTaken ? hostname + path : undefined,
        hiddenPath: [...addedPaths, ...convertedPaths].find(
          (one) => prefix.length > address.path.length && one.startsWith(prefix),
        ),
        isBroader: path !== undefined && path !== address.path && address.path.startsWith(path),
        isRestricted: access.restrictedBy.length > 0 || found.get(name)?.isRestricted,
      });
    }
  }
  return [...found.values()];
}

/**
 * Describes how the draft may leave requests without the access control that the user expects.
 * Top-level routers inherit nothing from each other.
 * @param {Draft} draft
 * @param {OtherRouter[]} others
 */
export function accessGaps({ address, oldAddress: old, addedPaths, values, initial }, others) {
  const isMoved = old?.path !== address?.path;
  const addsHost = address?.hosts.some((host) => !old?.hosts.includes(host));
  const addsCheck = ACCESS_CONTROLS.some((id) => values[id] && !initial[id]);
  const hasNarrower = others.some((one) => !one.isBroader);
  const mayBypass = others.some((one) => one.isRestricted) || (old && hasNarrower);
  return [
    ...others.map((one) => one.hiddenPath && `${one.name} will serve ${one.hiddenPath} instead.`),
    (isMoved || addsHost) && mayBypass && "Their access control will not protect the new address.",
    addsCheck && hasNarrower && "This site's access control will not protect their requests.",
    addedPaths.length && hasNarrower && "Their access control will not protect the new paths.",
    values.maintenance &&
      !initial.maintenance &&
      hasNarrower &&
      "They will keep serving during maintenance.",
    values.disabled && !initial.disabled && hasNarrower && "They will not be disabled.",
  ].filter(Boolean);
}

/**
 * Throws if a site has changed since the user was asked to confirm an action on it. From the preview
 * on, `If-Match` does this.
 * @param {Draft} draft
 */
export async function checkCurrent(draft) {
  const { site, created, catalog, signal } = draft;
  const taken = await Promise.all(created.map(({ kind, name }) => lookUp(kind, [name], signal)));
  const current = site && (await loadSite(fullName(site.router.name), catalog, signal));
  // Any new site starts to share the redirect's middleware.
  const [before, now] = [site, current].map((one) =>
    JSON.stringify({ ...one, redirectScheme: null }),
  );
  if (taken.flat().length || before !== now)
    throw new InputError("This site was changed elsewhere since you opened it. Reload the page.");
}
