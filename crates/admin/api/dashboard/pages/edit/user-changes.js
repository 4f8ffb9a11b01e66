// @ts-check
// The latest changes to accounts.

import { h } from "../../dom.js";
import { moment } from "../../format.js";
import { nothing } from "../../parts.js";

/** @typedef {{ time: string, who: string, from: ?string, user: string, change: string }} Change */

/** @param {Change[]} changes */
export const changeList = (changes) =>
  changes.length
    ? h("ul", { class: "changes user-changes" }, changes.map(row))
    : nothing("No changes recorded.");

/** @param {Change} change */
const row = ({ time, who, from, user, change }) =>
  h(
    "li",
    {},
    h("p", {}, h("b", {}, user), `: ${change}`),
    h(
      "p",
      { class: "below" },
      `By ${who}${from ? ` from ${from}` : ""}, `,
      h("time", { datetime: time }, moment(new Date(time))),
    ),
  );
