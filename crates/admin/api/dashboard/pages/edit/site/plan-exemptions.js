// @ts-check
// Plans the requests that need no login. Two gates sit between the site's router and its paths: one
// with the login, and one without. Both lead to the same paths, so an exemption changes no routing.

import { member } from "../form.js";
import { fullName, localName } from "./catalog.js";
import { formatExemptions, parseLocalRanges, parseOpenPaths } from "./exemption-rule.js";
import { ANY_PATH, InputError } from "./hostnames.js";
import { CALLBACK_PATH } from "./plan-middlewares.js";
import { listAt } from "./stored.js";

/** @typedef {import("./draft.js").Draft} Draft */

/** @param {import("./draft.js").Values} values */
export const hasExemptions = (values) =>
  Boolean((values.login || values.sso) && (values.open || values.lan || values["open-custom"]));

/**
 * Divides the middlewares that all paths share between the site's router and the gates.
 * @param {Draft} draft
 * @param {string[]} names
 */
export function splitAtLogin({ values, logins }, names) {
  if (!hasExemptions(values)) return { ahead: names, gated: [] };
  const first = Math.min(...logins.map((login) => names.map(localName).indexOf(login)));
  if (first < 0)
    throw new InputError(
      "The login runs behind a path rewrite, cache or circuit breaker. For exemptions, edit the router and list the login first.",
    );
  return { ahead: names.slice(0, first), gated: names.slice(first) };
}

/**
 * Returns the parents of the site's paths.
 * @param {Draft} draft
 * @param {string[]} gated The login, and the middlewares after it.
 * @param {(names: string[], inherited: string[]) => string[]} reorder
 */
export async function planGates(draft, gated, reorder) {
  const { site, name } = draft;
  const { login, exempt, filters = [] } = site?.gates ?? {};
  if (site?.customChildren.length && Boolean(login) !== gated.length > 0)
    throw new InputError(
      `The form cannot move the child router \`${site.customChildren[0].name}\`. Edit the file to turn exemptions on or off.`,
    );
  if (!gated.length) {
    if (login && member(login.value, "rule") !== ANY_PATH)
      throw new InputError(`The custom rule of \`${login.name}\` would be lost. Edit the file.`);
    draft.remove(login, exempt, ...filters);
    return [name];
  }
  const shared = gated.filter((one) => !draft.logins.includes(localName(one)));
  const written = listAt(exempt?.value, "middlewares");
  const managed = [...listAt(login?.value, "middlewares"), ...filters.map((one) => one.name)];
  const wanted = [...shared, ...written.filter((one) => !managed.includes(one))];
  const ordered = reorder(written, shared).filter((one) => wanted.includes(one));
  const isKept = exempt && !draft.isChanged("open", "open-paths", "lan", "lan-ranges");
  const options = {
    rule: isKept ? member(exempt.value, "rule") : exemptionRule(draft),
    middlewares: [...(await planFilters(draft, filters)), ...ordered],
  };
  if (login && exempt) {
    draft.update(login, { middlewares: gated });
    draft.update(exempt, options);
    return [login.name, exempt.name];
  }
  return [
    await draft.create("routers", `${name}-login`, {
      description: draft.catalog.marks.login,
      parentRefs: [name],
      rule: ANY_PATH,
      priority: 1,
      middlewares: gated,
    }),
    await draft.create("routers", `${name}-no-login`, {
      description: draft.catalog.marks.exempt,
      parentRefs: [name],
      // Any other child of the site, which may be stricter, comes first.
      priority: 2,
      ...options,
    }),
  ];
}

/** @param {Draft} draft */
function exemptionRule(draft) {
  const { values, address } = draft;
  const base = address?.path ?? "";
  const paths = values.open ? draft.read("open-paths", parseOpenPaths) : [];
  for (const path of paths) {
    if (!path.startsWith(`${base}/`))
      throw new InputError(`The paths of this site must start with \`${base}/\`.`, "open-paths");
    if (values.sso && `${base}${CALLBACK_PATH}/`.startsWith(`${path}/`))
      throw new InputError(`Single sign-on needs \`${path}\` for its callback.`, "open-paths");
  }
  const ranges = values.lan ? draft.read("lan-ranges", parseLocalRanges) : [];
  return formatExemptions({ paths, ranges });
}

/**
 * Returns the middlewares that keep exempt clients from forging the headers in which the login names
 * the user. The second one removes spellings such as `X_User`.
 * @param {Draft} draft
 * @param {import("./stored.js").Stored[]} stored
 */
async function planFilters(draft, stored) {
  const names = draft.logins.flatMap((login) => {
    const known = draft.catalog.middlewares.get(login);
    const headers = known ? draft.catalog.identityHeaders[fullName(known.name)] : [];
    if (!headers)
      throw new InputError(
        `Exempt clients could forge the headers that \`${login}\` sets. List them in \`authResponseHeaders\`, without a regex.`,
      );
    return headers.map((header) => header.replace(/[^a-z\d]/gi, "-"));
  });
  if (stored.length) {
    const written = member(member(stored[0].value, "headers"), "customRequestHeaders");
    for (const name of names.filter((one) => member(written, one) === undefined))
      draft.set(stored[0], ["headers", "customRequestHeaders", name], "");
    return stored.map((one) => one.name);
  }
  if (!names.length) return [];
  const headers = { customRequestHeaders: Object.fromEntries(names.map((name) => [name, ""])) };
  return [
    await draft.create("middlewares", `${draft.name}-no-identity`, { headers }),
    await draft.create("middlewares", `${draft.name}-no-aliases`, {
      filterRequest: { dropAliases: true },
    }),
  ];
}
