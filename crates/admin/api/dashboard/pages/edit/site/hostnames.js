// @ts-check
// Converts between the hostnames that a user types and a router's rule.

/**
 * @typedef {object} Address
 * @property {string[]} hosts Lowercase ASCII, without duplicates.
 * @property {string} path A path prefix, or an empty string.
 */

/** Input that the user has to complete or correct. */
export class InputError extends Error {
  /**
   * @param {string} message
   * @param {string} [field] The name of the control with that input.
   */
  constructor(message, field) {
    super(message);
    this.field = field;
  }
}

/** The hostname of the default site. */
export const ANY_HOST = "*";
export const ANY_PATH = "PathPrefix(`/`)";

const HOSTS_MAX = 100;
const HOSTNAME = /^(\*\.)?(?!-)[\w-]{1,63}(?<!-)(\.(?!-)[\w-]{1,63}(?<!-))*$/;

/**
 * Splits a list at commas, semicolons and whitespace.
 * @param {string} text
 */
export const splitList = (text) => text.split(/[\s,;]+/).filter(Boolean);

/**
 * Parses hostnames or URLs.
 * @param {string} text
 * @returns {Address}
 */
export function parseAddress(text) {
  if (text === ANY_HOST) return { hosts: [ANY_HOST], path: "" };
  // A query may contain commas.
  const entries = splitList(text.replace(/[?#]\S*/g, "")).map(parseEntry);
  if (!entries.length) throw new InputError("Enter a domain name.");
  const hosts = [...new Set(entries.map(({ host }) => host))];
  if (hosts.length > HOSTS_MAX) throw new InputError(`Enter at most ${HOSTS_MAX} domain names.`);
  if (entries.some(({ path }) => path !== entries[0].path))
    throw new InputError("All domain names of a site need the same path, or none.");
  return { hosts, path: entries[0].path };
}

/** @param {string} text */
function parseEntry(text) {
  if (text === ANY_HOST) throw new InputError("For the default site, enter only `*`.");
  const rest = text.replace(/^https?:\/\//i, "");
  const url = /[`\\]|:\//.test(rest) ? null : URL.parse(`https://${rest}`);
  const host = url?.hostname.replace(/^%2a/i, "*").replace(/\.$/, "") ?? "";
  const isValid = host.startsWith("[") || (HOSTNAME.test(host) && host.length <= 253);
  if (!url || url.username || url.password || !isValid)
    throw new InputError(`“${text}” is not a domain name, such as photos.example.org.`);
  return { host: host.replace(/[[\]]/g, ""), path: decodePath(url.pathname) };
}

/**
 * Rules match the decoded path.
 * @param {string} encoded
 */
function decodePath(encoded) {
  try {
    const path = decodeURI(encoded).replace(/\/+$/, "");
    if (!/[\s\p{Cc}`{}%\\]/u.test(path)) return path;
  } catch {
    // An invalid escape gets the same message.
  }
  throw new InputError(`The path “${encoded}” has special characters. Write a router for it.`);
}

/** @param {Address} address */
export const formatAddress = ({ hosts, path }) =>
  hosts.map((host) => (host.includes(":") ? `[${host}]` : host) + path).join(", ");

/** @param {Address} address */
export function formatRule({ hosts, path }) {
  const any = hosts.map((host) => `Host(\`${host}\`)`).join(" || ");
  if (!path) return any;
  return `${hosts.length > 1 ? `(${any})` : any} && PathPrefix(\`${path}\`)`;
}

/**
 * Returns the address of a rule, or `null` if the form would write a rule that means something else.
 * @param {string} rule
 * @returns {Address | null}
 */
export function parseRule(rule) {
  const hosts = [...rule.matchAll(/Host\(`([^`]+)`\)/g)].map((match) => match[1]);
  const path = /PathPrefix\(`([^`]+)`\)/.exec(rule)?.[1] ?? "";
  if (formatRule({ hosts, path }).replace(/\s/g, "") !== rule.replace(/\s/g, "")) return null;
  try {
    const address = parseAddress(formatAddress({ hosts, path }));
    const isSame = hosts.every((host) => address.hosts.includes(host.toLowerCase()));
    return isSame && address.path === path ? address : null;
  } catch {
    return null;
  }
}

/**
 * Parses the path of a row under Paths.
 * @param {string} text
 */
export function parsePath(text) {
  const rest = text.replace(/^\/+|\/\*$/g, "");
  const path = /[?#*\\,;]|\/\//.test(rest)
    ? ""
    : decodePath(new URL(`https://host/${rest}`).pathname);
  if (!path) throw new InputError("Enter each path like /api, without `*` or `?`.");
  return path;
}

/**
 * Unlike a plain prefix, this rule for `/api` does not match `/apiary`.
 * @param {string} path
 */
export const formatPathRule = (path) => `Path(\`${path}\`) || PathPrefix(\`${path}/\`)`;

/**
 * Reverses `formatPathRule`. The rule of a top-level router also has hostnames.
 * @param {string} rule
 * @returns {Address | null}
 */
export function parsePathRule(rule) {
  const path = rule.split("`")[1];
  if (rule === formatPathRule(path)) return { hosts: [], path };
  const plain = rule.replace(
    /\(Path\(`([^`]+)`\) \|\| PathPrefix\(`\1\/`\)\)$/,
    "PathPrefix(`$1`)",
  );
  return plain === rule ? null : parseRule(plain);
}

/**
 * Suggests an object name: `photos` for photos.example.org, `wiki-docs` for wiki.example.org/docs.
 * @param {Address} address
 */
export const suggestName = ({ hosts: [host], path }) =>
  `${/^[\d.]+$/.test(host) ? host : host.replace(/^(www|\*)\./, "").split(".")[0]}${path}`
    .toLowerCase()
    .replace(/[^a-z0-9]+/g, "-")
    .replace(/^-|-$/g, "") || (host === ANY_HOST ? "default-site" : "site");
