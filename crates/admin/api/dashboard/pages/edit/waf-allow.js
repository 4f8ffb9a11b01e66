// @ts-check
// Previews and saves the entries that allow WAF findings.

import { h } from "../../dom.js";
import { page } from "../../parts.js";
import { me } from "./calls.js";
// It loads the editor's styles.
import "./editor.js";
import { member } from "./form.js";
import { read } from "./object.js";
import { panel } from "./panel.js";

/** @typedef {import("../waf.js").Remedy} Remedy */

/**
 * Returns a form that adds entries to a middleware, or a hint why this user cannot.
 * @param {string} id The middleware, as `name@file`.
 * @param {AbortSignal} signal
 * @param {() => Promise<void>} done
 * @returns {Promise<import("../waf-allow.js").Destination | { hint: unknown }>}
 */
export async function allowPanel(id, signal, done) {
  const person = await me(signal).catch((problem) => {
    if (problem.answer?.reason !== "login") throw problem;
  });
  if (!person)
    return { hint: [h("a", { href: page(["editor"]) }, "Log in"), " to save this from here."] };
  if (person.role === "viewer") return { hint: "You have read-only access." };
  /** @type {{ file?: string, hash?: string, value: unknown }} */
  const { file, hash, value } = await read(["http", "middlewares", id], signal);
  const waf = member(value, "waf");
  if (!file || waf === undefined) return { hint: "The editor cannot change this middleware." };

  const outcome = panel({ signal, person, done, base: () => ({ [file]: hash }), more: null, toLine: null });
  /** @param {Event} event */
  const submit = (event) => {
    event.preventDefault();
    outcome.apply();
  };
  const base = ["http", "middlewares", id.replace(/@file$/, ""), "waf"];
  return {
    node: h("form", { submit }, outcome.node),
    update(remedies) {
      const all = ["allow", "bodyLimits"].flatMap((option) => changes(waf, option, remedies));
      outcome.update(all.map(({ path, value }) => ({ file, path: [...base, ...path], value })));
    },
  };
}

/**
 * Returns the changes to one list. They append, so that existing entries keep their comments.
 * @param {unknown} waf The options as written.
 * @param {string} option
 * @param {Remedy[]} remedies
 * @returns {{ path: (string | number)[], value: unknown }[]}
 */
function changes(waf, option, remedies) {
  const entries = remedies.filter((one) => one.option === option).map(({ entry }) => entry);
  const existing = member(waf, option);
  if (!entries.length) return [];
  if (!Array.isArray(existing)) return [{ path: [option], value: entries }];
  let next = existing.length;
  return entries.map((value) => {
    // A path has only one body limit.
    const same = option === "allow" ? -1 : existing.findIndex((one) => member(one, "path") === value.path);
    return { path: [option, same < 0 ? next++ : same], value };
  });
}
