// @ts-check
// The form that changes an existing user. Nothing applies before it is saved.

import { h } from "../../dom.js";
import { field, input, select } from "./fields.js";
import { form, secret } from "./row-form.js";
import { guardInput } from "./unsaved-input.js";

/**
 * @typedef {{ name: string, role: string, hosts: string[] | null, factor: boolean }} User
 * @typedef {import("./row-form.js").Fields} Fields
 * @typedef {object} Context
 * @property {{ name: string, by: string }} person The owner who edits.
 * @property {boolean} needsCode Whether that owner has two-factor authentication.
 * @property {(change: object) => Promise<void>} save
 * @property {() => void} cancel
 * @property {AbortSignal} signal
 */

export const ROLES = [
  ["owner", "Owner"],
  ["editor", "Editor"],
  ["viewer", "Viewer"],
];

/**
 * @param {User} user
 * @param {Context} context
 */
export function userForm(user, { person, needsCode, save, cancel, signal }) {
  const hasAccount = person.by === "password";
  const isSelf = hasAccount && user.name === person.name;
  const isUnlimited = user.role === "editor" && !user.hosts;
  const role = select("role", ROLES, user.role);
  const placeholder = isUnlimited ? "all" : null;
  const hosts = field("Allowed hosts", input("hosts", { placeholder, value: user.hosts?.join(", ") }));
  const all = checkbox("all", "Allow all hosts");
  const optional = { minlength: 10, required: false, placeholder: "unchanged" };
  const password = field("New password", secret("password", "new-password", optional));
  const removeFactor = checkbox("removeFactor", "Disable two-factor authentication");
  const own = field("Your password", secret("own", "new-password"));
  const code = field("Your authentication code", input("code", { inputmode: "numeric" }));
  const fields = [field("Role", role), hosts, all, password, removeFactor, own, code];
  const send = (/** @type {Fields} */ values) => save(changeOf(user, values));
  const sheet = form(fields, "Save user", send, signal);
  const values = /** @type {Fields} */ (/** @type {unknown} */ (sheet.elements));
  const update = () => {
    const removesFactor = values.removeFactor.checked;
    hosts.hidden = role.value !== "editor";
    all.hidden = hosts.hidden || isUnlimited;
    values.hosts.disabled = values.all.checked;
    password.hidden = isSelf;
    removeFactor.hidden = !user.factor || !hasAccount || isSelf;
    own.hidden = !hasAccount || isSelf || (role.value !== "owner" && !removesFactor);
    code.hidden = !removesFactor || !needsCode;
    values.own.required = removesFactor;
    values.own.placeholder = removesFactor ? "" : "to allow backups";
    values.code.required = !code.hidden;
  };
  sheet.addEventListener("change", update);
  update();
  guardInput(sheet);
  sheet.prepend(h("h3", {}, `Edit ${user.name}`));
  const close = h("button", { type: "button", class: "button", click: cancel }, "Cancel");
  const submit = sheet.querySelector("[type=submit]");
  sheet.querySelector(".row-of-fields")?.after(h("div", { class: "tools" }, submit, close));
  return sheet;
}

/** @param {string} text */
export const splitHosts = (text) => text.split(/[\s,]+/).filter(Boolean);

/**
 * Returns only what differs, so that the form does not revert another owner's change.
 * @param {User} user
 * @param {Fields} values
 */
function changeOf(user, values) {
  const role = values.role.value;
  const currentPassword = values.own.value || undefined;
  const confirmsOwner = role === "owner" && currentPassword;
  return {
    name: user.name,
    update: true,
    role: role !== user.role || confirmsOwner ? role : undefined,
    hosts: role === "editor" ? editedHosts(user, values) : undefined,
    password: values.password.value || undefined,
    removeFactor: values.removeFactor.checked || undefined,
    currentPassword,
    code: values.code.value || undefined,
  };
}

/**
 * Returns the new limit, `null` to lift it, or `undefined` to keep it.
 * @param {User} user
 * @param {Fields} values
 */
function editedHosts(user, { hosts, all }) {
  if (all.checked) return null;
  if (user.role === "editor" && hosts.value === (user.hosts ?? []).join(", ")) return undefined;
  const limit = splitHosts(hosts.value);
  if (limit.length) return limit;
  throw new Error("Enter a host, or select “Allow all hosts”. To allow none, choose Viewer.");
}

/**
 * @param {string} name
 * @param {string} label
 */
const checkbox = (name, label) =>
  h("label", { class: "check" }, input(name, { type: "checkbox" }), label);
