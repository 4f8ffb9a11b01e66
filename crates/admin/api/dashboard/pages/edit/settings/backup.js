// @ts-check
// Downloads a backup of this node, after asking for the password again.

import { address } from "../../../api.js";
import { h, put } from "../../../dom.js";
import { prose, section } from "../../../parts.js";
import { tokenHeaders } from "../../../session.js";
import { field } from "../fields.js";
import { form, secret } from "../row-form.js";

const CONTENTS =
  "The backup has the sites, certificates, users, settings and history. " +
  "It does not have the static configuration, or the files that your sites serve.";
const SECRECY = "It contains private keys and secrets, and is not encrypted. Store it safely.";
const NO_PASSWORD =
  "A download needs the password of a local account. Run `ferrovia backup FILE` on the server instead.";
const RESTORE = "Stop Ferrovia, run `ferrovia restore FILE` on the server, and start it again.";

/** @param {import("./page.js").Context} context */
export function show({ main, signal, person: { by, node } }) {
  const details = h("div", { class: "options-form", role: "status" });
  const send = async (/** @type {import("../row-form.js").Fields} */ { password }) => {
    const name = ["ferrovia", node, new Date().toISOString().slice(0, 10)].filter(Boolean).join("-");
    put(details, "Creating the backup…");
    const warnings = await download(password.value, `${name}.tar.gz`, signal).finally(() => put(details));
    put(details, warnings.map((text) => h("p", { class: "notice" }, text)));
    return `Downloaded ${name}.tar.gz.`;
  };
  const password = field(by === "token" ? "API token" : "Your password", secret("password", "off"));
  const sheet =
    by === "login"
      ? h("div", { class: "sheet" }, h("p", {}, prose(NO_PASSWORD)))
      : form([password], "Download backup", send, signal);
  sheet.prepend(h("p", {}, CONTENTS), h("p", { class: "notice" }, SECRECY));
  sheet.append(details);
  main.append(
    section(node ? `Backup of ${node}` : "Backup", {}, sheet),
    section("Restore", {}, h("p", {}, prose(RESTORE))),
  );
}

/**
 * Saves the backup once it is complete, and returns its warnings.
 * @param {string} password
 * @param {string} name
 * @param {AbortSignal} signal
 */
async function download(password, name, signal) {
  const headers = { ...tokenHeaders(), "content-type": "application/json", "x-ferrovia-edit": "1" };
  const body = JSON.stringify({ password });
  const response = await fetch(address(["edit", "backup"]), { method: "POST", headers, body, signal });
  // A login page in front of the API may respond with 200.
  if (!response.ok || response.headers.get("content-type") !== "application/gzip") {
    const { message } = await response.json().catch(() => ({}));
    throw new Error(message ?? `the response is no backup (HTTP ${response.status})`);
  }
  const href = URL.createObjectURL(await response.blob());
  h("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
  const warnings = response.headers.get("x-backup-warning")?.split(", ") ?? [];
  return warnings.map((text) => decodeURIComponent(text.replaceAll("+", " ")));
}
