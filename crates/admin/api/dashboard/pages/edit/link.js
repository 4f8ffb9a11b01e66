// The ways from the dashboard's own pages to those that change what they show.

import { h } from "../../dom.js";
import { page } from "../../parts.js";

/** Tells whether a page is about something that can be changed, or a list of such things. */
export const isObject = ([protocol, kind]) =>
  ["http", "tcp", "udp"].includes(protocol) &&
  ["routers", "services", "middlewares"].includes(kind);

/** Opens the page of the current address anew. */
export const reopen = () => dispatchEvent(new HashChangeEvent("hashchange"));

/** Adds a button to the heading of such a page. */
export function link(main, segments) {
  const [first, kind, id] = segments;
  const add = (path, text) =>
    main
      .querySelector(".heading .title")
      ?.append(h("a", { class: "button", href: page(["editor", ...path]) }, text));
  if (isObject(segments)) {
    if (id) id.endsWith("@internal") || add(segments, "Edit");
    else add(segments, `New ${kind.slice(0, -1)}`);
  } else if (first === "certificates") add(["tls", "certificates"], "Upload or remove");
  else if (first === "diagnostics") add(["files"], "Edit files");
}
