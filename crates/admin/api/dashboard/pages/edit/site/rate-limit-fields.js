// @ts-check
// Renders the rate limit for a site, or for some of its paths.

import { h } from "../../../dom.js";
import { field, input, select } from "../fields.js";
import { member } from "../form.js";
import { toggle } from "./switches.js";

const PERIODS = [
  ["1s", "Second"],
  ["1m", "Minute"],
  ["1h", "Hour"],
];

/** @param {import("./draft.js").FormContext} context */
export function rateLimitFields({ site }) {
  const rule = String(member(site?.limit?.limited.value, "rule"));
  const paths = [...rule.matchAll(/Path\(`([^`]+)`\)/g)].map((match) => match[1]);
  const options = member(site?.limit?.middleware?.value, "rateLimit");
  const average = site?.limit ? member(options, "average") : 10;
  const period = options ? (member(options, "period") ?? "1s") : "1m";
  return [
    toggle("limit", "Rate limit", "Respond with 429 above it", Boolean(site?.limit)),
    h(
      "div",
      { class: "settings", "data-if": "limit" },
      field(
        "Limited paths",
        input("limit-paths", { value: paths.join(", "), placeholder: "The whole site" }),
        "Such as /login. They keep the site's access control and their upstreams.",
      ),
      h(
        "div",
        { class: "pair" },
        field(
          "Requests per client",
          input("limit-average", { value: average, inputmode: "numeric" }),
        ),
        field("Per", select("limit-period", PERIODS, period)),
      ),
    ),
  ];
}
