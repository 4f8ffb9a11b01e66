// @ts-check
// The table of the oldest requests in flight.

import { h, renew, write } from "../../dom.js";
import { duration } from "../../format.js";
import { serverName, statusCode } from "./table.js";

/** @typedef {import("./types.js").InFlightRequest} InFlightRequest */

export function inFlightTable() {
  const head = [
    h("th", { scope: "col", class: "of-age" }, "Age"),
    h("th", { scope: "col", class: "of-age" }, "Status"),
    h("th", { scope: "col" }, "Request"),
  ];
  const title = h("summary");
  const body = h("tbody");
  const table = h("table", {}, h("thead", {}, h("tr", {}, head)), body);
  const node = h("details", { class: "in-flight", hidden: true }, title, table);
  return {
    node,
    /**
     * @param {InFlightRequest[]} requests Those that wait come first, and the oldest leads.
     * @param {boolean} isKnown Whether an empty list means that there are none.
     */
    update(requests, isKnown) {
      const [oldest] = requests;
      const verb = oldest?.status ? "streamed" : "waited";
      const absence = isKnown ? "none is older than a second" : "not known for this search";
      const summary = oldest
        ? `one for ${oldest.site} has ${verb} for ${duration(oldest.age)}`
        : absence;
      write(title, `Oldest requests in flight: ${summary}`);
      // It stays once shown, so that the list below does not jump.
      node.hidden &&= !oldest;
      table.hidden = !oldest;
      renew(body, requests, () => requests.map(row));
    },
  };
}

/** @param {InFlightRequest} request */
function row({ age, status, method, site, path, service, server, client, node }) {
  const upstream = server && `at ${serverName(server)}`;
  const remarks = [service, upstream, client && `from ${client}`, node && `on ${node}`].filter(Boolean);
  return h(
    "tr",
    {},
    h("td", {}, duration(age)),
    h("td", {}, status ? statusCode({ status, error: status >= 400 }) : "Waiting"),
    h("td", {}, `${method} ${site}${path ?? ""}`, h("div", { class: "below" }, remarks.join(" · "))),
  );
}
