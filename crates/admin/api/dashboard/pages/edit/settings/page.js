// @ts-check
// The Settings page. Owners get all tabs, and other users only their account.

import { h, put } from "../../../dom.js";
import { heading, nothing, page } from "../../../parts.js";
import * as users from "../users.js";
import * as backup from "./backup.js";
import * as certificates from "./certificates.js";
import * as notifications from "./notifications.js";

/**
 * @typedef {object} Context
 * @property {HTMLElement} main
 * @property {string[]} path
 * @property {AbortSignal} signal
 * @property {{role: string, by: string, node?: string, caResolvers: string[]}} person
 */

const TABS = [
  { id: "users", title: "Users", show: users.show },
  { id: "notifications", title: "Notifications", show: notifications.show },
  { id: "certificates", title: "Certificates", show: certificates.show },
  { id: "backup", title: "Backup", show: backup.show },
  { id: "account", title: "Account", show: users.showOwnAccount },
];

/** @param {Context} context */
export function show(context) {
  const { main, path, person } = context;
  const isOwner = person.role === "owner";
  const tabs = TABS.filter(({ id }) => (id === "account" ? person.by === "password" : isOwner));
  const current = path.length ? tabs.find(({ id }) => id === path[0]) : tabs[0];
  const links = tabs.map((tab) =>
    h("a", { href: page(["settings", tab.id]), "aria-current": tab === current && "page" }, tab.title),
  );
  const menu = h("nav", { class: "tabs settings-tabs", "aria-label": "Settings sections" }, links);
  put(main, heading("Settings"), tabs.length ? menu : null);
  if (current) current.show(context);
  else main.append(nothing(isOwner ? "This page does not exist." : "Only owners can change these settings."));
}
