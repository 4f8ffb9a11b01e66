// @ts-check
// The site form, for a new site and for an existing one.

import { h, put } from "../../../dom.js";
import { failure, heading, page } from "../../../parts.js";
import { copier } from "../fields.js";
import { member } from "../form.js";
import { panel } from "../panel.js";
import { loadCatalog } from "./catalog.js";
import { accessGaps, checkCurrent, otherRouters } from "./conflicts.js";
import { containerLabels } from "./container-labels.js";
import { Draft } from "./draft.js";
import { InputError, parseRule } from "./hostnames.js";
import { planSite } from "./plan.js";
import { removalForm } from "./removal.js";
import { savedView } from "./saved.js";
import { readValues, refresh, sections } from "./sections.js";
import { loadSite } from "./stored.js";

/** @typedef {import("./draft.js").FormContext} FormContext */

const DEBOUNCE_MS = 200;

/**
 * Shows the form for the router in `path`, or an empty one.
 * @param {{ main: HTMLElement, path: string[] } & Pick<FormContext, "person" | "signal">} context
 */
export async function show({ main, path: [, id], signal, person }) {
  try {
    const catalog = await loadCatalog(signal);
    const site = id ? await loadSite(id, catalog, signal) : null;
    if (signal.aborted) return;
    // That page shows where the router is defined.
    if (id && !site) return location.replace(page(["editor", "http", "routers", id]));
    if (site) {
      const address = parseRule(member(site.router.value, "rule") ?? "");
      const title = `Edit ${address ? address.hosts[0] + address.path : site.router.name}`;
      put(main, heading(title, { above: h("a", { href: page(["sites"]) }, "Sites") }));
    }
    const { node } = new SiteForm({ catalog, site, person, signal });
    main.append(node);
    if (!site) node.elements.address.focus();
  } catch (problem) {
    if (!signal.aborted) main.append(failure(problem));
  }
}

class SiteForm {
  /** @type {Draft | null} The plan for the current values. */
  draft = null;
  planning = Promise.resolve();
  revision = 0;
  /** Never aborts: a save continues after the user has left the page. */
  planSignal = new AbortController().signal;
  others = h("p", { class: "notice", hidden: true });
  confirmation = h("label", { class: "check" });

  /** @param {FormContext} context */
  constructor(context) {
    const { site, person } = context;
    this.context = context;
    this.more = site
      ? [
          h(
            "button",
            {
              type: "button",
              class: "button",
              click: () => this.replace(removalForm(context, site)),
            },
            "Delete…",
          ),
        ]
      : copier("Copy as labels", () => this.draft && containerLabels(this.draft));
    this.panel = panel({
      ...context,
      more: this.more,
      toLine: null,
      verify: async () => void (this.draft && (await checkCurrent(this.draft))),
      done: () => this.draft && this.replace(savedView(this.draft, context.signal)),
    });
    this.fields = h(
      "fieldset",
      { class: "column", disabled: person.role === "viewer", input: () => this.update() },
      sections(context),
    );
    const buttons = this.panel.save.parentElement;
    buttons.before(h("h2", {}, "Review and save"));
    buttons.after(this.others);
    const submit = (/** @type {Event} */ event) => this.submit(event);
    this.node = h(
      "form",
      { class: "site site-form", submit, novalidate: true },
      this.fields,
      this.panel.node,
    );
    this.initial = readValues(this.fields);
    this.update();
    this.panel.update(site ? [] : "Enter a domain name.");
  }

  update() {
    refresh(this.fields, this.context);
    const draft = new Draft(
      { ...this.context, signal: this.planSignal },
      this.initial,
      readValues(this.fields),
    );
    const { target, denied, outage } = draft.values;
    // Labels describe one container.
    const isOneService =
      target === "upstream" &&
      !denied &&
      !outage &&
      this.fields.querySelectorAll(".rows > li").length === 1;
    this.more[0].hidden = !draft.site && !isOneService;
    const revision = ++this.revision;
    this.draft = null;
    this.confirmation.remove();
    this.panel.expect();
    const isCurrent = () => revision === this.revision;
    const paused = new Promise((resolve) => setTimeout(resolve, DEBOUNCE_MS));
    this.planning = paused.then(() => (isCurrent() ? this.plan(draft, isCurrent) : undefined));
  }

  /**
   * @param {Draft} draft
   * @param {() => boolean} isCurrent
   */
  async plan(draft, isCurrent) {
    /** @type {Awaited<ReturnType<typeof otherRouters>>} */
    let others = [];
    let message;
    try {
      await planSite(draft);
      others = await otherRouters(draft);
      const taken = others.find((one) => one.taken)?.taken;
      if (taken) throw new InputError(`\`${taken}\` already belongs to another site.`);
    } catch (problem) {
      message = /** @type {Error} */ (problem).message;
    }
    if (!isCurrent()) return;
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
  }

  /**
   * Allows saving only after the user has accepted a warning.
   * @param {Draft} draft
   * @param {string} warning
   */
  confirm(draft, warning) {
    const change = () =>
      this.panel.update(box.checked ? draft.changes : "Confirm the warning above to save.");
    const box = h("input", { type: "checkbox", name: "confirm-access", change });
    this.others.append(put(this.confirmation, box, h("b", {}, warning)));
    change();
  }

  /** @param {Event} event */
  async submit(event) {
    event.preventDefault();
    if (this.fields.disabled) return;
    const focused = /** @type {HTMLElement} */ (document.activeElement);
    // The values must stay those of the plan that is being saved.
    this.fields.disabled = true;
    await this.panel.apply(this.planning);
    this.fields.disabled = false;
    focused.focus();
  }

  /** @param {HTMLElement} next */
  replace(next) {
    this.node.replaceWith(next);
    next.querySelector("h2")?.focus();
    scrollTo(0, 0);
  }
}
