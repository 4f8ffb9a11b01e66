// @ts-check
// Plans the `tls` section of a site's routers.

import { member, tlsOf } from "../form.js";
import { hasCertificate } from "./catalog.js";
import { isSame } from "./draft.js";
import { ANY_HOST, InputError } from "./hostnames.js";

/** @param {string} host */
export const isWildcard = (host) => host.startsWith("*.");

/**
 * Returns `true` for IP addresses, single labels and private top-level domains.
 * @param {string} host
 */
export const isIntranetHost = (host) =>
  /^[^.*]+$|\.(\d+|localhost|local|internal|test|arpa|lan|home|corp)$/.test(host);

/**
 * Returns the section after the save. Options that the form did not write stay.
 * @param {import("./draft.js").Draft} draft
 */
export function planTls(draft) {
  const { site, values, catalog, person, address, oldAddress } = draft;
  const written = member(site?.router.value, "tls");
  if (!draft.isChanged("https", "address")) return written;
  const defaults = catalog.secure?.http?.tls;
  const isInherited = values.https === "inherited";
  const certResolver = isInherited
    ? defaults?.certResolver
    : /^resolver:(.*)/.exec(values.https)?.[1];
  if (certResolver && address?.hosts[0] === ANY_HOST)
    throw new InputError("The default site has no name for an automatic certificate.", "https");
  const wildcard = address?.hosts.find(
    (host) => isWildcard(host) && !hasCertificate(catalog, host),
  );
  const usesDns = person.dnsResolvers?.includes(certResolver);
  if (wildcard && certResolver && !usesDns && !person.localResolvers?.includes(certResolver))
    throw new InputError(
      `A certificate for \`${wildcard}\` needs a DNS provider, and \`${certResolver}\` has none.`,
      "https",
    );
  if (isInherited) return written;
  const old = tlsOf(site?.router.value);
  const hasOwnDomains = isSame(member(old, "domains"), domainsOf(oldAddress?.hosts));
  const kept = Object.entries(old ?? {}).filter(
    ([key]) => !/^certResolver$/i.test(key) && !(hasOwnDomains && /^domains$/i.test(key)),
  );
  if (values.https === "none") {
    if (!kept.length) return undefined;
    throw new InputError(
      `This site has \`tls.${kept[0][0]}\`. Remove it from the router before you turn off HTTPS.`,
      "https",
    );
  }
  return {
    certResolver,
    ...(usesDns &&
      (hasOwnDomains || !member(old, "domains")) && { domains: domainsOf(address?.hosts) }),
    // A router's section replaces the entry point's, which may require client certificates.
    ...(old ? Object.fromEntries(kept) : { options: defaults?.options || undefined }),
  };
}

/**
 * Returns the domains of a wildcard certificate. CAs reject a name that the wildcard covers.
 * @param {string[]} hosts
 */
function domainsOf(hosts = []) {
  const [main, ...sans] = hosts.filter(
    (host) => isWildcard(host) || !hosts.includes(host.replace(/^[^.]+/, "*")),
  );
  return hosts.some(isWildcard) ? [{ main, sans: sans.length ? sans : undefined }] : undefined;
}
