// @ts-check
// The destination of a redirect site, as a `redirectRegex` middleware.

import { member } from "../form.js";
import { listed } from "./catalog.js";
import { InputError } from "./hostnames.js";

const ANY_URL = "^.*";
/** The slash keeps a request's path from extending the destination's hostname. */
const DIRECTORY = { regex: "/?(.*)", rest: "/${1}" };
/** For a destination such as `/page.html`: the site's home page adds no slash to it. */
const PAGE = { regex: "(?:/?([?].*)?$|(.*))", rest: "${1}${2}" };

/** @param {string} path The site's path. */
const siteRegex = (path) =>
  `^https?://[^/]+${encodeURI(path).replace(/[.*+?^$()|[\]]/g, "\\$&")}`;

/**
 * Returns the values of the fields, or `null` if they cannot describe the middleware.
 * @param {unknown} middleware
 * @param {string} path
 */
export function parseDestination(middleware, path) {
  const [regex, replacement = "", permanent] = ["regex", "replacement", "permanent"].map((key) =>
    member(member(middleware, "redirectRegex"), key),
  );
  const keepsPath = [DIRECTORY, PAGE].some(
    (one) => regex === siteRegex(path) + one.regex && replacement.endsWith(one.rest),
  );
  const url = keepsPath ? replacement.slice(0, replacement.lastIndexOf("${1}")) : replacement;
  if ((!keepsPath && regex !== ANY_URL) || url.replaceAll("$$", "").includes("$")) return null;
  return { url: url.split("$$").join("$"), keepsPath, isPermanent: String(permanent) === "true" };
}

/**
 * Returns the name of the middleware, if the site is a redirect.
 * @param {import("./draft.js").Draft} draft
 * @returns {Promise<string[]>}
 */
export async function planDestination(draft) {
  const stored = draft.site?.destination?.middleware;
  if (draft.values.target !== "redirect") {
    draft.remove(stored);
    return [];
  }
  if (!stored)
    return [
      await draft.create("middlewares", `${draft.name}-redirect`, {
        redirectRegex: await options(draft),
      }),
    ];
  if (draft.isChanged("address", "destination", "keep-path", "permanent"))
    draft.assign(stored, ["redirectRegex"], await options(draft));
  return [stored.name];
}

/**
 * Adds the scheme to a destination that has none: HTTPS, unless it is a site here that lacks it.
 * @param {string} destination
 * @param {AbortSignal} signal
 */
async function withScheme(destination, signal) {
  if (/^\w+:\/\//.test(destination)) return destination;
  const name = URL.parse(`https://${destination}`)?.hostname.replace(/\.$/, "");
  const [site] = name ? await listed(["sites"], { name }, signal) : [];
  return `${site?.url?.startsWith("http:") ? "http" : "https"}://${destination}`;
}

/** @param {import("./draft.js").Draft} draft */
async function options({ address, signal, values: { destination, permanent, "keep-path": keepsPath } }) {
  const url = URL.parse(await withScheme(destination, signal));
  const isMistyped = /^\/|\s|^https?\/\/|^(\w+:\/\/)?[^/]*\$/.test(destination);
  if (!url || !/^https?:$/.test(url.protocol) || url.username || isMistyped)
    throw new InputError(
      "Enter the destination as a URL, such as https://example.org.",
      "destination",
    );
  if (
    !url.port &&
    address?.hosts.includes(url.hostname.replace(/\.$/, "")) &&
    url.pathname.startsWith(encodeURI(address.path))
  )
    throw new InputError(
      "The destination is part of this site, so the redirect would loop.",
      "destination",
    );
  if (keepsPath && /[?#]/.test(url.href))
    throw new InputError(
      "For a destination with ? or #, turn off “Keep the path and query”.",
      "destination",
    );
  const literal = url.href.split("$").join("$$");
  const { regex, rest } = url.pathname.endsWith("/") ? DIRECTORY : PAGE;
  return {
    regex: keepsPath ? siteRegex(address?.path ?? "") + regex : ANY_URL,
    replacement: keepsPath ? literal.replace(/\/+$/, "") + rest : literal,
    permanent: permanent ? true : undefined,
  };
}
