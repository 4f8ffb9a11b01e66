// @ts-check
// Keeps an open site form up to date with what others save, without touching the user's input.

import { h } from "../../../dom.js";
import { call } from "../calls.js";
import { baseOf, readFileHashes } from "../file-hashes.js";
import { conflictNotice } from "../merge-conflicts.js";
import { fullName, loadCatalog } from "./catalog.js";
import { Draft } from "./draft.js";
import { InputError } from "./hostnames.js";
import { mergeValues } from "./merge-values.js";
import { cloneTemplate } from "./plan-clone.js";
import { readValues, sections } from "./sections.js";
import { loadSite } from "./stored.js";

/**
 * @typedef {import("./draft.js").FormContext} FormContext
 * @typedef {import("./merge-values.js").FieldConflict} FieldConflict
 * @typedef {import("./merge-values.js").OpenedForm} OpenedForm
 * @typedef {import("../merge-conflicts.js").Side} Side
 */

export class LatestSite {
  /** @type {Map<string, Side>} */
  #winners = new Map();
  /** @type {Set<string>} The controls with a secret that someone else has replaced too. */
  #contestedSecrets = new Set();
  /** @type {FieldConflict[]} Those of the last draft. */
  conflicts = [];

  /**
   * @param {FormContext} context
   * @param {HTMLElement} form Before any input.
   * @param {import("../file-hashes.js").FileHashes} hashes From before `context` was loaded.
   */
  constructor(context, form, hashes) {
    this.context = context;
    this.hashes = hashes;
    /** @type {OpenedForm} */
    this.opened = { site: context.site, form, initial: readValues(form) };
    this.latest = this.opened;
  }

  /** Returns a draft of the user's input for the latest version of the site. */
  newDraft() {
    const entered = readValues(this.opened.form);
    const { values, conflicts } =
      this.latest === this.opened
        ? { values: entered, conflicts: [] }
        : mergeValues(this.opened, entered, this.latest, this.#winners);
    const secrets = [...this.#contestedSecrets].filter((name) => entered[name]);
    this.conflicts = [
      ...conflicts,
      ...secrets.map((control) => ({ id: control, control, mine: "***", theirs: "***" })),
    ];
    return new Draft(this.context, this.latest.initial, values);
  }

  /** @param {{ file?: string }[]} changes */
  base(changes) {
    return baseOf(changes, this.hashes, this.context.person);
  }

  /**
   * Loads the site again if a file has changed, and tells whether one has.
   * @param {Draft | null} draft The current plan.
   */
  async reload(draft) {
    const { site, isClone, person, signal } = this.context;
    const hashes = await readFileHashes(person, signal);
    if (JSON.stringify(hashes) === JSON.stringify(this.hashes)) return false;
    const catalog = await loadCatalog(signal);
    const loaded = site && (await loadAgain(site.router.name, catalog, signal));
    if (draft) await this.#findContestedSecrets(draft);
    this.context = { ...this.context, catalog, site: loaded && isClone ? cloneTemplate(loaded) : loaded };
    this.hashes = hashes;
    if (!loaded) return true;
    const form = h("div", {}, sections(this.context));
    this.latest = { site: this.context.site, form, initial: readValues(form) };
    return true;
  }

  /** @param {() => void} chosen */
  conflictNotice(chosen) {
    if (!this.conflicts.length) return null;
    const { conflicts } = this;
    const shown = conflicts.map(({ control, mine, theirs }) => {
      const node = findControl(this.opened.form, control) ?? findControl(this.latest.form, control);
      const label = node?.closest(".field, .toggle, .check, .choice")?.querySelector("span, legend");
      /** @param {string | undefined} text */
      const word = (text) => (node?.type === "checkbox" && text === "" ? "off" : text);
      return { label: label?.firstChild?.textContent ?? control, mine: word(mine), theirs: word(theirs) };
    });
    return conflictNotice(shown, (side) => {
      conflicts.forEach((conflict) => this.#resolve(conflict, side));
      chosen();
    });
  }

  /**
   * @param {FieldConflict} conflict
   * @param {Side} side
   */
  #resolve({ id, control, mine, theirs }, side) {
    this.#winners.set(id, side);
    const isSecret = this.#contestedSecrets.delete(control);
    if (side === "mine") return;
    const { form } = this.opened;
    if (isSecret) {
      for (const name of control === "password" ? ["user", control] : [control]) enter(form, name, "");
    } else if (mine !== undefined && theirs !== undefined) enter(form, control, theirs);
  }

  /**
   * The form sees every secret as `***`, so only the API can tell that one has changed.
   * @param {Draft} draft
   */
  async #findContestedSecrets({ changes, values }) {
    const controls = [...this.opened.form.querySelectorAll("input")];
    const typed = controls.filter(({ type, value }) => type === "password" && value);
    if (!typed.length || !changes.length) return;
    /** @type {{ theirs: unknown }[]} */
    const conflicts = await call(["preview"], { changes, base: this.base(changes) }).then(
      () => [],
      (/** @type {any} */ problem) =>
        [409, 422].includes(problem.status) ? (problem.answer.conflicts ?? []) : Promise.reject(problem),
    );
    const theirs = JSON.stringify(conflicts.map((one) => one.theirs));
    for (const { name } of typed) {
      const masked = JSON.stringify(name === "password" ? `${values.user}:***` : "***");
      if (theirs.includes(masked)) this.#contestedSecrets.add(name);
    }
  }
}

/** @type {(router: string, catalog: FormContext["catalog"], signal: AbortSignal) => Promise<FormContext["site"]>} */
async function loadAgain(router, catalog, signal) {
  const site = await loadSite(fullName(router), catalog, signal).catch((problem) =>
    problem.status === 404 ? null : Promise.reject(problem),
  );
  if (site) return site;
  throw new InputError(
    "This site was deleted elsewhere, or its file has an error. Undo that in another tab, and save again.",
  );
}

/** @type {(form: HTMLElement, name: string) => HTMLInputElement | null} */
const findControl = (form, name) => form.querySelector(`[name="${CSS.escape(name)}"]`);

/** @type {(form: HTMLElement, name: string, value: string) => void} */
function enter(form, name, value) {
  for (const node of form.querySelectorAll(`[name="${CSS.escape(name)}"]`)) {
    const control = /** @type {HTMLInputElement} */ (node);
    if (control.type === "checkbox") control.checked = Boolean(value);
    else if (control.type === "radio") control.checked = control.value === value;
    else control.value = value;
  }
}
