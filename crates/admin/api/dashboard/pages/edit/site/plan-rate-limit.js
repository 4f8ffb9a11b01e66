// @ts-check
// Plans the rate limit of a site or its paths. Two routers sit behind the site's access control: one with
// the limit, and one without. Both lead to the same children, so the limit changes no routing.

import { member } from "../form.js";
import { ANY_PATH, InputError, formatPathRule, parsePath } from "./hostnames.js";
import { checkRemovable, listAt } from "./stored.js";

/** @typedef {import("./draft.js").Draft} Draft */

/**
 * Returns the parents of the site's paths.
 * @param {Draft} draft
 * @param {string[]} parentRefs The routers with the site's access control.
 */
export async function planRateLimit(draft, parentRefs) {
  const { site, values } = draft;
  const { limited, unlimited, middleware } = site?.limit ?? {};
  if (site?.customChildren.length && Boolean(limited) !== Boolean(values.limit))
    throw new InputError(
      `The form cannot move the child router \`${site.customChildren[0].name}\`. Edit the file to turn the rate limit on or off.`,
    );
  if (!values.limit) {
    if (unlimited && member(unlimited.value, "rule") !== ANY_PATH)
      throw new InputError(
        `The custom rule of \`${unlimited.name}\` would be lost. Edit the file.`,
      );
    checkRemovable(limited, middleware?.name);
    checkRemovable(unlimited);
    draft.remove(limited, unlimited, middleware);
    return parentRefs;
  }
  const middlewares = [...listAt(limited?.value, "middlewares")];
  if (draft.isChanged("limit", "limit-average", "limit-period")) {
    const rateLimit = limitOptions(values);
    if (middleware)
      for (const [key, value] of Object.entries(rateLimit))
        draft.assign(middleware, ["rateLimit", key], value);
    else
      middlewares.push(await draft.create("middlewares", `${draft.name}-limited`, { rateLimit }));
  }
  const isMoved = draft.address?.path !== draft.oldAddress?.path;
  return [
    await draft.upsert(limited, "routers", "limited", {
      // Any other child of the site, which may be stricter, comes first.
      ...(!limited && { description: draft.catalog.marks.limited, priority: 2 }),
      parentRefs,
      ...((isMoved || draft.isChanged("limit", "limit-paths")) && {
        rule: draft.read("limit-paths", (text) => limitRule(text, draft)),
      }),
      middlewares,
    }),
    await draft.upsert(unlimited, "routers", "unlimited", {
      ...(!unlimited && { description: draft.catalog.marks.unlimited, priority: 1, rule: ANY_PATH }),
      parentRefs,
    }),
  ];
}

/** @param {import("./draft.js").Values} values */
function limitOptions({ "limit-average": text, "limit-period": period }) {
  if (!/^[1-9]\d{0,6}$/.test(text))
    throw new InputError(
      "Enter the rate limit as a whole number of requests, such as 10.",
      "limit-average",
    );
  return { average: Number(text), period, burst: Number(text) };
}

/**
 * @param {string} list
 * @param {Draft} draft
 */
function limitRule(list, { address }) {
  const texts = list.split(/[\s,]+/).filter(Boolean);
  const isWholeSite = (/** @type {string} */ text) =>
    ["", address?.path].includes(text.replace(/\/?\*?$/, ""));
  if (!texts.length || texts.some(isWholeSite)) return ANY_PATH;
  if (texts.some((text) => !/^\/[^/*]/.test(text)))
    throw new InputError("Enter each limited path like /login, or none for the whole site.");
  const paths = [...new Set(texts.map(parsePath))];
  if (address && paths.some((path) => !path.startsWith(`${address.path}/`)))
    throw new InputError(`The paths of this site must start with \`${address.path}/\`.`);
  return paths.map(formatPathRule).join(" || ");
}
