// @ts-check
// The files and users that differ between control nodes, with a button for each version.

import { h, put } from "../../dom.js";
import { failure, nothing, section } from "../../parts.js";
import { ask, call } from "./calls.js";
import { countDown } from "./keep.js";
import { sentence } from "./panel.js";

/**
 * @typedef {{ role: string, hosts: string[] | null, factor: boolean }} Account
 * @typedef {{ node: string, hash: string | null }} FileVersion
 * @typedef {{ node: string, account: Account | null }} UserVersion
 * @typedef {{ file: string, latestEdit: string | null, versions: FileVersion[],
 *   problems: string[] }} DifferingFile
 * @typedef {{ name: string, isConflict: boolean, versions: UserVersion[] }} DifferingUser
 * @typedef {{ id: string, file: string, message: string,
 *   discardsAccessControl: boolean }} Conflict
 * @typedef {{ files?: string[], users?: string[], dismiss?: string[], node?: string }} Choice
 * @typedef {{ label: string, detail: string, choice: Choice }} Option
 */

/** @param {{ main: HTMLElement, signal: AbortSignal }} context */
export function show({ main, signal }) {
  const place = h("div", { class: "column", "aria-busy": "true" });
  main.append(place);
  const load = async () => {
    try {
      /** @type {{ files: DifferingFile[], users: DifferingUser[], conflicts?: Conflict[] }} */
      const { files, users, conflicts = [] } = await ask(["sync"], {}, signal);
      put(
        place,
        list("Lost edits", CONFLICTS_NOTE, conflicts, (conflict) => conflictRow(conflict, load)),
        list("Files that differ", FILES_NOTE, files, (file) => fileRow(file, load)),
        list("Users that differ", USERS_NOTE, users, (user) => userRow(user, load)),
        files.length || users.length
          ? null
          : nothing("All reachable control nodes have the same files and users."),
      );
    } catch (problem) {
      if (!signal.aborted) put(place, failure(problem));
    }
    place.removeAttribute("aria-busy");
  };
  void load();
}

const CONFLICTS_NOTE = "These edits are not in effect. The edit history shows what they changed.";
const FILES_NOTE = "All nodes get the version that you choose. The edit history keeps the others.";
const USERS_NOTE = "All nodes get the account that you choose, with its password.";

/**
 * @template T
 * @param {string} title
 * @param {string} note
 * @param {T[]} items
 * @param {(item: T) => HTMLElement} toRow
 */
function list(title, note, items, toRow) {
  if (!items.length) return null;
  const rows = h("ul", { class: "history" }, items.map(toRow));
  return section(title, {}, h("p", { class: "muted" }, note), rows);
}

/**
 * @param {Conflict} conflict
 * @param {() => Promise<void>} reload
 */
function conflictRow({ id, file, message, discardsAccessControl }, reload) {
  const detail = discardsAccessControl
    ? "First check that its sites are protected"
    : "Changes no file";
  return row(file, [message], [{ label: "Dismiss", detail, choice: { dismiss: [id] } }], reload);
}

/**
 * @param {DifferingFile} differing
 * @param {() => Promise<void>} reload
 */
function fileRow({ file, latestEdit, versions, problems }, reload) {
  /** @type {Option[]} */
  const options = versions.map(({ node, hash }) => ({
    label: `Use the version of ${node}`,
    detail: hash
      ? `SHA-256 ${hash.slice(0, 12)}${hash === latestEdit ? ", the latest edit" : ""}`
      : "No such file: deletes it on all nodes",
    choice: { files: [file], node },
  }));
  if (latestEdit && versions.every(({ hash }) => hash !== latestEdit)) {
    const detail = `SHA-256 ${latestEdit.slice(0, 12)}`;
    options.push({ label: "Use the latest edit", detail, choice: { files: [file] } });
  }
  return row(file, problems, options, reload);
}

/**
 * @param {DifferingUser} differing
 * @param {() => Promise<void>} reload
 */
function userRow({ name, isConflict, versions }, reload) {
  const options = versions.map(({ node, account }) => ({
    label: `Use the version of ${node}`,
    detail: account ? describe(account) : "No such user: removes it on all nodes",
    choice: { users: [name], node },
  }));
  const problems = isConflict ? ["Changed concurrently: the lower access is in effect."] : [];
  return row(name, problems, options, reload);
}

/** @param {Account} account */
const describe = ({ role, hosts, factor }) =>
  [role, hosts && `limited to ${hosts.join(", ") || "no hosts"}`, factor && "two-factor"]
    .filter(Boolean)
    .join(", ");

/**
 * @param {string} name
 * @param {string[]} problems
 * @param {Option[]} options
 * @param {() => Promise<void>} reload
 */
function row(name, problems, options, reload) {
  const error = h("p", { class: "bad", role: "alert" });
  /** @param {Option} option */
  const line = ({ label, detail, choice }) => {
    const choose = async () => {
      button.disabled = true;
      try {
        const response = await call(["sync"], choice);
        if (response.keepBefore) countDown(response);
        await reload();
      } catch (problem) {
        put(error, sentence(/** @type {Error} */ (problem).message));
      }
      button.disabled = false;
    };
    const button = h("button", { type: "button", class: "button", click: choose }, label);
    return h("div", { class: "buttons" }, button, h("span", { class: "muted" }, detail));
  };
  return h(
    "li",
    {},
    h(
      "div",
      { class: "told" },
      h("p", {}, h("b", {}, name)),
      problems.map((problem) => h("p", {}, problem)),
      options.map(line),
      error,
    ),
  );
}
