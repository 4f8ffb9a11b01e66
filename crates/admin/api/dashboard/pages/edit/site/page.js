// @ts-check
// The site form, for a new site and for an existing one.

import { h, put } from "../../../dom.js";
import { failure, heading, page } from "../../../parts.js";
import { session } from "../../../session.js";
import { copier } from "../fields.js";
import { readFileHashes } from "../file-hashes.js";
import { member } from "../form.js";
import { panel, sentence } from "../panel.js";
import { fullName, loadCatalog } from "./catalog.js";
import { accessGaps, otherRouters } from "./conflicts.js";
import { containerLabels } from "./container-labels.js";
import { rowIds } from "./draft.js";
import { clearErrors, placeFindings, showError } from "./field-errors.js";
import { ANY_HOST, InputError, parsePath, parseRule } from "./hostnames.js";
import { LatestSite } from "./latest.js";
import { cloneTemplate } from "./plan-clone.js";
import { planSite } from "./plan.js";
import { removalForm } from "./removal.js";
import { savedView } from "./saved.js";
import { refresh, sections } from "./sections.js";
import { stagingEndForm } from "./staging-end.js";
import { loadSite } from "./stored.js";

/**
 * @typedef {import("./draft.js").Draft} Draft
 * @typedef {import("./draft.js").FormContext} FormContext
 */

const DEBOUNCE_MS = 200;

/**
 * Shows the form for the router in `path`, for its clone, or an empty one.
 * @param {{ main: HTMLElement, path: string[] } & Pick<FormContext, "person" | "signal">} context
 */
export async function show({ main, path: [, id, action], signal, person }) {
  try {
    const hashes = await readFileHashes(person, signal);
    const catalog = await loadCatalog(signal);
    const isClone = action === "clone";
    const loaded = id ? await loadSite(id, catalog, signal) : null;
    if (signal.aborted) return;
    // That page shows where the router is defined.
    if (id && !loaded) return location.replace(page(["editor", "http", "routers", id]));
    if (loaded) {
      const address = parseRule(member(loaded.router.value, "rule") ?? "");
      const name = address ? address.hosts[0] + address.path : loaded.router.name;
      const title = `${isClone ? "Clone" : "Edit"} ${name === ANY_HOST ? "the default site" : name}`;
      put(main, heading(title, { above: h("a", { href: page(["sites"]) }, "Sites") }));
    }
    const site = loaded && isClone ? cloneTemplate(loaded) : loaded;
    if (action === "promote" || action === "go-back") {
      const form = await stagingEndForm({ catalog, site, person, signal }, action === "promote");
      return void (signal.aborted || main.append(form));
    }
    const { node } = new SiteForm({ catalog, site, isClone, person, signal }, hashes);
    main.append(node);
    if (!site || isClone) node.elements.address.focus();
  } catch (problem) {
    if (signal.aborted) return;
    main.append(problem instanceof InputError ? notice(problem.message) : failure(problem));
  }
}

/** @param {string} text */
const notice = (text) => h("p", { class: "notice" }, sentence(text));

/** @param {FormContext} context */
function siteNotices({ site, isClone }) {
  const features = Object.values(site?.features ?? {});
  const shared = features.flatMap(({ used, own }) => (used && !own ? [`\`${used}\``] : []));
  return [
    site?.features.disabled.used &&
      notice("This site is disabled. Enable it under “Maintenance”."),
    isClone &&
      shared.length > 0 &&
      notice(
        `Both sites will share ${shared.join(", ")}, because secrets and shared middlewares are not copied. To separate them, choose “Only for this site” below.`,
      ),
  ];
}

/**
 * Returns the control with an address or a path that another site has.
 * @param {Draft} draft
 * @param {string} taken
 */
function takenField({ values, addedPaths }, taken) {
  const path = addedPaths.find((one) => taken.endsWith(one));
  const row = rowIds(values, "path").find((id) => parsePath(values[`path-${id}`]) === path);
  return row === undefined ? "address" : `path-${row}`;
}

class SiteForm {
  /** @type {Draft | null} The plan for the current values. */
  draft = null;
  planning = Promise.resolve();
  revision = 0;
  /** Whether a failed API call ended the planning. Save then plans again. */
  mayRetry = false;
  /** @type {string | null} The warning about access that the user has accepted for this input. */
  acceptedWarning = null;
  /** @type {Set<string | undefined>} The controls that the user has changed. */
  touched = new Set();
  others = h("p", { class: "notice", hidden: true });
  confirmation = h("label", { class: "check" });
  labelProblem = h("div", { class: "outcome", role: "alert" });
  conflicts = h("div", { class: "outcome" });

  /**
   * @param {FormContext} context
   * @param {import("../file-hashes.js").FileHashes} hashes
   */
  constructor(context, hashes) {
    const { site, isClone, person } = context;
    this.context = context;
    this.panel = panel({
      ...context,
      more: this.actions(),
      toLine: null,
      place: (remaining) =>
        this.draft ? placeFindings(this.fields, this.draft, remaining) : { remaining },
      base: (/** @type {Draft["changes"]} */ changes) => this.latest.base(changes),
      replan: () => this.replan(),
      done: () => this.draft && this.replace(savedView(this.draft, context.signal)),
    });
    const input = (/** @type {{ target: HTMLInputElement }} */ { target }) => {
      this.touched.add(target.name);
      this.acceptedWarning = null;
      this.update();
    };
    this.fields = h(
      "fieldset",
      { class: "column", disabled: person.role === "viewer", input },
      siteNotices(context),
      sections(context),
    );
    const buttons = this.panel.save.parentElement;
    buttons.before(h("h2", {}, "Review and save"));
    buttons.after(this.labelProblem, this.conflicts, this.others);
    const review = () => this.panel.node.scrollIntoView();
    this.panel.save.after(
      h("button", { type: "button", class: "button review", click: review }, "Review"),
    );
    const submit = (/** @type {Event} */ event) => this.submit(event);
    this.node = h(
      "form",
      { class: "site site-form", submit, novalidate: true },
      this.fields,
      this.panel.node,
    );
    // Its signal never aborts: a save continues after the user has left the page.
    const lasting = { ...context, signal: new AbortController().signal };
    this.latest = new LatestSite(lasting, this.fields, hashes);
    const resume = () => this.mayRetry && this.update();
    session.addEventListener("resume", resume, { signal: context.signal });
    this.update();
    this.panel.update(site && !isClone ? [] : "Enter a domain name.");
  }

