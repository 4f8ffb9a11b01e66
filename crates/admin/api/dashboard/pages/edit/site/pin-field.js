// @ts-check
// Shows the certificates of HTTPS upstreams, and lets the user trust them.

import { h, put } from "../../../dom.js";
import { untilEnd } from "../../../format.js";
import { call } from "../calls.js";
import { sentence } from "../panel.js";
import { transportOf } from "./plan-pin.js";
import { serverUrl } from "./plan-upstreams.js";

/**
 * @typedef {import("./plan-pin.js").Pin & { url: string, names: string[], issuer: string,
 *   notAfter: string, isTrusted: boolean }} Certificate
 */

/**
 * Returns a field that appears when one of the addresses uses HTTPS.
 * @param {import("./draft.js").FormContext} context
 * @param {string} name
 * @param {import("./stored.js").Stored | undefined} service
 * @param {HTMLElement} addresses Contains the address fields.
 */
export function pinField({ site, person, signal }, name, service, addresses) {
  const transport = transportOf(service?.value);
  const pin = site?.pins.find((one) => one.name === transport);
  const control = h("input", { type: "hidden", name, value: transport });
  const body = h("div", { class: "settings", "aria-live": "polite" });
  const node = h("div", { class: "pin", tabindex: "-1" }, control, body);
  let urls = httpsUrls(addresses);

  /** @type {(text: string, click: () => void) => HTMLElement} */
  const button = (text, click) => h("button", { type: "button", class: "button", click }, text);

  /** @type {(text: string, details?: unknown, action?: HTMLElement) => void} */
  const render = (text, details, action) => {
    node.hidden = !urls.length;
    if (node.contains(document.activeElement)) node.focus();
    if (transport && !pin)
      return put(body, h("small", {}, `The transport ${transport} has the TLS settings.`));
    if (person.hosts)
      return put(body, h("small", {}, "Ask an owner to trust a self-signed certificate."));
    const stop = control.value ? button("Stop trusting", () => choose([])) : null;
    const buttons = h("div", { class: "buttons" }, action ?? button("Test certificate", test), stop);
    put(body, h("p", {}, sentence(text)), details, buttons);
  };

  /** @param {Certificate[]} certificates */
  const showState = (certificates = []) =>
    render(
      control.value
        ? "The upstream's certificate is pinned. If it is replaced, test and trust the new one."
        : "Is the upstream's certificate self-signed? Test it to trust it.",
      certificates.map(certificateDetails),
    );

  /** @param {Certificate[]} certificates */
  function choose(certificates) {
    control.value = certificates.length ? JSON.stringify(certificates) : "";
    showState(certificates);
    control.dispatchEvent(new Event("input", { bubbles: true }));
  }

  async function test() {
    const tested = urls;
    render("Connecting to the upstream.");
    /** @type {Certificate[]} */
    const found = [];
    try {
      for (const url of tested)
        found.push({ url, ...(await call(["upstream-certificate"], { url }, signal)) });
    } catch (problem) {
      if (tested === urls) render(/** @type {Error} */ (problem).message);
      return;
    }
    if (tested !== urls) return;
    const details = found.map(certificateDetails);
    if (found.every((one) => one.isTrusted))
      return render("The system's CAs trust this certificate. It needs no pin.", details);
    if (pin && control.value && found.every((one) => pin.value.rootCAs.includes(one.pem)))
      return render("The upstream presents the pinned certificate.", details);
    render(
      "This certificate is not trusted yet. Compare its fingerprint with the upstream's own.",
      details,
      button(`Trust ${found.length > 1 ? "these certificates" : "this certificate"}`, () =>
        choose(found),
      ),
    );
  }

  addresses.addEventListener("input", () => {
    if (httpsUrls(addresses).join() === urls.join()) return;
    urls = httpsUrls(addresses);
    // An unsaved pin belongs to the addresses that were tested.
    control.value = !urls.length && pin && !person.hosts ? "" : transport;
    showState();
  });
  showState();
  return node;
}

/** @param {HTMLElement} addresses */
function httpsUrls(addresses) {
  const inputs = [...addresses.querySelectorAll("input")].filter((one) => one.inputMode === "url");
  return inputs.flatMap(({ value }) => {
    try {
      const { protocol, origin } = new URL(serverUrl(value.trim(), "http"));
      return protocol === "https:" ? [origin] : [];
    } catch {
      return [];
    }
  });
}

/** @param {Certificate} certificate */
function certificateDetails({ url, names, issuer, notAfter, fingerprint }) {
  const rows = {
    Upstream: url,
    Names: names.join(", ") || "None",
    Issuer: issuer,
    Validity: untilEnd(notAfter),
    "SHA-256": h("code", {}, fingerprint.toUpperCase().replace(/..(?!$)/g, "$& ")),
  };
  return h(
    "dl",
    {},
    Object.entries(rows).map(([term, value]) => [h("dt", {}, term), h("dd", {}, value)]),
  );
}
