// @ts-check
// Collects the changes of one save.

import { member } from "../form.js";
import { lookUp, runtimeNames } from "./catalog.js";
import { InputError } from "./hostnames.js";
import { listAt } from "./stored.js";

/**
 * @typedef {import("./catalog.js").ApiObject} ApiObject
 * @typedef {import("./catalog.js").Kind} Kind
 * @typedef {import("./stored.js").Stored} Stored
 * @typedef {Record<string, string>} Values The form's controls by name. A switch is "on" or empty.
 * @typedef {{ file?: string, path: (string | number)[], value?: unknown, remove?: true }} Change
 * @typedef {{ role: string, hosts: string[] | null, resolvers?: string[],
 *   dnsResolvers?: string[], localResolvers?: string[], hasWafRules?: boolean, file?: string }} Person
 * @typedef {object} FormContext
 * @property {import("./catalog.js").Catalog} catalog
 * @property {import("./stored.js").StoredSite | null} site `null` for a new site.
 * @property {boolean} [isClone] Whether saving creates a copy of `site`.
 * @property {Person} person
 * @property {AbortSignal} signal
 */

const KINDS = ["routers", "middlewares", "services", "serversTransports"];

/**
 * Returns the numbers of the controls `name-0`, `name-1` and so on that exist.
 * @param {Values} values
 * @param {string} name
 */
export const rowIds = (values, name) =>
  Object.keys(values)
    .flatMap((key) => new RegExp(`^${name}-(\\d+)$`).exec(key)?.[1] ?? [])
    .map(Number);

/**
 * Compares options. The API has the numbers and booleans of a file as strings, and sorts its keys.
 * @param {any} one
 * @param {any} other
 * @returns {boolean}
 */
export const isSame = (one, other) =>
  one instanceof Object && other instanceof Object
    ? Object.keys({ ...one, ...other }).every((key) => isSame(member(one, key), member(other, key)))
    : String(one ?? "") === String(other ?? "");

export class Draft {
  /** @type {Change[]} */
  #changes = [];
  /** @type {Stored[]} */
  created = [];
  /** The router's name, on which the names of new objects are based. */
  name = "";
  /** @type {import("./hostnames.js").Address | null} `null` for a custom rule. */
  address = null;
  /** @type {import("./hostnames.js").Address | null} */
  oldAddress = null;
  /** @type {string[]} Added hostnames that already have other routers. */
  sharedHosts = [];
  /** @type {string[]} The paths that get their own upstream with this save. */
  addedPaths = [];
  /** @type {string[]} The paths whose top-level routers become children with this save. */
  convertedPaths = [];
  /** @type {string[]} The middlewares of the login switches after this save. */
  logins = [];
  /** @type {Map<string, import("./features.js").Feature>} By the name of their middleware. */
  switches = new Map();
  /** @type {string[]} The middlewares that this save switches off, and keeps in the file. */
  switchedOff = [];
  /** @type {ApiObject | undefined} The options of the router for the addresses of staging. */
  stagingRouter;

  /**
   * @param {FormContext} context
   * @param {Values} initial
   * @param {Values} values
   */
  constructor({ catalog, site, isClone, person, signal }, initial, values) {
    this.catalog = catalog;
    this.site = site;
    /** The site that is being cloned. Planning replaces `site` with its copy. */
    this.original = isClone ? site : null;
    this.person = person;
    this.signal = signal;
    this.initial = initial;
    this.values = values;
  }

  /** Removals come last, because a section disappears with its last value. */
  get changes() {
    /** @param {Change} change */
    const order = ({ path, remove }) => (remove ? KINDS.length : KINDS.indexOf(String(path[1])));
    return this.#changes.toSorted((a, b) => order(a) - order(b));
  }

  /**
   * Tells whether one of these controls has to be written. The form writes nothing else.
   * @param {string[]} names
   */
  isChanged(...names) {
    return !this.site || names.some((name) => this.values[name] !== this.initial[name]);
  }

  /**
   * Converts the text of a control. An error then belongs to that control.
   * @template T
   * @param {string} name
   * @param {(text: string) => T} parse
   */
  read(name, parse) {
    try {
      return parse(this.values[name]);
    } catch (problem) {
      if (problem instanceof InputError) problem.field ??= name;
      throw problem;
    }
  }

  /**
   * Sets an option, or removes it if `value` is undefined. An empty path means the whole object.
   * @param {Stored} object
   * @param {(string | number)[]} path
   * @param {unknown} value
   */
  set({ kind, name, file }, path, value) {
    const place = { file, path: ["http", kind, name, ...path] };
    this.#changes.push(value === undefined ? { ...place, remove: true } : { ...place, value });
  }

  /**
   * Like `set`, unless the object already has this value.
   * @param {Stored} object
   * @param {(string | number)[]} path
   * @param {unknown} value
   */
  assign(object, path, value) {
    if (!isSame(path.reduce(member, object.value), value)) this.set(object, path, value);
  }

  /**
   * Assigns several options. A file may write a list with commas.
   * @param {Stored} object
   * @param {ApiObject} options
   */
  update(object, options) {
    for (const [key, value] of Object.entries(options)) {
      const old = Array.isArray(value) ? listAt(object.value, key) : member(object.value, key);
      const isEmpty = Array.isArray(value) && !value.length;
      if (!isSame(value, old)) this.set(object, [key], isEmpty ? undefined : value);
    }
  }

  /** @param {(Stored | undefined)[]} objects */
  remove(...objects) {
    for (const object of objects) if (object) this.set(object, [], undefined);
  }

  /**
   * Adds an object beside the router, and returns its name.
   * @param {Kind} kind
   * @param {string} wanted
   * @param {ApiObject} value
   */
  async create(kind, wanted, value) {
    return this.add(kind, await this.freeName(kind, wanted), value);
  }

  /**
   * Updates an object or creates it, and returns its name.
   * @param {Stored | undefined} stored
   * @param {Kind} kind
   * @param {string} suffix Follows the site's name in that of a new object.
   * @param {ApiObject} options
   */
  async upsert(stored, kind, suffix, options) {
    if (!stored) return this.create(kind, `${this.name}-${suffix}`, options);
    this.update(stored, options);
    return stored.name;
  }

  /**
   * Like `create`, with exactly this name.
   * @param {Kind} kind
   * @param {string} name
   * @param {ApiObject} value
   */
  add(kind, name, value) {
    const object = { kind, name, file: this.site?.router.file, value };
    this.created.push(object);
    // One by one, so that the file has them in this order.
    this.update({ ...object, value: {} }, value);
    return name;
  }

  /**
   * @param {Kind} kind
   * @param {string} wanted
   * @param {string[]} suffixes The name must be free with each of these.
   */
  async freeName(kind, wanted, suffixes = [""]) {
    // Many sites may share a first label, so later attempts skip numbers.
    for (let number = 1; ; number += Math.ceil(number / 10)) {
      const name = number > 1 ? `${wanted}-${number}` : wanted;
      const names = suffixes.flatMap((suffix) => runtimeNames(this.catalog, kind, name + suffix));
      const taken = await lookUp(kind, names, this.signal);
      const isPlanned = this.created.some((one) => one.kind === kind && one.name === name);
      if (!taken.length && !isPlanned) return name;
    }
  }
}
