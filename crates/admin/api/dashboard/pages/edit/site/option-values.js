// @ts-check
// Converts the text of a field to the value of an option, or says what to type.

import { parseHeaders } from "./header-lines.js";
import { InputError, splitList } from "./hostnames.js";
import { parseRanges } from "./ip-ranges.js";

/** @type {Record<string, number>} */
const UNITS = { "": 1, k: 1e3, m: 1e6, g: 1e9, ki: 2 ** 10, mi: 2 ** 20, gi: 2 ** 30 };

/** By the `type` of a switch's option. */
export const PARSERS = {
  text: String,
  secret: String,
  number: Number,
  boolean: (/** @type {string} */ text) => text === "true",
  addressLists: splitList,
  ranges: parseRanges,
  headers: parseHeaders,
  speed: parseSpeed,
  issuer: parseIssuer,
  claims: parseClaims,
};

/**
 * Returns a whole number of bytes per second, with a unit.
 * @param {string} text
 */
function parseSpeed(text) {
  if (/^\d+\s*([kKMG]i?)?B?$/.test(text) && !text.includes("ki")) return text;
  // A comma or dot before three digits may separate thousands, and `Mb` may mean bits or bytes.
  const [, number, unit = "", kind = ""] =
    /^(\d+(?:[.,]\d\d?(?=\s*[kKmMgG]))?)\s*([kKmMgG]i?)?(B(?:\/s|ps)?|\/s|[Bb]its?(?:\/s)?|bps)?$/.exec(text) ?? [];
  const divisor = /^bps|it/.test(kind) ? 8 : 1;
  const bytes = Math.round((Number(number?.replace(",", ".")) * UNITS[unit.toLowerCase()]) / divisor);
  if (!Number.isSafeInteger(bytes) || bytes < 1)
    throw new InputError(`“${text}” is not a speed, such as 500k, 1.5M or 20 Mbit/s.`);
  const name = ["G", "M", "k", "Gi", "Mi", "Ki"].find((one) => bytes % UNITS[one.toLowerCase()] === 0);
  return name ? `${bytes / UNITS[name.toLowerCase()]}${name}` : String(bytes);
}

/**
 * The provider compares the issuer exactly, so nothing else is normalized.
 * @param {string} text
 */
function parseIssuer(text) {
  const written = text.replace(/\/\.well-known\/openid-configuration$/, "");
  const url = written.includes("://") ? written : `https://${written}`;
  if (!/^https?:\/\/[^\s@?#/][^\s?#]*$/i.test(url) || !URL.parse(url) || URL.parse(url)?.username)
    throw new InputError("Enter the issuer as a URL, such as https://login.example.org/realms/staff.");
  return url;
}

/**
 * The preview checks the rule itself.
 * @param {string} text
 */
function parseClaims(text) {
  if (!/\w\s*\(/.test(text))
    throw new InputError(
      "Enter a rule, such as Equals(`email`, `kim@example.org`) or Suffix(`email`, `@example.org`).",
    );
  return text;
}

/**
 * Returns the path of a health check, or `undefined` for one that only connects.
 * @param {string} text
 */
export function parseHealthPath(text = "") {
  if (/^\w+:\/\/|^[^/?]*:\d+|\s|^[^?]*%(?![\da-f]{2})/i.test(text))
    throw new InputError("Enter only the path to check, such as /health.");
  return text ? text.replace(/^\/?/, "/") : undefined;
}
