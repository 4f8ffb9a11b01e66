// @ts-check
// Converts between lines such as `X-Robots-Tag: none` and a map of headers.

import { InputError } from "./hostnames.js";

/** @param {Record<string, string> | undefined} headers */
export const formatHeaders = (headers) =>
  Object.entries(headers ?? {})
    .map(([name, value]) => `${name}: ${value ?? ""}`.trim())
    .join("\n");

/** @param {string} text */
export function parseHeaders(text) {
  /** @type {Map<string, [string, string]>} */
  const headers = new Map();
  for (const line of text.split(/[\r\n]+/).filter((one) => one.trim())) {
    const [, name, value] = /^([\w!#$%&'*+.^|~-]+)\s*:\s*(\P{Cc}*)$/u.exec(line.trim()) ?? [];
    if (!name) throw new InputError(`“${line}” is not a header, such as X-Robots-Tag: none.`);
    if (headers.has(name.toLowerCase())) throw new InputError(`\`${name}\` is listed twice.`);
    headers.set(name.toLowerCase(), [name, value]);
  }
  return Object.fromEntries(headers.values());
}
