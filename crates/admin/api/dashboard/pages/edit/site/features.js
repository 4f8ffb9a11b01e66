// @ts-check
// The switches of the site form: the middleware behind each, and its place in a router's list.

import { HTML_TYPE } from "./visitor-page.js";

/**
 * @typedef {import("./catalog.js").ApiObject} ApiObject
 * @typedef {object} FeatureOption
 * @property {string} key The middleware's option.
 * @property {string} label
 * @property {string} [initial] The value for a new middleware.
 * @property {string} [placeholder]
 * @property {string} [hint]
 * @property {string} [missing] The message for a required option that is empty.
 * @property {keyof typeof import("./option-values.js").PARSERS} [type]
 * @property {[string, string][]} [choices]
 * @typedef {object} Feature
 * @property {string} id The name of the switch, and the suffix of the middleware's name.
 * @property {string} kind
 * @property {string} title
 * @property {string} text
 * @property {ApiObject} [fixed] Options of a new middleware that have no field.
 * @property {{ title: string, message: string }} [page] What visitors see by default.
 * @property {FeatureOption[]} options
 */

/**
 * In the order in which they run: cheap denials first, and the cache behind every check.
 * @type {Feature[]}
 */
export const FEATURES = [
  {
    id: "hsts",
    kind: "headers",
    title: "HSTS",
    text: "Tell browsers to use only HTTPS",
    options: [
      {
        key: "stsSeconds",
        label: "Duration",
        type: "number",
        initial: "31536000",
        choices: [
          ["300", "5 minutes, for a trial"],
          ["2592000", "30 days"],
          ["31536000", "1 year"],
          ["63072000", "2 years"],
        ],
        hint: "Sent only over HTTPS. Browsers remember it this long, even if you turn it off.",
      },
      {
        key: "stsIncludeSubdomains",
        label: "Applies to",
        type: "boolean",
        choices: [
          ["", "These domain names"],
          ["true", "All their subdomains too"],
        ],
      },
    ],
  },
  {
    id: "disabled",
    kind: "respond",
    title: "Disable this site",
    text: "Keep its settings and domain names, and deny all requests with 403",
    fixed: { status: 403, contentType: HTML_TYPE },
    page: { title: "Site disabled", message: "This site is not available." },
    options: [],
  },
  {
    id: "denied",
    kind: "errors",
    title: "Access denied page",
    text: "Replace every 403 response, also the application's",
    fixed: { status: ["403"] },
    page: { title: "Access denied", message: "You do not have permission to open this page." },
    options: [],
  },
  {
    id: "blocked",
    kind: "denyip",
    title: "Blocked addresses",
    text: "Deny these clients with 403",
    options: [
      {
        key: "ipDenyList",
        label: "Blocked IP ranges",
        type: "ranges",
        placeholder: "198.51.100.7, 203.0.113.0/24",
        missing: "Enter the IP addresses or ranges to block.",
      },
      { key: "sourceLists", label: "Blocked address lists", type: "addressLists" },
    ],
  },
  {
    id: "from",
    kind: "ipAllowList",
    title: "IP allowlist",
    text: "Allow only these networks",
    options: [
      {
        key: "sourceRange",
        label: "Allowed IP ranges",
        type: "ranges",
        initial: "10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16, fd00::/8, 127.0.0.1/32, ::1/128",
        missing: "Enter the allowed IP addresses or ranges.",
      },
      { key: "sourceLists", label: "Allowed address lists", type: "addressLists" },
    ],
  },
  {
    id: "maintenance",
    kind: "respond",
    title: "Maintenance mode",
    text: "Show a notice on all paths, with status 503",
    fixed: { status: 503, contentType: HTML_TYPE },
    page: { title: "Back soon", message: "This site is down for maintenance." },
    options: [],
  },
  {
    id: "outage",
    kind: "errors",
    title: "Outage page",
    text: "Replace 502, 503 and 504 responses",
    fixed: { status: ["502-504"] },
    page: { title: "Temporarily unavailable", message: "Please try again in a few minutes." },
    options: [],
  },
  {
    id: "bandwidth",
    kind: "bandwidthLimit",
    title: "Bandwidth limit",
    text: "Limit the speed of each client",
    options: [
      {
        key: "download",
        label: "Download, in bytes per second",
        type: "speed",
        placeholder: "No limit",
      },
      {
        key: "upload",
        label: "Upload, in bytes per second",
        type: "speed",
        placeholder: "No limit",
        hint: "Such as 500k, 1.5M or 20 Mbit/s. 1M is 8 Mbit/s.",
      },
    ],
  },
  {
    id: "login",
    kind: "basicAuth",
    title: "Basic authentication",
    text: "Ask for a username and password",
    options: [
      {
        key: "removeHeader",
        label: "Authorization header",
        type: "boolean",
        initial: "true",
        choices: [
          ["true", "Hide from the upstream"],
          ["", "Forward to the upstream"],
        ],
        hint: "Clients that need this header for the application, such as Git or JupyterLab, get 401. Use single sign-on or an IP allowlist for those.",
      },
    ],
  },
  {
    id: "sso",
    kind: "oidc",
    title: "Single sign-on",
    text: "Log in with an OpenID Connect provider",
    fixed: { scopes: ["openid", "email", "profile"] },
    options: [
      {
        key: "issuer",
        label: "Issuer URL",
        type: "issuer",
        placeholder: "https://login.example.org/realms/staff",
        missing: "Enter the provider's issuer URL.",
      },
      { key: "clientId", label: "Client ID", missing: "Enter the client ID." },
      {
        key: "clientSecret",
        label: "Client secret",
        type: "secret",
        hint: "The secret, or a reference such as file:/run/secrets/oidc",
      },
      {
        key: "claims",
        label: "Allowed users",
        type: "claims",
        placeholder: "Every account of the provider",
        hint: "A rule on claims, such as Suffix(`email`, `@example.org`)",
      },
    ],
  },
  {
    id: "challenge",
    kind: "browserCheck",
    title: "Bot challenge",
    text: "Stop scrapers with a proof of work",
    options: [
      {
        key: "when",
        label: "Challenge browsers",
        initial: "busy",
        choices: [
          ["busy", "Under load"],
          ["always", "Always"],
          ["report", "Never, only log"],
        ],
      },
    ],
  },
  {
    id: "waf",
    kind: "waf",
    title: "Web application firewall",
    text: "Inspect requests with the OWASP Core Rule Set",
    options: [
      {
        key: "mode",
        label: "Mode",
        initial: "detect",
        choices: [
          ["detect", "Detect: log attacks, block nothing"],
          ["block", "Block attacks"],
        ],
        hint: "Allow the false positives on the WAF's page before you block.",
      },
      {
        key: "rules",
        label: "Rule set directory",
        placeholder: "Default: the installed rules",
      },
    ],
  },
  {
    id: "headers",
    kind: "headers",
    title: "Custom headers",
    text: "Set or remove request and response headers",
    options: [
      {
        key: "customResponseHeaders",
        label: "Response headers, for visitors",
        type: "headers",
        placeholder: "X-Robots-Tag: none",
      },
      {
        key: "customRequestHeaders",
        label: "Request headers, for the upstream",
        type: "headers",
        placeholder: "X-Environment: production",
        hint: "One per line. An empty value, as in “Server:”, removes the header.",
      },
    ],
  },
  {
    id: "cache",
    kind: "httpCache",
    title: "Cache",
    text: "Keep cacheable responses in memory",
    options: [],
  },
];

