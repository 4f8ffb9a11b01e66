// @ts-check
// Renders the exemptions from a site's login.

import { get } from "../../../api.js";
import { h, put } from "../../../dom.js";
import { field, input } from "../fields.js";
import { member } from "../form.js";
import { parseExemptions } from "./exemption-rule.js";
import { parseRule } from "./hostnames.js";
import { toggle } from "./switches.js";

/** @typedef {import("./draft.js").FormContext} FormContext */

const CLIENTS_MAX = 5;

/** @param {FormContext} context */
export function exemptionFields(context) {
  const rule = member(context.site?.gates?.exempt.value, "rule");
  const stored = parseExemptions(rule);
  /** @type {(id: string, title: string, text: string, isOn: boolean, fields: unknown) => HTMLElement} */
  const feature = (id, title, text, isOn, fields) =>
    h(
      "div",
      { class: "feature", "data-if": "login,sso" },
      toggle(id, title, text, isOn),
      h("div", { class: "settings", "data-if": id }, fields),
    );
  if (!stored)
    return feature("open-custom", "Requests without login", "A custom rule", true, [
      field("Rule", input(null, { value: rule, readonly: true })),
    ]);
  const { paths, ranges } = stored;
  return [
    feature("open", "Paths without login", "For webhooks or public pages", paths.length > 0, [
      field(
        "Public paths",
        input("open-paths", { value: paths.join(", "), placeholder: "/hook, /status" }),
        "/hook also opens /hook/github, but not /hookadmin. The IP allowlist, bot challenge and WAF still apply.",
      ),
    ]),
    feature("lan", "No login from the LAN", "Trust these networks", ranges.length > 0, [
      field(
        "Networks without login",
        input("lan-ranges", { value: ranges.join(", "), placeholder: "192.168.1.0/24" }),
      ),
      clientAddresses(context),
    ]),
  ];
}

/**
 * Visitors may come through a tunnel although the user does not, so it shows their addresses too.
 * @param {FormContext} context
 */
function clientAddresses({ site, catalog, signal }) {
  const visitors = h("span", {});
  const host = parseRule(member(site?.router.value, "rule") ?? "")?.hosts[0];
  const filter = host?.includes("*") ? undefined : host;
  get(["requests"], { site: filter, limit: 1 }, signal).then(
    (/** @type {import("../../requests/types.js").SearchResult} */ { topClients }) => {
      const clients = topClients?.items.slice(0, CLIENTS_MAX).map((one) => one.client);
      if (clients?.length)
        put(visitors, ", and recent visitors as ", h("b", {}, clients.join(", ")));
    },
    // The request log may be turned off.
    () => {},
  );
  return h(
    "p",
    { class: "notice" },
    "Ferrovia sees you as ",
    h("b", {}, catalog.clientAddress),
    visitors,
    ". Behind a tunnel, another proxy or Docker's port forwarding, every visitor can have the same local address. If these networks contain that address, the whole site is public.",
  );
}
