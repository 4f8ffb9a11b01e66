// @ts-check
// Renders the staging section of the site form.

import { h } from "../../../dom.js";
import { stagingActions } from "../../site-staging.js";
import { field, input, select } from "../fields.js";
import { member } from "../form.js";
import { fullName } from "./catalog.js";
import { parseExemptions } from "./exemption-rule.js";
import { fold } from "./folds.js";
import { serversOf, sidesOf } from "./stored.js";
import { toggle } from "./switches.js";

const AUDIENCES = [
  ["share", "A share of the users"],
  ["addresses", "Listed client addresses"],
];

/** @param {import("./draft.js").FormContext} context */
export function stagingSection({ site, catalog }) {
  const { target, service, failover, split, router } = site?.staging ?? {};
  const urls = serversOf(service).map((server) => member(server, "url"));
  const upstream = input("staging-server", {
    value: urls.join(", ") || (target && fullName(target)),
    placeholder: "127.0.0.1:3001",
    list: "servers",
    "data-summary": "",
  });
  const [kept, moved] = sidesOf(split).map((side) => Number(member(side, "weight") ?? 1));
  const percent = split ? Math.round((100 * moved) / (kept + moved)) : 10;
  const ranges = parseExemptions(member(router?.value, "rule"))?.ranges.join(", ");
  const check = member(member(service?.value, "loadBalancer"), "healthCheck");
  /** @type {(condition: string, ...parts: Parameters<typeof field>) => HTMLElement} */
  const fieldIf = (condition, ...parts) => h("div", { "data-if": condition }, field(...parts));
  const settings = [
    site?.staging && h("div", { class: "tools" }, stagingActions(fullName(site.root.name))),
    field("Staging upstream", upstream, "Hosts with ports, or an existing service"),
    field("Send to staging", select("staging-for", AUDIENCES, router ? "addresses" : "share")),
    fieldIf(
      "staging-for=share",
      "Percent of users",
      input("staging-share", { value: percent, inputmode: "numeric", "data-summary": " % of users" }),
      "A cookie keeps each user on one side. A changed share applies to new users.",
    ),
    fieldIf(
      "staging-for=addresses",
      "Client addresses",
      input("staging-ranges", {
        value: ranges,
        placeholder: "192.0.2.7, 198.51.100.0/24",
        "data-summary": " as testers",
      }),
      `Ferrovia sees you as ${catalog.clientAddress}.`,
    ),
    toggle(
      "staging-health",
      "Check staging",
      "Use production while staging is down",
      Boolean(failover),
      null,
    ),
    fieldIf(
      "staging-health",
      "Staging path to check",
      input("staging-health-path", { value: check ? member(check, "path") : "/" }),
      "Expects a status below 400. An existing service needs its own health check.",
    ),
  ];
  const text = "Both sides have the site's access control. Paths keep their upstreams";
  const feature = h(
    "div",
    { class: "feature" },
    toggle("staging", "Try a release on some users", text, Boolean(target), null),
    h("div", { class: "settings", "data-if": "staging" }, settings),
  );
  return h("div", { "data-if": "target=upstream" }, fold("Staging", "Try a new release", feature));
}