  /** Returns the buttons beside Save. */
  actions() {
    const { site, isClone } = this.context;
    if (!site) return copier("Copy as labels", () => this.labels());
    if (isClone) return null;
    const href = page(["editor", "sites", fullName(site.router.name), "clone"]);
    const click = () => this.replace(removalForm(this.context, site));
    return [
      h("a", { class: "button", href }, "Clone"),
      h("button", { type: "button", class: "button", click }, "Delete…"),
    ];
  }

  /** Returns the labels, or shows why there are none. */
  labels() {
    try {
      if (!this.draft) throw new InputError("Complete the form first.");
      const text = containerLabels(this.draft);
      put(this.labelProblem);
      return text;
    } catch (problem) {
      put(this.labelProblem, notice(/** @type {Error} */ (problem).message));
      this.labelProblem.scrollIntoView({ block: "center" });
      return null;
    }
  }

  update() {
    refresh(this.fields, this.context);
    const draft = this.latest.newDraft();
    put(this.conflicts);
    put(this.labelProblem);
    const revision = ++this.revision;
    this.draft = null;
    this.confirmation.remove();
    this.panel.expect();
    const isCurrent = () => revision === this.revision;
    const paused = new Promise((resolve) => setTimeout(resolve, DEBOUNCE_MS));
    this.planning = paused.then(() => (isCurrent() ? this.plan(draft, isCurrent) : undefined));
  }

  /** Plans the input again if a file has changed, and tells whether one has. */
  async replan() {
    const hasChanged = await this.latest.reload(this.draft);
    if (hasChanged) this.update();
    // A preview may have started another plan, and the panel must not save the outdated one.
    for (let awaited; awaited !== this.planning; ) await (awaited = this.planning);
    return hasChanged;
  }

  /**
   * @param {Draft} draft
   * @param {() => boolean} isCurrent
   */
  async plan(draft, isCurrent) {
    /** @type {Awaited<ReturnType<typeof otherRouters>>} */
    let others = [];
    let message;
    let field;
    let mayRetry = false;
    try {
      if (this.latest.conflicts.length) throw new InputError("Not saved. Your input is still here.");
      await planSite(draft);
      others = await otherRouters(draft);
      const taken = others.find((one) => one.taken)?.taken;
      const reason = `\`${taken}\` already belongs to another site.`;
      if (taken) throw new InputError(reason, takenField(draft, taken));
    } catch (problem) {
      ({ message, field } = /** @type {InputError} */ (problem));
      mayRetry = !(problem instanceof InputError);
    }
    if (!isCurrent()) return;
    put(
      this.conflicts,
      this.latest.conflictNotice(() => this.update()),
    );
    clearErrors(this.fields);
    // A field that the user has not reached yet is no error.
    const isWrong = field && (draft.values[field] || this.touched.has(field));
    const label = message && isWrong && showError(this.fields, field, message);
    if (label) message = `Correct “${label}”.`;
    this.others.hidden = !others.length;
    put(
      this.others,
      "Other routers share a domain name with this site, but not its access control: ",
      others.map(({ name }, index) => [
        index ? ", " : "",
        h("a", { href: page(["editor", "sites", name]) }, name),
      ]),
    );
    this.draft = message ? null : draft;
    const gaps = message ? [] : accessGaps(draft, others);
    if (gaps.length) this.confirm(draft, gaps.join(" "));
    else this.panel.update(message ?? draft.changes);
    this.mayRetry = mayRetry;
    if (mayRetry) this.panel.save.disabled = false;
  }

  /**
   * Allows saving only after the user has accepted a warning.
   * @param {Draft} draft
   * @param {string} warning
   */
  confirm(draft, warning) {
    const change = () => {
      this.acceptedWarning = box.checked ? warning : null;
      this.panel.update(box.checked ? draft.changes : "Confirm the warning above to save.");
    };
    const checked = this.acceptedWarning === warning;
    const box = h("input", { type: "checkbox", name: "confirm-access", checked, change });
    this.others.append(put(this.confirmation, box, h("b", {}, warning)));
    change();
  }

  /** @param {Event} event */
  async submit(event) {
    event.preventDefault();
    if (this.fields.disabled) return;
    if (this.mayRetry) this.update();
    const focused = /** @type {HTMLElement} */ (document.activeElement);
    // The values must stay those of the plan that is being saved.
    this.fields.disabled = true;
    await this.panel.apply(this.planning);
    this.fields.disabled = false;
    focused.focus({ preventScroll: true });
    // The form is still there if saving failed. On a phone, the reason is below the fields.
    this.panel.node.scrollIntoView({ block: "nearest" });
  }

  /** @param {HTMLElement} next */
  replace(next) {
    this.node.replaceWith(next);
    next.querySelector("h2")?.focus();
    scrollTo(0, 0);
  }
}
