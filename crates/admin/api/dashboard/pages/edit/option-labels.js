// @ts-check
// Turns the keys of options into labels.

/** @type {Record<string, string>} By lowercase key. Other keys are split into words. */
const LABELS = {
  answer: "fixed response",
  basicauth: "basic authentication",
  browsercheck: "bot challenge",
  certresolver: "certificate resolver",
  denyip: "IP denylist",
  digestauth: "digest authentication",
  fall: "failures until unhealthy",
  inflightreq: "concurrency limit",
  bandwidthlimit: "bandwidth limit",
  inflightconn: "connection limit",
  ipallowlist: "IP allowlist",
  ipwhitelist: "IP allowlist (deprecated)",
  oauthintrospection: "OAuth introspection",
  oidc: "OpenID Connect",
  parentrefs: "parent routers",
  regex: "regular expression",
  rise: "successes until healthy",
  sans: "alternative names",
  sourcerange: "IP ranges",
};
const ACRONYMS =
  "API CA CAs CN CSP DN DNS FastCGI gRPC HMAC HTML HTTP HTTPS ID IP IPs IPv6 JWKS JWT LDAP PEM PKCE SNI SSL STS TCP TLS TTL URI URL uWSGI WAF XSS".split(
    " ",
  );

/**
 * Returns "Health check: interval", or "Server 2: weight" for `servers[1].weight`.
 * @param {(string | number)[]} path
 */
export function optionLabel(path) {
  /** @type {string[]} */
  const parts = [];
  for (const [at, key] of path.entries()) {
    const isItemName =
      typeof path[at - 1] === "number" &&
      /^(servers|services|mirrors)\.(url|address|name)$/i.test(`${path[at - 2]}.${key}`);
    if (typeof key === "number")
      parts.push(`${parts.pop()?.replace(/s$/, "") ?? "item"} ${key + 1}`);
    else if (!isItemName) parts.push(words(key));
  }
  return parts.join(": ").replace(/^[a-z](?![A-Z])/, (letter) => letter.toUpperCase());
}

/** @param {string} key */
function words(key) {
  if (Object.hasOwn(LABELS, key.toLowerCase())) return LABELS[key.toLowerCase()];
  // Users name these keys, such as headers.
  if (!/^[a-z\d]+$/i.test(key)) return key;
  const found = key.match(/[A-Z]{2,}s?(?![a-z])|[A-Z]?[a-z\d]+|[A-Z]/g) ?? [];
  return found
    .map((word) => word.toLowerCase())
    .map((word) => ACRONYMS.find((one) => one.toLowerCase() === word) ?? word)
    .join(" ");
}
