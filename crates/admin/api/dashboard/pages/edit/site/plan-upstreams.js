// @ts-check
// Plans a load balancer: its servers, their weights, and the health check.

import { member } from "../form.js";
import { rowIds } from "./draft.js";
import { InputError } from "./hostnames.js";
import { parseHealthPath } from "./option-values.js";
import { serversOf } from "./stored.js";

/**
 * @typedef {import("./draft.js").Draft} Draft
 * @typedef {import("./stored.js").Stored} Stored
 * @typedef {object} UpstreamRow
 * @property {number} id For a stored server, its index.
 * @property {string} address
 * @property {string} weight
 * @property {boolean} isDrained
 */

export const SERVICE_NAME = /^[^:/@]+@[a-z][a-z0-9-]*$/;
/** A drained server has weight 0. The service's description keeps its earlier weight. */
const DRAIN_NOTE = / ?Server (\d+) is drained from weight (\d+)\./g;

/** @param {number} id */
export const addressControl = (id) => (id ? `server-${id}` : "server");

/**
 * @param {Stored | undefined} service
 * @returns {UpstreamRow[]}
 */
export function storedUpstreams(service) {
  const notes = [...(member(service?.value, "description") ?? "").matchAll(DRAIN_NOTE)];
  return serversOf(service).map((server, id) => {
    const written = member(server, "weight") ?? "1";
    const isDrained = Number(written) <= 0;
    const weight = isDrained ? (notes.find((one) => one[1] === `${id + 1}`)?.[2] ?? "1") : written;
    return { id, address: member(server, "url") ?? "", weight, isDrained };
  });
}

/**
 * @param {import("./draft.js").Values} values
 * @returns {UpstreamRow[]}
 */
export const enteredUpstreams = (values) =>
  rowIds(values, "weight").map((id) => ({
    id,
    address: values[addressControl(id)],
    weight: values[`weight-${id}`] || "1",
    isDrained: Boolean(values[`drain-${id}`]),
  }));

/**
 * Returns the options of a new service.
 * @param {Draft} draft
 */
export function newBalancer(draft) {
  const rows = validRows(draft);
  const servers = rows.map((row) => ({
    ...enteredServer(draft, row),
    weight: weightOf(row),
  }));
  const healthCheck = draft.values.health ? healthOptions(draft) : undefined;
  return { description: withDrainNotes("", rows), loadBalancer: { servers, healthCheck } };
}

/**
 * Writes the changed fields. Servers keep their other options.
 * @param {Draft} draft
 * @param {Stored} service
 */
export function updateBalancer(draft, service) {
  const [rows, stored] = [validRows(draft), storedUpstreams(service)];
  let length = stored.length;
  for (const row of rows) {
    const index = stored[row.id] ? row.id : length++;
    if (draft.isChanged(addressControl(row.id)))
      setServer(draft, service, index, enteredServer(draft, row));
    if (draft.isChanged(`weight-${row.id}`, `drain-${row.id}`))
      draft.assign(service, ["loadBalancer", "servers", index, "weight"], weightOf(row));
  }
  for (const { id } of stored.toReversed())
    if (!rows.some((row) => row.id === id))
      draft.set(service, ["loadBalancer", "servers", id], undefined);
  draft.assign(
    service,
    ["description"],
    withDrainNotes(member(service.value, "description") ?? "", rows),
  );

  const check = ["loadBalancer", "healthCheck"];
  if (!draft.values.health) return draft.assign(service, check, undefined);
  if (draft.isChanged("health")) return draft.set(service, check, healthOptions(draft));
  const interval = draft.values["health-interval"];
  if (draft.isChanged("health-interval")) draft.assign(service, [...check, "interval"], interval);
  if (!draft.isChanged("health-path")) return;
  const { mode, path } = healthOptions(draft);
  draft.assign(service, [...check, "path"], path);
  draft.assign(service, [...check, "mode"], mode);
}

/**
 * @param {string} address
 * @param {string} [prefix] The path that requests already start with.
 */
