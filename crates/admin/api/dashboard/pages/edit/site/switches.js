// @ts-check
// Renders the switches of the site form, each with its settings below.

import { h } from "../../../dom.js";
import { several } from "../../../format.js";
import { page } from "../../../parts.js";
import { field, input, select } from "../fields.js";
import { member } from "../form.js";
import { fullName } from "./catalog.js";
import { formatHeaders } from "./header-lines.js";
import { listAt, pageBody } from "./stored.js";
import { messageOf } from "./visitor-page.js";

const RULE_RELEASES = "https://github.com/coreruleset/coreruleset/releases";

/**
 * @param {string} name
 * @param {string} title
 * @param {string | null} text
 * @param {boolean} checked
 * @param {string | null} [summary] Stands for the switch in its folded section.
 * @returns {HTMLElement}
 */
export const toggle = (name, title, text, checked, summary = title) =>
  h(
    "label",
    { class: "toggle" },
    h("span", {}, title, text ? h("small", {}, text) : null),
    h("input", { type: "checkbox", role: "switch", name, checked, "data-summary": summary }),
  );

/**
 * @param {import("./features.js").Feature} feature
 * @param {import("./draft.js").FormContext} context
 */
export function featureSwitch(feature, { site, catalog, person }) {
  const { id, kind, title, text, options } = feature;
  const { used, own } = site?.features[id] ?? {};
  const written = own && (member(own.value, kind) ?? {});
  const shared = [...catalog.middlewares]
    .filter(([name, one]) => one.feature === feature && name !== own?.name)
    .map(([name]) => [name, `Use the middleware ${name}`]);
  const sources = [["", "Only for this site"], ...shared];
  const details = used && page(["http", "middlewares", fullName(used)]);
  return h(
    "div",
    { class: "feature" },
    toggle(id, title, text, Boolean(used)),
    h(
      "div",
      { class: "settings", "data-if": id },
      shared.length
        ? field("Settings", select(`${id}-use`, sources, own ? "" : (used ?? "")))
        : null,
      h(
        "div",
        { class: "settings", "data-unless": `${id}-use` },
        id === "login" ? userFields(listAt(written, "users")) : null,
        id === "waf" && !own && person.hasWafRules === false ? missingRules() : null,
        messageField(feature, site?.features[id] ?? {}),
        options.map((option) =>
          option.type === "addressLists"
            ? listChoices(`${id}-${option.key}`, option.label, listAt(written, option.key), catalog)
            : optionField(`${id}-${option.key}`, option, written),
        ),
        id === "sso" ? h("small", { "data-note": "callback" }) : null,
      ),
      details
        ? h("small", {}, h("a", { href: details }, `Status and all options of ${used}`))
        : null,
    ),
  );
}

const missingRules = () =>
  h(
    "p",
    { class: "notice" },
    "The OWASP rules are not installed. Unpack a ",
    h("a", { href: RULE_RELEASES, target: "_blank", rel: "noreferrer" }, "Core Rule Set 4 release"),
    " into ",
    h("code", {}, "/etc/ferrovia/crs"),
    " and reload this page, or enter its directory below.",
  );

/**
 * @param {import("./features.js").Feature} feature
 * @param {import("./stored.js").StoredFeature} stored
 */
function messageField({ id, page }, stored) {
  if (!page) return null;
  const body = stored.own ? pageBody(stored) : page.message;
  const initial = messageOf(page.title, body) ?? body;
  return optionField(`${id}-body`, { key: "body", label: "Message", initial }, undefined);
}

/**
 * @param {string} name
 * @param {import("./features.js").FeatureOption} option
 * @param {unknown} written The options of the existing middleware.
 */
function optionField(name, { key, label, initial, placeholder, hint, type, choices }, written) {
  if (type === "headers") {
    const attributes = { name, placeholder, rows: 2, spellcheck: "false", autocapitalize: "none" };
    return field(label, h("textarea", attributes, formatHeaders(member(written, key))), hint);
  }
  const value = [(written ? member(written, key) : initial) ?? ""].flat().join(", ");
  if (choices) return field(label, select(name, choices, value), hint);
  if (type === "secret") {
    const placeholder = value ? "Configured. Type to replace." : null;
    return field(
      label,
      input(name, { type: "password", autocomplete: "new-password", placeholder }),
      hint,
    );
  }
  const isLong = value.includes("\n");
  return field(
    label,
    isLong ? h("textarea", { name, rows: 5 }, value) : input(name, { value, placeholder }),
    hint,
  );
}

/**
 * Offers the defined address lists, and those that the middleware names already.
 * @param {string} name
 * @param {string} label
 * @param {string[]} chosen
 * @param {import("./catalog.js").Catalog} catalog
 */
function listChoices(name, label, chosen, { addressLists }) {
  const control = h("input", { type: "hidden", name, value: chosen.join(", ") });
  const names = [...new Set([...chosen, ...addressLists.map((one) => one.name)])];
  if (!names.length) return control;
  const boxes = names.map((value) =>
    h("input", { type: "checkbox", value, checked: chosen.includes(value) }),
  );
  const input = () => (control.value = names.filter((_, at) => boxes[at].checked).join(", "));
  const rows = names.map((one, at) => {
    const list = addressLists.find((defined) => defined.name === one);
    const state = !list ? "not defined" : list.errors.length ? "failing" : several(list.size, "range");
    return h("label", { class: "check" }, boxes[at], h("span", {}, one, h("small", {}, ` ${state}`)));
  });
  const link = h("a", { href: page(["address-lists"]), target: "_blank" }, "Status of the lists");
  const legend = h("legend", {}, label);
  return h("fieldset", { class: "field", input }, legend, control, rows, h("small", {}, link));
}

/** @param {string[]} users */
function userFields(users) {
  const rows = users.map((entry, index) => {
    const [name] = entry.split(":");
    const box = h("input", {
      type: "checkbox",
      name: `remove-user-${index}`,
      "aria-label": `Remove ${name}`,
    });
    return h("li", {}, h("span", {}, name), h("label", { class: "check" }, box, "Remove"));
  });
  return [
    rows.length
      ? [h("ul", { class: "site-users" }, rows), h("small", {}, "Add a user, or reset a password:")]
      : null,
    h(
      "div",
      { class: "pair" },
      field("Username", input("user")),
      field("Password", input("password", { type: "password", autocomplete: "new-password" })),
    ),
  ];
}
