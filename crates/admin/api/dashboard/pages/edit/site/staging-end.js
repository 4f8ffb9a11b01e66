// @ts-check
// Promote and Go back: saves the site form with staging turned off.

import { act } from "../../../actions.js";
import { get } from "../../../api.js";
import { h, put } from "../../../dom.js";
import { page, prose } from "../../../parts.js";
import { isProblem } from "../../../status.js";
import { confirmationForm, panel } from "../panel.js";
import { fullName } from "./catalog.js";
import { checkCurrent } from "./conflicts.js";
import { Draft } from "./draft.js";
import { InputError } from "./hostnames.js";
import { planSite } from "./plan.js";
import { readValues, sections } from "./sections.js";

/**
 * @param {import("./draft.js").FormContext} context
 * @param {boolean} promotes
 * @returns {Promise<HTMLElement>}
 */
export async function stagingEndForm(context, promotes) {
  if (!context.site?.staging) throw new InputError("This site has no staging of its own.");
  const initial = readValues(h("div", {}, sections(context)));
  const values = { ...initial, staging: "", promote: promotes ? "on" : "" };
  const draft = new Draft({ ...context, signal: new AbortController().signal }, initial, values);
  await planSite(draft);
  const hostname = draft.address?.hosts[0];
  const href = page(["sites", ...(hostname ? [hostname] : [])]);
  const outcome = panel({
    ...context,
    label: promotes ? "Promote" : "Go back",
    more: h("a", { class: "button", href }, "Cancel"),
    toLine: null,
    gatesOnHealthChecks: promotes,
    verify: () => checkCurrent(draft),
    done: () => (location.hash = href),
  });
  const warning = h("div", { class: "outcome" });
  const plan = () => outcome.update(draft.changes);
  if (promotes) {
    outcome.update("Checking staging…");
    stagingProblem(context.site.staging.target, hostname, context.signal).then((problem) => {
      if (!problem) return plan();
      const change = () => (box.checked ? plan() : outcome.update("Confirm the warning to promote."));
      const box = h("input", { type: "checkbox", name: "confirm-failing", change });
      const title = h("b", {}, "Staging is failing");
      const confirmation = h("label", { class: "check" }, box, "Send all users to it anyway");
      const again = h("button", { type: "button", class: "button", click: () => location.reload() }, "Check again");
      const parts = [title, h("p", {}, prose(problem)), confirmation, again];
      put(warning, h("div", { class: "notice", role: "alert" }, parts));
      change();
    });
  } else plan();
  const staging = h("code", {}, initial["staging-server"]);
  const effect = promotes
    ? ["All users get ", staging, " with their next request. It replaces production."]
    : ["The users of ", staging, " get production with their next request."];
  return confirmationForm(
    outcome,
    h("h2", {}, promotes ? "Promote staging?" : "Go back to production?"),
    h("p", {}, effect),
    warning,
    h("p", { class: "muted" }, "You can undo this in the edit history."),
  );
}

/**
 * Returns why a service is failing, if it is.
 * @param {string} service
 * @param {string | undefined} hostname
 * @param {AbortSignal} signal
 * @returns {Promise<string | undefined>}
 */
async function stagingProblem(service, hostname, signal) {
  // Staging may have had no request yet. If the check is refused, the last known status remains.
  const site = hostname && (await act(["sites", hostname, "check"], {}, signal).catch(() => null));
  // An error response concerns only this site, so the service's status does not have it.
  if (site?.request?.object?.name === fullName(service) && isProblem(site.request))
    return site.request.cause;
  try {
    const [found] = await get(["status", "services"], { name: fullName(service) }, signal);
    if (!found) return `The service \`${service}\` does not exist.`;
    return isProblem(found.status) ? found.status.cause : undefined;
  } catch (problem) {
    return `Its status is unknown: ${/** @type {Error} */ (problem).message}`;
  }
}
