// What is told of routers, services and middlewares alike.

import { list } from "./api.js";
import { h, renew } from "./dom.js";
import { count, qualify } from "./format.js";
import { finding, link, mark, summary } from "./parts.js";

const USERS_MAX = 50;
const FINDINGS_MAX = 20;
/** What the API adds to what is written. */
const ADDED = [
  "name",
  "provider",
  "type",
  "status",
  "error",
  "usedBy",
  "usedByCount",
  "health",
  "serverStatus",
  "queueLength",
  "cache",
];

/** What somebody wrote of an object. */
export const written = (item) =>
  Object.fromEntries(Object.entries(item).filter(([key]) => !ADDED.includes(key)));

/** The kind of a middleware as it is written, its options in a line, and the options. */
export function settings(item) {
  const [kind, options] = Object.entries(written(item))[0] ?? [item.type ?? "", {}];
  return [kind, summary(options), options];
}

/** Links to the members of a chain, or `null` for another middleware. */
export const chainMembers = ({ name, chain }, protocol) =>
  chain?.middlewares?.map((member, index) => [
    index ? ", " : null,
    link("middlewares", qualify(member, name), protocol),
  ]) ?? null;

/** The routers that lead to an object. */
export function users({ usedBy = [], usedByCount = usedBy.length }, protocol) {
  if (!usedBy.length) return h("span", { class: "muted" }, "Not referenced by any router.");
  const links = usedBy.slice(0, USERS_MAX).map((name) => link("routers", name, protocol));
  const more = usedByCount - links.length;
  return [
    links.map((one, index) => [index ? ", " : null, one]),
    more > 0 ? ` and ${count(more)} more` : null,
  ];
}

/** Shows the findings about an object, or else the errors that it has. */
export async function showFindings(place, protocol, kind, { name, error = [] }, signal) {
  const found = await list(["diagnostics"], { name, per_page: 100 }, signal);
  const items = found.items
    .filter(({ objectRef }) => objectRef?.protocol === protocol && objectRef.kind === `${kind}s`)
    .slice(0, FINDINGS_MAX);
  renew(place, [items, error], () =>
    items.length
      ? items.map(finding)
      : error.map((text) => h("li", { class: "finding error" }, mark("error", text))),
  );
}
