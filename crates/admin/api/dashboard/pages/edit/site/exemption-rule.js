// @ts-check
// Converts between the paths and networks that need no login, and a router's rule.

import { InputError, formatPathRule, parsePath } from "./hostnames.js";
import { parseRanges } from "./ip-ranges.js";

/** @typedef {{ paths: string[], ranges: string[] }} Exemptions */

/**
 * Targets that an upstream may resolve to another path than the router did, such as
 * `/hook/..;/admin`. It sees the target as the upstream will, whatever the entry point's options.
 */
const AMBIGUOUS = "URIRegexp(`(?i)^[^?]*(\\.\\.|//|[;\\\\]|%(2[5ef]|3b|5c|[01u]|c[01]))`)";

/** @param {Exemptions} exemptions */
export function formatExemptions({ paths, ranges }) {
  const terms = ranges.map((range) => `ClientIP(\`${range}\`)`);
  // "One of the paths, and not ambiguous". With `&&`, the status would take the routers below for a
  // part of the site, and report an outage during maintenance.
  if (paths.length) terms.push(`!(!(${paths.map(formatPathRule).join(" || ")}) || ${AMBIGUOUS})`);
  return terms.join(" || ");
}

/**
 * Reverses `formatExemptions`. Returns `null` for any other rule.
 * @param {string} rule
 */
export function parseExemptions(rule = "") {
  /** @param {RegExp} matcher */
  const all = (matcher) => [...rule.matchAll(matcher)].map((match) => match[1]);
  const found = { paths: all(/Path\(`([^`]+)`\)/g), ranges: all(/ClientIP\(`([^`]+)`\)/g) };
  return formatExemptions(found) === rule ? found : null;
}

/** @param {string} text */
export function parseOpenPaths(text) {
  // A semicolon is no separator here: `/a;b` must not open `/b`.
  const paths = text.split(/[\s,]+/).filter(Boolean);
  if (!paths.length || paths.some((path) => !/^\/[^/*]/.test(path) || /\.\.|%2e/i.test(path)))
    throw new InputError("Enter each path without login like /hook.");
  return [...new Set(paths.map(parsePath))];
}

/** @param {string} text */
export function parseLocalRanges(text) {
  const ranges = [...new Set(parseRanges(text))];
  if (!ranges.length) throw new InputError("Enter each network without login like 192.168.1.0/24.");
  // The widest private range is fc00::/7.
  const wide = ranges.find((range) => Number(range.split("/")[1]) < 7);
  if (wide) throw new InputError(`\`${wide}\` is no local network. Turn off the login instead.`);
  return ranges;
}
