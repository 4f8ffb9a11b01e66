// @ts-check
// Shows that a page is waiting for data. Periodic refreshes do not count.

import { h, put } from "./dom.js";

const DELAY_MS = 300;

const indicator = document.body.appendChild(h("div", { class: "loading", role: "status" }));
/** @type {Set<string>} What the current page has requested. */
const requested = new Set();
/** @type {Set<Promise<unknown>>} */
const overdue = new Set();

addEventListener("hashchange", () => requested.clear());

/**
 * @template T
 * @param {URL} url
 * @param {Promise<T>} response
 */
export async function whileLoading(url, response) {
  // A live chart requests a varying number of steps.
  const key = url.href.replace(/steps=\d+/, "");
  if (requested.has(key)) return response;
  requested.add(key);
  const timer = setTimeout(() => {
    if (overdue.add(response).size === 1) put(indicator, h("span", { class: "busy" }, "Loading…"));
  }, DELAY_MS);
  try {
    return await response;
  } finally {
    clearTimeout(timer);
    if (overdue.delete(response) && !overdue.size) put(indicator);
  }
}
