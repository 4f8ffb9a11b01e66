// What needs attention, live traffic, the busiest objects and the latest changes.

import { get, keep, list } from "../api.js";
import { attend } from "./attention.js";
import { change } from "./changes.js";
import { collection, h, put, write } from "../dom.js";
import { milliseconds, rate, share } from "../format.js";
import { heading, link, nothing, page, section } from "../parts.js";
import { trafficCharts } from "../traffic-charts.js";
import { follow } from "../series.js";

export function show({ main, query, signal }) {
  const attention = h("div", { class: "attention" });
  const chosen = { entryPoint: "" };
  const plots = trafficCharts(signal, () => chosen);
  const choice = h(
    "fieldset",
    { class: "choice", hidden: true },
    h("legend", { class: "unseen" }, "Filter by entry point"),
  );
  const routers = busiest("routers", "No requests in the last minute.");
  const services = busiest("services", "No requests in the last minute.");
  const latest = h("ul", { class: "changes" });
  put(
    main,
    heading("Overview"),
    attention,
    section("Traffic", { more: choice }, plots.node),
    h(
      "div",
      { class: "columns" },
      section("Top routers", { note: "last minute" }, routers.node),
      section("Top services", { note: "last minute" }, services.node),
    ),
    section("Recent events", { more: h("a", { href: page(["changes"]) }, "All events") }, latest),
  );

  const next = follow(["traffic"], signal, ({ total, entryPoints }) => ({
    "": total,
    ...entryPoints,
  }));
  let last = null;
  const draw = () => {
    const { step, end, total, entryPoints } = last;
    plots.update({ step, end, ...(entryPoints[chosen.entryPoint] ?? total) });
  };
  keep(signal, 2, null, async () => {
    last = await next();
    choose(choice, Object.keys(last.entryPoints), chosen, draw);
    draw();
  });
  keep(signal, 4, "configuration", () =>
    Promise.all([routers, services].map((one) => one.load(signal))),
  );
  keep(signal, 5, "any", () => attend(attention, query, signal));
  const showChanges = collection(
    latest,
    (event) => event.id,
    (event) => ({ node: change(event) }),
  );
  keep(signal, 30, "any", async () => {
    const { items } = await list(["journal"], { per_page: 6 }, signal);
    if (items.length) showChanges(items);
    else put(latest, h("li", {}, nothing("No events since Ferrovia started.")));
  });
}

/** Lets choose between all traffic and that of an entry point. */
function choose(choice, entryPoints, chosen, draw) {
  const names = ["", ...entryPoints];
  if (choice.dataset.names === JSON.stringify(names)) return;
  choice.dataset.names = JSON.stringify(names);
  choice.hidden = entryPoints.length < 2;
  const options = names.map((one) =>
    h(
      "label",
      {},
      h("input", {
        type: "radio",
        name: "entry-point",
        value: one,
        checked: one === chosen.entryPoint,
        change: () => {
          chosen.entryPoint = one;
          draw();
        },
      }),
      h("span", {}, one || "All"),
    ),
  );
  put(choice, choice.firstElementChild, options);
}

/** A short table of what had most to do. Rows do not change places below a pointer or a focus. */
function busiest(kind, whenNone) {
  const body = h("tbody");
  const table = h(
    "table",
    {},
    h(
      "thead",
      {},
      h(
        "tr",
        {},
        h("th", { scope: "col" }, kind === "routers" ? "Router" : "Service"),
        h("th", { scope: "col", class: "number" }, "Requests/s"),
        h("th", { scope: "col", class: "number" }, "Errors"),
        h(
          "th",
          { scope: "col", class: "number" },
          h("abbr", { title: "95th percentile response time" }, "p95"),
        ),
      ),
    ),
    body,
  );
  const node = h("div", {}, nothing("…"));
  let order = [];
  const fill = collection(
    body,
    (item) => item.name,
    (item) => {
      const bar = h("i", { class: "bar" });
      const cells = [h("b"), h("span"), h("span")];
      return {
        node: h(
          "tr",
          {},
          h("th", { scope: "row" }, link(kind, item.name)),
          h("td", { class: "number wide-number" }, bar, cells[0]),
          h("td", { class: "number" }, cells[1]),
          h("td", { class: "number" }, cells[2]),
        ),
        update({ requestsPerSecond, errorsPerSecond, p95, part }) {
          bar.style.setProperty("--part", part);
          write(cells[0], rate(requestsPerSecond));
          write(cells[1], share(errorsPerSecond, requestsPerSecond));
          cells[1].className = errorsPerSecond > 0 ? "bad" : "muted";
          write(cells[2], milliseconds(p95));
        },
      };
    },
  );
  const load = async (signal) => {
    const all = await get(["traffic", kind], { per_page: 7 }, signal);
    const items = all.filter((item) => item.requestsPerSecond > 0);
    if (!items.length) return void put(node, nothing(whenNone));
    if (table.matches(":hover, :focus-within")) {
      const place = (item) => (order.includes(item.name) ? order.indexOf(item.name) : order.length);
      items.sort((a, b) => place(a) - place(b));
    }
    order = items.map((item) => item.name);
    const most = Math.max(...items.map((item) => item.requestsPerSecond));
    fill(items.map((item) => ({ ...item, part: item.requestsPerSecond / most })));
    if (table.parentElement !== node) put(node, table);
  };
  return { node, load };
}
