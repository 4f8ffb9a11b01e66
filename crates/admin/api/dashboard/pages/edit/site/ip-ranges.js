// @ts-check
// Converts the ways in which people write IP ranges to addresses and CIDR ranges.

import { InputError, splitList } from "./hostnames.js";

/** @typedef {{ value: bigint, bits: number }} IpAddress */

const OCTET = /^(0|[1-9]\d{0,2})$/;
const SPAN_MAX = 65_536n;
const EXAMPLES = "such as 192.0.2.7, 192.0.2.0/24 or 192.0.2.1-192.0.2.9";

/**
 * An address or CIDR range stays as it is written.
 * @param {string} text
 */
export const parseRanges = (text) =>
  splitList(text.replace(/\s*[-–]\s*/g, "-")).flatMap((entry) => {
    const ranges = convert(entry);
    if (ranges) return ranges;
    const [, first, last] = /^([\d.]+)-([\d.]+)$/.exec(entry) ?? [];
    if (first) {
      const invalid = [first, last].find((end) => !parseIp(complete(first, end)));
      const advice = invalid
        ? `“${invalid}” is not an IP address, such as 192.0.2.7`
        : "Put the lower address first, and write a large network like 10.0.0.0/8";
      throw new InputError(`“${entry}” is not a range. ${advice}.`);
    }
    const isName = /^[\w-]+(\.[\w-]+)*\.[a-z]{2,}$|^localhost$/i.test(entry);
    throw new InputError(
      isName
        ? `“${entry}” is a name. Enter its IP address, ${EXAMPLES}.`
        : `“${entry}” is not an IP address or range, ${EXAMPLES}.`,
    );
  });

/**
 * @param {string} entry
 * @returns {string[] | null}
 */
function convert(entry) {
  const [, start, wildcards] = /^((?:\d+\.){1,3})(\*(?:\.\*)*)$/.exec(entry) ?? [];
  if (wildcards) {
    const length = 32 - 8 * wildcards.split(".").length;
    return convert(`${start}${wildcards.replaceAll("*", "0")}/${length}`);
  }
  const [, first, last] = /^([^-]+)-([^-]+)$/.exec(entry) ?? [];
  if (first) return cover(parseIp(first), parseIp(first.includes(".") ? complete(first, last) : last));
  const [, host, suffix] = /^\[?([^/[\]]+)\]?(?:\/([\d.]+))?$/.exec(entry) ?? [];
  const address = parseIp(host ?? "");
  if (!address || suffix === undefined) return address && [host];
  const length = suffix.includes(".") && address.bits === 32 ? maskLength(suffix) : Number(suffix);
  return Number.isInteger(length) && length <= address.bits ? [`${host}/${length}`] : null;
}

/**
 * The end of `10.0.0.1-9` has only its last number.
 * @param {string} first
 * @param {string} last
 */
const complete = (first, last) => (OCTET.test(last) ? first.replace(/\d+$/, last) : last);

/**
 * Returns `NaN` unless it is a netmask. `0.0.0.0` may be meant as a wildcard mask for one address.
 * @param {string} text
 */
function maskLength(text) {
  const digits = parseIp(text)?.value.toString(2).padStart(32, "0") ?? "";
  return /^(1+)0*$/.exec(digits)?.[1].length ?? NaN;
}

/**
 * Rejects leading zeros, which some programs read as octal.
 * @param {string} text
 * @returns {IpAddress | null}
 */
function parseIp(text) {
  const octets = text.split(".");
  if (!text.includes(":")) {
    const isValid = octets.length === 4 && octets.every((one) => OCTET.test(one) && +one < 256);
    return isValid ? { value: join(octets, 8n, ""), bits: 32 } : null;
  }
  const canonical = /^[\da-f.:]+$/i.test(text) && URL.parse(`http://[${text}]`)?.hostname;
  if (!canonical) return null;
  const [head, tail = []] = canonical.slice(1, -1).split("::").map((part) => part.match(/\w+/g) ?? []);
  const zeros = Array(8 - head.length - tail.length).fill("0");
  return { value: join([...head, ...zeros, ...tail], 16n, "0x"), bits: 128 };
}

/** @type {(groups: string[], width: bigint, radix: string) => bigint} */
const join = (groups, width, radix) =>
  groups.reduce((value, group) => (value << width) + BigInt(radix + group), 0n);

/**
 * Returns the fewest ranges that have exactly these addresses and those between them.
 * @param {IpAddress | null} first
 * @param {IpAddress | null} last
 */
function cover(first, last) {
  if (!first || first.bits !== last?.bits || first.value > last.value) return null;
  const ranges = [];
  for (let { value } = first; value <= last.value; ) {
    let [size, length] = [1n, first.bits];
    while (value % (2n * size) === 0n && value + 2n * size - 1n <= last.value)
      [size, length] = [2n * size, length - 1];
    ranges.push(formatIp(value, first.bits) + (size > 1n ? `/${length}` : ""));
    value += size;
  }
  // A dash between two distant addresses may be meant to separate them.
  return ranges.length === 1 || last.value - first.value < SPAN_MAX ? ranges : null;
}

/** @type {(value: bigint, bits: number) => string} */
function formatIp(value, bits) {
  const hex = value.toString(16).padStart(bits / 4, "0");
  const host = bits === 32 ? `0x${hex}` : `[${hex.replace(/.{4}(?!$)/g, "$&:")}]`;
  return new URL(`http://${host}`).hostname.replace(/[[\]]/g, "");
}