export const LOGINS = ["login", "sso"];
/** The switches that decide which clients have access. */
export const ACCESS_CONTROLS = [...LOGINS, "from", "blocked"];

/** Types that identify or throttle clients, and so belong before the checks. */
const EARLY = new Set(
  "redirectscheme realip cloudflarewarp ratelimit inflightreq fail2ban crowdsec geoblock geoblockfile".split(
    " ",
  ),
);

/**
 * Adds a middleware to a list without reordering the others. A check goes before anything that may
 * respond, cache or rewrite.
 * @param {string[]} names
 * @param {string} name
 * @param {(name: string) => ApiObject | undefined} find
 */
export function insertInOrder(names, name, find) {
  /** @type {(name: string, parents?: string[]) => number[]} */
  const ranks = (name, parents = []) => {
    const middleware = find(name);
    /** @type {string[] | undefined} */
    const members = middleware?.chain?.middlewares;
    if (members && !parents.includes(name))
      return members.flatMap((one) => ranks(one, [...parents, name]));
    const feature = middleware?.feature;
    if (feature) return [FEATURES.indexOf(feature)];
    return [EARLY.has(middleware?.type?.toLowerCase()) ? -1 : FEATURES.length - 1.5];
  };
  const at = names.findIndex((one) => Math.max(...ranks(one)) > Math.max(...ranks(name)));
  return names.toSpliced(at < 0 ? names.length : at, 0, name);
}
