// @ts-check
// The roots of the local CA, on the Certificates page.

import { address, get, keep } from "../api.js";
import { h, renew } from "../dom.js";
import { date } from "../format.js";
import { mark, prose } from "../parts.js";

/**
 * @typedef {object} Root
 * @property {string} resolver
 * @property {string} fingerprint
 * @property {string} commonName
 * @property {string[]} nameConstraints
 * @property {string} notAfter
 * @property {boolean} isActive
 * @property {boolean} isConflicting
 */

const CONFLICT =
  "This root was exported too, but signs nothing. Choose one with `ferrovia ca select`.";

/** @param {AbortSignal} signal */
export function localRoots(signal) {
  const section = h("section", { hidden: true });
  keep(signal, 15, "any", async () => {
    /** @type {{roots: Root[]}} */
    const { roots } = await get(["local-ca"], {}, signal);
    const shown = roots.filter((root) => root.isActive || root.isConflicting);
    section.hidden = !shown.length;
    if (section.hidden) return;
    renew(section, shown, () => [
      h("h2", {}, "Local CA"),
      h("p", { class: "muted" }, "Install the root on each device that visits these sites."),
      h("ul", { class: "findings" }, shown.map(rootRow)),
    ]);
  });
  return section;
}

/** @param {Root} root */
function rootRow({ resolver, fingerprint, commonName, nameConstraints, notAfter, isActive }) {
  const names = nameConstraints.join(", ") || "all names";
  const link = {
    class: "button",
    href: address(["local-ca", resolver, "root"]).href,
    download: `ferrovia-${resolver}.crt`,
    "aria-label": `Download root certificate of ${resolver}`,
  };
  return h(
    "li",
    { class: "finding" },
    h(
      "div",
      { class: "alert-title" },
      isActive ? mark("good", "Active") : mark("error", "Conflict"),
      h("b", {}, commonName),
      h("span", { class: "muted" }, `resolver ${resolver}`),
    ),
    h("p", { class: "below" }, `Valid for ${names} until ${date(new Date(notAfter))}`),
    h("p", { class: "below" }, "SHA-256 ", h("code", {}, fingerprint)),
    h("p", {}, isActive ? h("a", link, "Download root certificate") : prose(CONFLICT)),
  );
}
