// @ts-check
// Where to do common tasks, and where the manual is.

import { get } from "../api.js";
import { h, put } from "../dom.js";
import { failure, heading, prose, section } from "../parts.js";

/** Each task has a title, a description and possibly a page. */
const CHANGES = [
  ["Add a site", "With HTTPS, a login or the WAF.", "editor"],
  ["Get a wildcard certificate", "Add your DNS provider first.", "settings/certificates"],
  ["Get notified of outages", "By email, Slack, ntfy or webhook.", "settings/notifications"],
  ["Add a user", "Owners, editors and viewers.", "settings/users"],
  ["Undo a change", "Every edit is in the history.", "editor/history"],
  ["Download a backup", "Sites, certificates, users and settings.", "settings/backup"],
];
const TROUBLESHOOTING = [
  ["A site is down", "Its page names the cause and the fix.", "sites"],
  ["A site is slow", "Its page ranks its servers and paths.", "sites"],
  ["A request failed", "Find it by host, path, status or request ID.", "requests"],
  ["The wrong site responds", "See which router takes a URL, and why.", "explain"],
  ["An address list is outdated", "See its size, age and last error.", "address-lists"],
  ["A change has no effect", "Look for configuration errors.", "diagnostics"],
];
const COMMANDS = [
  ["Reset a forgotten password", "`ferrovia reset-password NAME`"],
  ["Validate the configuration", "`ferrovia check`"],
  ["Restore a backup", "`ferrovia restore FILE`"],
  ["List all commands", "`ferrovia help`"],
];

/** @param {{main: HTMLElement, signal: AbortSignal}} context */
export async function show({ main, signal }) {
  put(main, heading("Help"));
  try {
    const { editor, documentation } = await get(["version"], {}, signal);
    const manual = documentation
      ? h("a", { href: documentation, target: "_blank", rel: "noreferrer" }, "Open the manual")
      : prose("The manual is in `docs/` of the source, and in `/usr/share/doc/ferrovia` with the package.");
    put(
      main,
      heading("Help", { note: manual }),
      editor && tasks("Everyday changes", CHANGES),
      tasks("Troubleshooting", TROUBLESHOOTING),
      tasks("On the server", COMMANDS),
    );
  } catch (problem) {
    if (!signal.aborted) main.append(failure(problem));
  }
}

/**
 * @param {string} title
 * @param {string[][]} list
 */
function tasks(title, list) {
  const items = list.map(([name, text, path]) =>
    h(
      "li",
      {},
      h("h3", {}, path ? h("a", { href: `#/${path}` }, name) : name),
      h("p", { class: "muted" }, prose(text)),
    ),
  );
  return section(title, {}, h("ul", { class: "help-tasks" }, items));
}
