// @ts-check
// The most frequent errors, paths and clients. Each row narrows the search.

import { h } from "../../dom.js";
import { count, moment } from "../../format.js";
import { page, section } from "../../parts.js";
import { statusCode } from "./table.js";

/**
 * @param {import("./types.js").SearchResult} found
 * @param {import("./types.js").Filter} filter
 */
export function topLists({ topErrors, topPaths, topClients }, filter) {
  const option = h("code", {}, "api.requests.anonymousPaths");
  return [
    topList("Top errors", topErrors, filter),
    topPaths
      ? topList("Top paths", topPaths, filter)
      : notice("Top paths", "Paths are hidden without a login. To show them, set ", option, "."),
    topClients
      ? topList("Top clients", topClients, filter)
      : notice("Top clients", "Only editors and owners see client addresses."),
  ];
}

/**
 * @param {string} title
 * @param {unknown[]} text
 */
const notice = (title, ...text) => section(title, {}, h("p", { class: "muted" }, text));

/**
 * @param {string} title
 * @param {import("./types.js").TopList} list
 * @param {import("./types.js").Filter} filter
 */
function topList(title, { counted, since, items }, filter) {
  if (!since) return notice(title, "None among these requests.");
  const rows = items.map(({ count: times, ...fields }) => {
    const { site = "", path = "", client, status, reason } = fields;
    const text = client ?? (site + path || "No hostname");
    const narrowed = { ...filter, ...fields, ...(path && { path: null, exactPath: path }) };
    const link = h(
      "a",
      { href: page(["requests"], narrowed), title: text },
      status ? statusCode({ status, error: true }) : null,
      h("span", { class: "top-name" }, text, reason ? h("small", {}, reason) : null),
      h("b", {}, count(times)),
    );
    link.style.setProperty("--part", `${(100 * times) / counted}%`);
    return h("li", {}, link);
  });
  const note = `of ${count(counted)} since ${moment(new Date(since))}`;
  return section(title, { note }, h("ol", {}, rows));
}
