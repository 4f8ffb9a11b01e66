// @ts-check
// Makes up a URL that a router's rule is likely to match, as a start for Explain.

/**
 * Returns the hostname and path that a rule suggests. The hostname is missing if it names none.
 * @param {string} rule
 */
export function exampleRequest(rule) {
  /** @param {string} matcher */
  const argument = (matcher) =>
    new RegExp(`(?<![!\\w]\\s*)${matcher}\\(\\s*[\`"]([^\`"]+)[\`"]`).exec(rule)?.[1];
  const host = argument("Host")?.replace("*", SAMPLE) ?? exampleMatch(argument("HostRegexp"));
  const path = argument("Path(?:Prefix)?") ?? exampleMatch(argument("PathRegexp"));
  return { host, path: path?.startsWith("/") ? path : "/" };
}

/**
 * Returns a text that a regex matches, if it has only the constructs that are common in rules.
 * @param {string} [pattern]
 */
function exampleMatch(pattern) {
  if (!pattern) return undefined;
  // Traefik v2 writes `{name:regex}`.
  const source = pattern.replace(/^\(\?i\)/, "").replace(/\{[a-z]\w*:((?:[^{}]|\{[^}]*\})+)\}/gi, "($1)");
  try {
    const text = withoutGroups(source.replace(/^\^|\$$/g, "").replace(ATOM, exampleAtom));
    return new RegExp(source.replaceAll("(?P<", "(?<"), "i").test(text) ? text : undefined;
  } catch {
    // The regex is invalid, or has syntax that JavaScript lacks.
    return undefined;
  }
}

/**
 * Keeps the first of each set of alternatives, and drops optional groups.
 * @param {string} text
 * @returns {string}
 */
function withoutGroups(text) {
  const outer = text.replace(GROUP, (_, first, quantifier) => (quantifier === "?" ? "" : first));
  return outer === text ? text.split("|")[0].replace(/\$$/, "") : withoutGroups(outer);
}

/**
 * @param {string} _
 * @param {string} atom An escape, a class or a dot.
 * @param {string} [quantifier]
 */
function exampleAtom(_, atom, quantifier = "") {
  const isLiteral = /^\\\W$/.test(atom) || (atom === "." && !quantifier);
  const matches = (/** @type {string} */ text) => new RegExp(`^${atom}+$`).test(text);
  if (quantifier === "?") return "";
  if (isLiteral) return atom.slice(-1);
  if (/^[*+]/.test(quantifier) && matches(SAMPLE)) return SAMPLE;
  const character = ["a", "1", atom[1]].find(matches) ?? "";
  return character.repeat(Math.min(Number(/\d+/.exec(quantifier)?.[0] ?? 1), LABEL_LENGTH_MAX));
}

const SAMPLE = "example";
const LABEL_LENGTH_MAX = 63;
const ATOM = /(\\.|\[(?:\\.|[^\]])+\]|\.)([*+]\??|\?|\{\d+,?\d*\})?/g;
/** A group without inner groups: its first alternative, and its quantifier. */
const GROUP = /\((?:\?:|\?P?<\w+>)?([^()|]*)[^()]*\)([*+?])?/g;
