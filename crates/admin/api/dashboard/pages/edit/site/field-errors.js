// @ts-check
// Shows the site form's errors at their fields.

import { h } from "../../../dom.js";
import { sentence } from "../panel.js";
import { localName } from "./catalog.js";

/**
 * @typedef {{ severity: string, code: string, message: string, hint?: string, object?: string }} Finding
 */

/** The fields that name a service, a server or a directory. */
const TARGET = /^(server|path-server|staging-server|root$|php$)/;

/** @param {HTMLElement} form */
export function clearErrors(form) {
  form.querySelectorAll(".field-error").forEach((one) => one.remove());
  form.querySelectorAll("[aria-invalid]").forEach((one) => one.removeAttribute("aria-invalid"));
}

/**
 * Returns the field's label, or `null` if the form has no such field.
 * @param {HTMLElement} form
 * @param {string | undefined} name
 * @param {string} message
 * @param {boolean} [isWarning]
 */
export function showError(form, name, message, isWarning = false) {
  const control = name ? form.querySelector(`[name="${CSS.escape(name)}"]`) : null;
  const place = control?.closest(".field, .feature");
  if (!control || !place || place.closest("[hidden]")) return null;
  const tone = isWarning ? "warned" : "bad";
  const node = h("small", { class: `field-error ${tone}`, role: "alert" }, sentence(message));
  if (place.matches(".field") && control.parentElement === place) control.after(node);
  else place.append(node);
  if (!isWarning) control.setAttribute("aria-invalid", "true");
  place.closest("details")?.setAttribute("open", "");
  return place.querySelector("span, legend")?.firstChild?.textContent ?? null;
}

/**
 * Moves the preview's errors to their fields, and repeats its warnings there. Returns the findings
 * that remain for the panel, and the label of the first field with an error.
 * @param {HTMLElement} form
 * @param {import("./draft.js").Draft} draft
 * @param {Finding[]} findings
 */
export function placeFindings(form, draft, findings) {
  clearErrors(form);
  /** @type {Map<string | undefined, string | null>} */
  const labels = new Map();
  // The routers repeat the error of each object that they use.
  const causes = findings.filter((one) => one.code !== "broken-reference");
  const remaining = causes.filter((finding) => {
    const { severity, message, hint } = finding;
    const [name, text] = [fieldOf(finding, draft), hint ? `${message} (${hint})` : message];
    if (severity !== "error") showError(form, name, text, true);
    else if (!labels.get(name)) labels.set(name, showError(form, name, text));
    return severity !== "error" || !labels.get(name);
  });
  const label = [...labels.values()].find(Boolean);
  return { remaining: label ? remaining : findings, label };
}

/**
 * A finding has no option, so its message decides among the fields of its object.
 * @param {Finding} finding
 * @param {import("./draft.js").Draft} draft
 */
function fieldOf({ object = "", message }, draft) {
  const feature = draft.switches.get(localName(/^middleware "(.*)"$/.exec(object)?.[1] ?? ""));
  const entered = Object.entries(draft.values).filter(([name, text]) => text && draft.isChanged(name));
  const quoted = entered.filter(([, text]) => message.includes(text));
  // A URL is written without its default port.
  const similar = entered.filter(([, text]) => message.includes(text.replace(/:\d+\/?$/, "")));
  if (!feature) return [...quoted, ...similar].find(([name]) => TARGET.test(name))?.[0];
  const keys = feature.options.map(({ key }) => key);
  const key =
    keys.find((one) => message.includes(one)) ??
    keys.find((one) => quoted.some(([name]) => name === `${feature.id}-${one}`));
  return key ? `${feature.id}-${key}` : feature.id;
}
