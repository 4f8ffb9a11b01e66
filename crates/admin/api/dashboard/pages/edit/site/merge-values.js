// @ts-check
// Merges the user's input with what others have saved since the form opened, field by field.
//
// One field may change several objects, and two fields the same list. So the form merges its values
// and plans again, where other pages let the API merge the files.

import { member } from "../form.js";
import { rowIds } from "./draft.js";
import { addressControl } from "./plan-upstreams.js";
import { listAt } from "./stored.js";

/**
 * @typedef {import("./draft.js").Values} Values
 * @typedef {import("./stored.js").StoredSite} StoredSite
 * @typedef {{ site: StoredSite | null, form: HTMLElement, initial: Values }} OpenedForm
 * @typedef {object} FieldConflict
 * @property {string} id Stays the same while both values do.
 * @property {string} control Its name in the user's form.
 * @property {string | undefined} mine
 * @property {string | undefined} theirs
 * @typedef {object} RowList
 * @property {(id: number) => string[]} controls The names of a row's controls. The first always exists.
 * @property {(values: Values) => number[]} ids
 * @property {(form: OpenedForm, id: number) => string} key What identifies a stored row.
 */

/** @type {RowList[]} */
const ROW_LISTS = [
  {
    controls: (id) => [addressControl(id), `weight-${id}`, `drain-${id}`],
    ids: (values) => rowIds(values, "weight"),
    key: ({ initial }, id) => initial[addressControl(id)],
  },
  {
    controls: (id) => [`path-${id}`, `path-server-${id}`, `path-strip-${id}`, `path-pin-${id}`],
    ids: (values) => rowIds(values, "path"),
    key: ({ initial }, id) => initial[`path-${id}`],
  },
  {
    controls: (id) => [`remove-user-${id}`],
    ids: (values) => rowIds(values, "remove-user"),
    key: ({ site }, id) => listAt(member(site?.features.login.own?.value, "basicAuth"), "users")[id],
  },
];

/**
 * Returns the values for the latest version of the site, and the conflicts that remain.
 * @param {OpenedForm} opened The form that the user sees.
 * @param {Values} entered Its current values.
 * @param {OpenedForm} latest
 * @param {Map<string, "mine" | "theirs">} winners By the `id` of a conflict.
 */
export function mergeValues(opened, entered, latest, winners) {
  const renames = new Map(ROW_LISTS.flatMap((list) => renameRows(list, opened, entered, latest)));
  const originalName = (/** @type {string} */ name) =>
    [...renames].find(([, renamed]) => renamed === name)?.[0] ?? name;
  const [base, mine] = [opened.initial, entered].map((values) =>
    Object.fromEntries(Object.entries(values).map(([name, text]) => [renames.get(name) ?? name, text])),
  );
  const theirs = latest.initial;
  // Whoever changes a setting also means the switch above it to stay as they see it.
  const [myClaims, theirClaims] = [
    governingControls(opened.form, opened.initial, entered),
    governingControls(latest.form, base, theirs),
  ];
  /** @type {Values} */
  const values = {};
  /** @type {FieldConflict[]} */
  const conflicts = [];
  for (const names of fields(base, mine, theirs)) {
    const [was, my, their] = [base, mine, theirs].map((one) => describe(one, names));
    const isMine = my !== was || myClaims.has(names[0]);
    const isTheirs = their !== was || theirClaims.has(names[0]);
    const id = JSON.stringify([names[0], my, their]);
    const isConflict = isMine && isTheirs && my !== their && !isUserGone(names[0], their);
    if (isConflict && !winners.has(id))
      conflicts.push({ id, control: originalName(names[0]), mine: my, theirs: their });
    const source = (isConflict ? winners.get(id) === "mine" : isMine) ? mine : theirs;
    for (const name of names) if (name in source) values[name] = source[name];
  }
  return { values, conflicts };
}

/** @type {(name: string, theirs: string | undefined) => boolean} */
const isUserGone = (name, theirs) => name.startsWith("remove-user-") && theirs === undefined;

/**
 * Gives the user's rows the numbers that they have in the latest form. Other rows get unused ones.
 * @param {RowList} list
 * @param {OpenedForm} opened
 * @param {Values} entered
 * @param {OpenedForm} latest
 * @returns {[string, string][]}
 */
function renameRows({ controls, ids, key }, opened, entered, latest) {
  const [oldKeys, newKeys] = [opened, latest].map((form) =>
    ids(form.initial).map((id) => key(form, id)),
  );
  let unused = newKeys.length;
  const latestId = (/** @type {number} */ id) => {
    if (id >= oldKeys.length) return unused++;
    if (newKeys[id] === oldKeys[id]) return id;
    if (newKeys.includes(oldKeys[id])) return newKeys.indexOf(oldKeys[id]);
    const isEdited = newKeys.length === oldKeys.length && !oldKeys.includes(newKeys[id]);
    return isEdited && controls(id).length > 1 ? id : unused++;
  };
  return [...new Set([...ids(opened.initial), ...ids(entered)])].flatMap((id) => {
    const renamed = controls(latestId(id));
    return controls(id).map((name, at) => /** @type {[string, string]} */ ([name, renamed[at]]));
  });
}

/**
 * Returns the controls of each field. A row that one version lacks is a single field.
 * @param {Values[]} versions
 */
function fields(...versions) {
  const rows = ROW_LISTS.flatMap(({ controls, ids }) =>
    [...new Set(versions.flatMap(ids))]
      .map(controls)
      .filter(([first]) => versions.some((values) => !(first in values))),
  );
  const inRows = new Set(rows.flat());
  const names = new Set(versions.flatMap((values) => Object.keys(values)));
  return [...[...names].filter((name) => !inRows.has(name)).map((name) => [name]), ...rows];
}

/** @type {(values: Values, names: string[]) => string | undefined} */
const describe = (values, names) =>
  names[0] in values
    ? names
        .map((name) => values[name])
        .filter(Boolean)
        .join(", ")
    : undefined;

/**
 * Returns the switches and choices that show the controls whose values differ.
 * @param {HTMLElement} form
 * @param {Values} before
 * @param {Values} after
 */
function governingControls(form, before, after) {
  /** @type {Set<string>} */
  const names = new Set();
  for (const section of form.querySelectorAll("div")) {
    const [name, choices] = section.dataset.if?.split("=") ?? [];
    const isShown = choices ? choices.split("|").includes(after[name]) : after[name];
    const controls = isShown ? [...section.querySelectorAll("[name]")] : [];
    const changed = controls.map((one) => one.getAttribute("name") ?? "");
    if (changed.some((one) => (before[one] ?? "") !== (after[one] ?? ""))) names.add(name);
  }
  return names;
}
