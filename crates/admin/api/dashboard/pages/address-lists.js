// @ts-check
// The address lists of this node, with their size, age and errors.

import { get, keep } from "../api.js";
import { h, put, renew } from "../dom.js";
import { count, duration } from "../format.js";
import { heading, mark, nothing, page, prose } from "../parts.js";
import { figuresTable } from "./site-services.js";

/** @typedef {{ name: string, size: number, loadedAt: ?string, errors: string[] }} AddressList */

const REFRESH_SECONDS = 5;

/** @param {{ main: HTMLElement, signal: AbortSignal }} context */
export function show({ main, signal }) {
  const place = h("div", { class: "address-lists" });
  const above = h("a", { href: page(["http", "middlewares"]) }, "Middlewares");
  const note = "Allowlists and denylists use these lists by name. Each node loads them itself.";
  put(main, heading("Address lists", { above, note }), place);
  keep(signal, REFRESH_SECONDS, "any", async () => {
    /** @type {AddressList[]} */
    const lists = await get(["address-lists"], {}, signal);
    renew(place, [lists, lists.map(age)], () =>
      lists.length
        ? figuresTable(["List", "Ranges", "Loaded"], lists.map(row))
        : nothing("No address lists.", "Add them to addressLists in the static configuration."),
    );
  });
}

/** @param {AddressList} list */
const age = ({ loadedAt }) =>
  loadedAt ? `${duration(Date.now() - Date.parse(loadedAt))} ago` : "Never";

/** @param {AddressList} list */
const row = (list) => [
  [
    list.errors.length ? mark("error", list.name) : list.name,
    list.errors.map((error) => h("div", { class: "below bad" }, prose(error))),
  ],
  count(list.size),
  age(list),
];