export function newServer(address, prefix) {
  const url = serverUrl(address, "http");
  // Without this option the path is ignored, and the site publishes the whole upstream.
  return { url, preservePath: pathOf(url) && pathOf(url) !== prefix ? true : undefined };
}

/**
 * @param {Draft} draft
 * @param {UpstreamRow} row
 */
const enteredServer = (draft, { id }) =>
  draft.read(addressControl(id), (text) => newServer(text, draft.address?.path));

/**
 * @param {Draft} draft
 * @param {Stored} service
 * @param {number} index
 * @param {ReturnType<typeof newServer>} server
 */
function setServer(draft, service, index, { url, preservePath }) {
  const place = ["loadBalancer", "servers", index];
  draft.assign(service, [...place, "url"], url);
  if (pathOf(url) !== pathOf(member(serversOf(service)[index], "url") ?? ""))
    draft.assign(service, [...place, "preservePath"], preservePath);
}

/** @param {Draft} draft */
function validRows({ values }) {
  const rows = enteredUpstreams(values);
  for (const { id, address, weight } of rows) {
    if (!address)
      throw new InputError(
        rows.length > 1 ? "Enter each upstream, or remove its row." : "Enter an upstream.",
        addressControl(id),
      );
    if (SERVICE_NAME.test(address))
      throw new InputError(
        `\`${address}\` is a service. Several upstreams need a host and port each.`,
        addressControl(id),
      );
    if (!/^\d{1,6}$/.test(weight))
      throw new InputError("Enter the weight as a whole number, such as 10.", `weight-${id}`);
  }
  if (rows.every((row) => weightOf(row) === 0))
    throw new InputError(
      "One upstream must get requests. To close the site, use maintenance mode.",
    );
  return rows;
}

/** @param {UpstreamRow} row */
const weightOf = ({ weight, isDrained }) =>
  isDrained ? 0 : weight === "1" ? undefined : Number(weight);

/**
 * @param {string} description
 * @param {UpstreamRow[]} rows
 */
function withDrainNotes(description, rows) {
  const notes = rows.map(({ isDrained, weight }, index) =>
    isDrained && weight !== "1" ? `Server ${index + 1} is drained from weight ${weight}.` : "",
  );
  return [description.replace(DRAIN_NOTE, ""), ...notes].filter(Boolean).join(" ") || undefined;
}

/** @param {Draft} draft */
function healthOptions(draft) {
  const path = draft.read("health-path", parseHealthPath);
  return {
    mode: path ? undefined : "tcp",
    path,
    interval: draft.values["health-interval"],
    // A redirect to the site's own URL would keep a failed upstream down forever.
    followRedirects: false,
  };
}

/** @param {string} url */
const pathOf = (url) => /^\w+:\/\/[^/]+(.*?)\/*$/.exec(url)?.[1];

/**
 * Completes a host and port, a URL or a socket path.
 * @param {string} text
 * @param {"http" | "fastcgi"} scheme
 */
export function serverUrl(text, scheme) {
  const socket = /^(?:unix:)?(\/.*)/.exec(text)?.[1];
  if (socket) return `${scheme === "http" ? "" : `${scheme}+`}unix:${socket}`;
  if (/^\w+\+unix:\//.test(text)) return text;
  const hasScheme = /^\w+:\/\//.test(text);
  const url = URL.parse(hasScheme ? text : `${text.endsWith(":443") ? "https" : scheme}://${text}`);
  // A port alone would be read as an IP address, and a scheme with a typo as a hostname.
  const isMistyped = /[\s,]|^\d+$|^https?(:\/(?!\/)|\/\/)/.test(text);
  if (isMistyped || !/^([\w.-]+|\[.*\])$/.test(url?.hostname ?? "") || !url)
    throw new InputError(
      `“${text}” is not a hostname or IP address with a port, such as 127.0.0.1:3000.`,
    );
  return url.href.replace(/\/?([?#].*)?$/, "");
}
