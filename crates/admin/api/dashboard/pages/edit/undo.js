// @ts-check
// Shows what undoing a change would do, before it does it.

import { h, put } from "../../dom.js";
import { moment } from "../../format.js";
import { failure, heading, nothing, page } from "../../parts.js";
import { ask, call } from "./calls.js";
import { confirmationForm, panel, sentence } from "./panel.js";

/**
 * @typedef {{ id?: string, number: number, time: string, who: ?string, headline: string,
 *   summary: string }} Entry
 */

/** @param {{ main: HTMLElement, path: string[], signal: AbortSignal, person: any }} context */
export async function show({ main, path: [, id], signal, person }) {
  const href = page(["editor", "history"]);
  put(main, heading("Undo a change", { above: h("a", { href }, "Edit history") }));
  try {
    /** @type {Entry[]} */
    const entries = await ask(["history"], {}, signal);
    const entry = entries.find((one) => String(one.id ?? one.number) === id);
    if (signal.aborted) return;
    main.append(entry ? undoForm(entry, href, { signal, person }) : nothing("No such change."));
  } catch (problem) {
    if (!signal.aborted) main.append(failure(problem));
  }
}

/**
 * @param {Entry} entry
 * @param {string} href The page that follows.
 * @param {{ signal: AbortSignal, person: any }} context
 */
function undoForm({ id, number, time, who, headline, summary }, href, context) {
  const path = ["history", id ?? number];
  const outcome = panel({
    ...context,
    label: "Undo",
    idle: "The files no longer have this change.",
    more: h("a", { class: "button", href }, "Cancel"),
    toLine: null,
    done: () => (location.hash = href),
    calls: {
      preview: ({ runHealthChecks }, signal) => call([...path, "preview"], { runHealthChecks }, signal),
      apply: ({ confirmOpenApi }, hashes) => call([...path, "undo"], { confirmOpenApi, hashes }),
    },
  });
  outcome.update([{}]);
  // Unlike a form's author, the user has not seen the effect yet.
  outcome.save.disabled = true;
  outcome.node.prepend(h("h2", {}, "Effect of the undo"));
  return confirmationForm(
    outcome,
    h("h2", {}, `Undo change ${number}?`),
    h("p", {}, sentence(headline || summary)),
    h("p", { class: "muted" }, who ? `${who}, ` : "", moment(new Date(time))),
    h("p", { class: "muted" }, "Later changes stay. You can undo the undo too."),
  );
}
