// @ts-check
// Plans the transports that pin the certificates of a site's upstreams.

import { member } from "../form.js";
import { fullName, localName } from "./catalog.js";
import { InputError } from "./hostnames.js";

/**
 * @typedef {import("./draft.js").Draft} Draft
 * @typedef {import("./stored.js").Stored} Stored
 * @typedef {{ pem: string, identity: string, fingerprint: string }} Pin
 */

/** @param {unknown} service */
export const transportOf = (service) =>
  localName(member(member(service, "loadBalancer"), "serversTransport") ?? "");

/**
 * @param {Draft} draft
 * @param {string} control Its value, once changed, is empty or a JSON list of pins.
 * @param {string} name The service after the save.
 * @param {Stored} [stored] The site's own service before it.
 */
export function planPin(draft, control, name, stored) {
  const value = draft.values[control] ?? "";
  if (value === (draft.initial[control] ?? "")) return;
  const service = [...draft.created, stored].find(
    (one) => one?.kind === "services" && one.name === localName(name),
  );
  const option = ["loadBalancer", "serversTransport"];
  if (!value) return service && draft.assign(service, option, undefined);
  if (!service) throw new InputError(`To trust a certificate, edit the service \`${name}\`.`);
  /** @type {Pin[]} */
  const pins = JSON.parse(value);
  // Other certificates give another name, so that no other user of a transport is affected.
  const digits = new Set(pins.map((pin) => pin.fingerprint.slice(0, 12)));
  const transport = [service.name, "pin", ...digits].join("-");
  draft.add("serversTransports", transport, {
    rootCAs: [...new Set(pins.map((pin) => pin.pem))],
    peerCertSANs: [...new Set(pins.map((pin) => pin.identity))],
  });
  draft.assign(service, option, transport);
}

/**
 * Returns the pins that lose their last user with the draft's changes.
 * @param {Draft} draft
 */
export function unusedPins({ site, catalog, changes, created, person }) {
  // An editor limited by hosts may not change transports.
  if (!site || person.hosts) return [];
  /** @param {import("./catalog.js").ApiObject} service */
  const isReleased = (service) =>
    changes.some(
      ({ path: [, kind, name, type, option] }) =>
        kind === "services" &&
        fullName(String(name)) === service.name &&
        (type ?? "loadBalancer") === "loadBalancer" &&
        (option ?? "serversTransport") === "serversTransport",
    );
  return site.pins.filter(({ kind, name }) => {
    const users = catalog.services.filter((service) => transportOf(service) === name);
    const isPlanned = created.some((one) => one.kind === kind && one.name === name);
    return users.length && users.every(isReleased) && !isPlanned;
  });
}
