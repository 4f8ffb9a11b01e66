// @ts-check
// Renders the lists of the site form: upstreams and paths.

import { h, write } from "../../../dom.js";
import { share } from "../../../format.js";
import { field, input, select } from "../fields.js";
import { member } from "../form.js";
import { fullName } from "./catalog.js";
import { drainNote } from "./drain-note.js";
import { fold } from "./folds.js";
import { pinField } from "./pin-field.js";
import { serviceValues } from "./plan-service.js";
import { SERVICE_NAME, addressControl, enteredUpstreams } from "./plan-upstreams.js";
import { onlyServer, parentsOf } from "./stored.js";
import { toggle } from "./switches.js";

/** @typedef {import("./draft.js").FormContext} FormContext */

const ADDRESS = { inputmode: "url", placeholder: "127.0.0.1:3000", list: "servers" };
const INTERVALS = [
  ["2s", "2 seconds"],
  ["10s", "10 seconds"],
  ["30s", "30 seconds"],
  ["1m", "1 minute"],
];

/** @param {FormContext} context */
export function upstreamFields(context) {
  const { site } = context;
  const { upstreams } = serviceValues(site);
  const rows = rowList("upstream", upstreams.length, (id) => {
    const { address = "", weight = "1", isDrained = false } = upstreams[id] ?? {};
    return [
      field("Upstream", input(addressControl(id), { ...ADDRESS, value: address }), h("span", {})),
      field("Weight", input(`weight-${id}`, { value: weight, inputmode: "numeric" })),
      toggle(`drain-${id}`, "Drain", null, isDrained),
    ];
  });
  const check = member(member(site?.service?.value, "loadBalancer"), "healthCheck");
  const path = member(check, "path") ?? (member(check, "mode") === "tcp" ? "" : "/");
  const interval = check ? (member(check, "interval") ?? "30s") : "10s";
  return [
    rows,
    h(
      "small",
      { class: "drain-help" },
      "Drain saves weight 0 for this site. Before a reboot, use Drain machine on the Servers page: it covers all sites.",
    ),
    drainNote(site?.service?.name),
    pinField(context, "pin", site?.service, rows),
    h(
      "div",
      { class: "feature health" },
      toggle("health", "Health check", "Skip upstreams that fail it", Boolean(check)),
      h(
        "div",
        { class: "settings", "data-if": "health" },
        h(
          "div",
          { class: "pair" },
          field("Path to check", input("health-path", { value: path })),
          field("Interval", select("health-interval", INTERVALS, interval)),
        ),
        h("small", {}, "Expects a status below 400. Without a path, it only connects."),
      ),
    ),
  ];
}

/**
 * Numbers the upstreams, and shows each one's share of the requests.
 * @param {HTMLElement} form
 * @param {import("./draft.js").Values} values
 */
export function refreshUpstreams(form, values) {
  const rows = enteredUpstreams(values);
  const weights = rows.map(({ weight, isDrained }) =>
    isDrained ? 0 : Math.max(0, Number(weight) || 0),
  );
  const total = weights.reduce((sum, weight) => sum + weight);
  const isSingle = rows.length === 1 && total > 0;
  form.querySelectorAll(".upstreams > li").forEach((row, index) => {
    row.classList.toggle("single", isSingle);
    write(row.querySelector("span"), index ? `Upstream ${index + 1}` : "Upstream");
    const part = weights[index] ? `${share(weights[index], total)} of requests` : "No new requests";
    write(
      row.querySelector("small > span"),
      isSingle ? "Host and port, a URL, or an existing service" : part,
    );
  });
  form.querySelector(".drain-help")?.toggleAttribute("hidden", isSingle);
  form.querySelector(".health")?.toggleAttribute("hidden", SERVICE_NAME.test(rows[0].address));
}

/** @param {FormContext} context */
export function pathSection(context) {
  const { site } = context;
  const rows = rowList("path", site?.paths.length ?? 0, (id) => {
    const { path, router, service, strip } = site?.paths[id] ?? {};
    const value =
      router && (onlyServer(service) ?? fullName(member(router.value, "service") ?? ""));
    const upstream = field("Forward to", input(`path-server-${id}`, { ...ADDRESS, value }));
    return [
      field("Path", input(`path-${id}`, { value: path, placeholder: "/api", "data-summary": "" })),
      upstream,
      h(
        "label",
        { class: "check" },
        h("input", { type: "checkbox", name: `path-strip-${id}`, checked: Boolean(strip) }),
        "Strip the path prefix",
      ),
      pinField(context, `path-pin-${id}`, service, upstream),
    ];
  });
  const note =
    "Send a path to another upstream. It keeps the site's access control, features and maintenance mode.";
  const isOutdated = site?.paths.some((one) => !parentsOf(one.router.value).length);
  const node = fold(
    "Paths",
    "Other upstreams, such as for /api",
    h("small", {}, note),
    isOutdated && h("p", { class: "notice" }, "Saving turns these paths into child routers of the site."),
    rows,
  );
  node.open = Boolean(isOutdated);
  return node;
}

/**
 * A list with buttons that add and remove rows. A row's number is never reused.
 * @param {string} noun
 * @param {number} count
 * @param {(id: number) => HTMLElement[]} fields
 */
function rowList(noun, count, fields) {
  /** @param {HTMLElement} next The control that gets the focus. */
  const changed = (next) => {
    list.dispatchEvent(new Event("input", { bubbles: true }));
    next.focus();
  };
  /** @param {number} id */
  const row = (id) => {
    const click = () => {
      node.remove();
      changed(add);
    };
    const title = `Remove ${noun}`;
    const node = h(
      "li",
      {},
      fields(id),
      h("button", { type: "button", class: "remove", title, "aria-label": title, click }, "×"),
    );
    return node;
  };
  const list = h(
    "ul",
    { class: `rows ${noun}s` },
    Array.from({ length: count }, (_, id) => row(id)),
  );
  const click = () => changed(list.appendChild(row(count++)).querySelector("input"));
  const add = h("button", { type: "button", class: "button action", click }, `Add ${noun}`);
  return h("div", {}, list, add);
}
