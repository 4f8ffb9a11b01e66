// @ts-check
// Deletes a site with the objects that only it uses.

import { h } from "../../../dom.js";
import { page } from "../../../parts.js";
import { member } from "../form.js";
import { reopen } from "../link.js";
import { confirmationForm, panel } from "../panel.js";
import { checkCurrent, otherRouters } from "./conflicts.js";
import { Draft } from "./draft.js";
import { parseRule } from "./hostnames.js";
import { unusedPins } from "./plan-pin.js";
import { ownObjects } from "./stored.js";

/**
 * @param {import("./draft.js").FormContext} context
 * @param {import("./stored.js").StoredSite} site
 * @returns {HTMLElement}
 */
export function removalForm(context, site) {
  const draft = new Draft({ ...context, signal: new AbortController().signal }, {}, {});
  draft.remove(...ownObjects(site));
  const pins = unusedPins(draft);
  draft.remove(...pins);
  const objects = [...ownObjects(site), ...pins];
  const outcome = panel({
    ...context,
    label: "Delete",
    more: h("button", { type: "button", class: "button", click: reopen }, "Cancel"),
    toLine: null,
    verify: () => checkCurrent(draft),
    done: () => (location.hash = page(["sites"])),
  });
  outcome.save.classList.add("danger");
  draft.address = draft.oldAddress = parseRule(member(site.router.value, "rule") ?? "");
  otherRouters(draft).then(
    (others) => {
      const heirs = others.filter((one) => one.isBroader).map((one) => one.name);
      const warning = `${heirs.join(", ")} will serve these requests, without this site's access control.`;
      if (heirs.length) outcome.node.prepend(h("p", { class: "notice", role: "alert" }, warning));
      outcome.update(draft.changes);
    },
    (/** @type {Error} */ error) => outcome.update(error.message),
  );
  return confirmationForm(
    outcome,
    h("h2", { tabindex: "-1" }, "Delete this site?"),
    h("p", {}, "This removes the following objects, which nothing else uses:"),
    h(
      "ul",
      {},
      objects.map(
        (one) => one && h("li", {}, `${one.kind.slice(0, -1)} `, h("code", {}, one.name)),
      ),
    ),
    h("p", { class: "muted" }, "You can undo this in the edit history."),
  );
}
