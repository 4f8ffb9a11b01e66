// A form for what an object is configured with. A field that is changed changes its value and no other.

import { h, put } from "../../dom.js";
import { staysWhenEmpty } from "./emptied-options.js";
import { field, input, select } from "./fields.js";
import { optionLabel } from "./option-labels.js";

/**
 * Makes the form. `value` is what is written; `prefix` the object's place among the `options`, such
 * as `http.routers.<name>`; `always` are options that are shown also if they are not written; `lists`
 * has the proposals for references, `own` is a field that the caller has made. `changes` gives
 * `{ path, value }` and `{ path, remove }`. `rowAt` gives the field of an option.
 */
export function form({ value, prefix, options, always, lists, changed, own }) {
  const find = (path) => options.get(`${prefix}${generic(path)}`.toLowerCase());
  const written = leaves(value, [], find).filter(({ path }) => !own?.has(path));
  const has = (path) => written.some((one) => isBelow(one.path, path));
  // The first key of a service or middleware is its type.
  const labelOf = (path) =>
    optionLabel(
      path.length > 1 && !prefix.includes(".routers.") && typeof path[1] === "string"
        ? path.slice(1)
        : path,
    );
  const rows = [];
  const body = h("div", { class: "options-form" });
  const add = (path, old) => {
    const row = fieldOf({ path, label: labelOf(path), old, option: find(path), lists, changed });
    row.node.title = exact(path);
    rows.push(row);
    body.append(row.node);
    return row;
  };
  const rowAt = (path) => rows.find((one) => same(one.path, path));
  const missing = always.filter((path) => !has(path));
  const places = [...always, ...written.map(({ path }) => path).filter((path) => !isAlways(path))];
  function isAlways(path) {
    return always.some((one) => isBelow(path, one));
  }
  for (const place of places) {
    const found = written.filter(({ path }) => isBelow(path, place));
    if (missing.includes(place)) add(place, undefined);
    else for (const { path, value: old } of found) add(path, old);
  }
  if (own) body.append(own.node);

  const name = input("option", { list: "options", placeholder: "Search options" });
  const choose = () => {
    const text = name.value.trim();
    const path = parse(offered.find(([key]) => labelOf(parse(key)) === text)?.[0] ?? text);
    const known = find(path);
    if (!known) return void name.setCustomValidity(name.value ? "Unknown option." : "");
    name.setCustomValidity("");
    name.value = "";
    const row = rowAt(path) ?? add(path, undefined);
    row.focus();
    // A section is there as soon as it is chosen.
    changed();
  };
  name.addEventListener("change", choose);
  name.addEventListener("keydown", (event) => {
    if (event.key !== "Enter") return;
    event.preventDefault();
    choose();
  });
  const offered = offers(
    value,
    prefix,
    options,
    (path) => has(path) || always.some((one) => same(one, path)) || own?.has(path),
  );
  const node = h(
    "div",
    { class: "sheet" },
    body,
    offered.length
      ? [
          field("Add option", name),
          h(
            "datalist",
            { id: "options" },
            offered.map(([path, text]) =>
              h("option", { value: labelOf(parse(path)), label: text }),
            ),
          ),
        ]
      : null,
  );
  return { node, rowAt, changes: () => changesOf(value, rows, own?.changes()) };
}

/** The values that are written: single ones, and lists and maps of texts as a whole. */
function leaves(value, path, find) {
  const type = find(path)?.type ?? "";
  const isTexts = Array.isArray(value) && value.every((one) => one !== "" && isOneLine(one));
  if (isTexts && (value.length || type.startsWith("list"))) return [{ path, value }];
  const isMap = /^map/.test(type) && Object.values(value ?? {}).every(isOneLine);
  if (value === null || typeof value !== "object" || isMap) return [{ path, value }];
  const entries = Array.isArray(value)
    ? value.map((one, index) => [index, one])
    : Object.entries(value);
  if (!entries.length) return path.length ? [{ path, value }] : [];
  return entries.flatMap(([key, member]) => leaves(member, [...path, key], find));
}

const isOneLine = (value) =>
  value !== null && typeof value !== "object" && !/\n|^\s|\s$/.test(String(value));

/** `loadBalancer.servers[n].url`, as the reference has it. */
const generic = (path) => path.map((key) => (typeof key === "number" ? "[n]" : `.${key}`)).join("");

/** `loadBalancer.servers[1].url`, as people write it. */
const exact = (path) =>
  path
    .map((key, index) => (typeof key === "number" ? `[${key}]` : `${index ? "." : ""}${key}`))
    .join("");

const parse = (text) =>
  text
    .split(/\.|(?=\[)/)
    .filter(Boolean)
    .map((key) => (/^\[\d+\]$/.test(key) ? Number(key.slice(1, -1)) : key));

const same = (one, other) => exact(one).toLowerCase() === exact(other).toLowerCase();
const isBelow = (path, above) =>
  path.length >= above.length && same(path.slice(0, above.length), above);

/** The options that can be added. Of a middleware those of its kind; of lists the next item, too. */
function offers(value, prefix, options, isThere) {
  const start = `${prefix}.`.toLowerCase();
  const kinds = Object.keys(value ?? {});
  const isOne = /\.(middlewares|services)\.<name>$/.test(prefix) && kinds.length === 1;
  const found = [];
  for (const [key, { path, text, type, mayBeEmpty }] of options) {
    if (!key.startsWith(start)) continue;
    const name = path.slice(start.length);
    if (isOne && !isBelow(parse(name), [kinds[0]])) continue;
    if (name.includes("<name>") || (type === "section" && !mayBeEmpty)) continue;
    for (const one of items(name, value)) {
      if (!isThere(parse(one))) found.push([one, text]);
    }
  }
  return found;
}

/** `servers[n].url` as `servers[0].url`, `servers[1].url` and so on. */
function items(name, value) {
  const at = name.indexOf("[n]");
  if (at < 0) return [name];
  const list = parse(name.slice(0, at)).reduce((node, key) => member(node, key), value);
  const length = Array.isArray(list) ? list.length : 0;
  return Array.from({ length: Math.min(length, 20) + 1 }, (_, index) =>
    items(`${name.slice(0, at)}[${index}]${name.slice(at + 3)}`, value),
  ).flat();
}

/** A member of a mapping, in any letter case. */
export function member(node, key) {
  if (node === null || typeof node !== "object") return undefined;
  if (key in node) return node[key];
  const found = Object.keys(node).find((one) => one.toLowerCase() === String(key).toLowerCase());
  return found === undefined ? undefined : node[found];
}

/** Returns a router's `tls` section, or `undefined` if TLS is off. A file may have a boolean there. */
export function tlsOf(router) {
  const tls = member(router, "tls") ?? undefined;
  if (typeof tls !== "string") return tls;
  return /^(false|f|0)$/i.test(tls) ? undefined : {};
}

/** A field by the type of its option. `now` gives its value, `undefined` if it is empty. */
function fieldOf({ path, label, old, option, lists, changed }) {
  const type = option?.type ?? "";
  const isService = /^(fallback|(services|mirrors)\[\d+\]\.name)$/i.test(exact(path.slice(1)));
  const list = lists[isService ? "service" : String(path.at(-1)).toLowerCase()];
  // Of several servers the first says what they are.
  const isFollower = path.some((key) => key > 0);
  const fallback = option?.defaultText ?? option?.default;
  const hint = [isFollower ? "" : option?.text, fallback ? `Default: ${fallback}.` : ""]
    .filter(Boolean)
    .join(" ");
  const example = option?.example;
  // A bare example would look like the value that applies.
  const placeholder = (text) => option?.default ?? (text ? `e.g. ${text}` : null);
  const make = (parts) => ({ path, old, ...parts });

  // One mask may hide several entries of a string, which the API restores only as a whole.
  const isMasked = typeof old === "string" && old.includes("***");
  if ((type.startsWith("list") && !isMasked) || Array.isArray(old)) {
    const first = example?.replace(/^\[|\]$|"/g, "").split(", ")[0];
    const entries = typeof old === "string" ? commaSeparated(old) : old;
    const several = texts(label, (entries ?? []).map(String), list, changed, placeholder(first));
    return make({
      old: entries,
      node: h("fieldset", { class: "field" }, h("legend", {}, label), several.node, small(hint)),
      now: several.now,
      focus: several.focus,
      setItem: several.setItem,
    });
  }
  const isBoolean = type === "boolean" || typeof old === "boolean";
  if (isBoolean || option?.values) {
    const before = String(old ?? "");
    const unset = ["", option?.default ? `default (${option.default})` : "not set"];
    const values = (option?.values ?? ["true", "false"]).map((value) => [value, value]);
    const control = select(null, [unset, ...values], before);
    control.addEventListener("change", changed);
    return make({
      node: field(label, control, hint),
      now() {
        if (control.value === before) return old;
        return isBoolean && control.value ? control.value === "true" : typed(control.value, type);
      },
      focus: () => control.focus(),
    });
  }
  if (type.startsWith("map")) {
    const area = h("textarea", {
      rows: 3,
      spellcheck: "false",
      input: changed,
      placeholder: "Name: value",
    });
    area.value = Object.entries(old ?? {})
      .map(([key, value]) => `${key}: ${value ?? ""}`)
      .join("\n");
    area.rows = Math.min(12, Object.keys(old ?? {}).length + 2);
    return make({
      node: field(label, area, `${hint} One per line.`),
      now: () => pairs(area.value),
      focus: () => area.focus(),
    });
  }
  if (type === "section" || (typeof old === "object" && (old || !option))) {
    const box = h("input", { type: "checkbox", checked: true, change: changed });
    return make({
      old: old === null ? {} : old,
      node: h("label", { class: "check" }, box, h("span", {}, label, " ", small(hint))),
      now: () => (box.checked ? (old ?? {}) : undefined),
      focus: () => box.focus(),
    });
  }
  const isHidden = option?.secret && old !== undefined;
  const before = isHidden ? "" : String(old ?? "");
  const isLong = before.includes("\n");
  const control = isLong
    ? h("textarea", { rows: Math.min(16, before.split("\n").length + 1), input: changed })
    : input("value", {
        placeholder: isHidden ? "Configured. Type to replace." : placeholder(example),
        list: list ?? null,
        input: changed,
        inputmode: type.startsWith("integer") ? "numeric" : null,
      });
  control.value = before;
  return make({
    node: field(label, control, hint),
    now() {
      if (control.value === before) return old;
      return isLong ? control.value || undefined : typed(control.value.trim(), type);
    },
    focus: () => control.focus(),
  });
}

/** In a file, a string stands for a comma-separated list. */
const commaSeparated = (text) =>
  text
    .split(",")
    .map((one) => one.trim())
    .filter(Boolean);

const small = (text) => (text ? h("small", {}, text) : null);

function typed(text, type) {
  if (text === "") return undefined;
  return /^(integer|number)/.test(type) && /^-?\d+(\.\d+)?$/.test(text) ? Number(text) : text;
}

function pairs(text) {
  const entries = text
    .split("\n")
    .filter((line) => line.trim())
    .map((line) => /^\s*([^:]+?)\s*:\s?(.*?)\s*$/.exec(line)?.slice(1) ?? [line.trim(), ""]);
  return entries.length ? Object.fromEntries(entries) : undefined;
}

/** A field for each text of a list, and an empty one for the next. */
function texts(label, values, list, changed, example) {
  const node = h("div", { class: "texts" });
  const controls = () => [...node.querySelectorAll("input")];
  const add = (value) => {
    const control = input("value", {
      value,
      list: list ?? null,
      placeholder: controls().length ? null : example,
      "aria-label": `${label}, ${controls().length + 1}`,
      input() {
        if (controls().at(-1).value) add("");
        changed();
      },
    });
    node.append(control);
  };
  [...values, ""].forEach(add);
  const now = () => {
    const found = controls()
      .map((one) => one.value.trim())
      .filter(Boolean);
    return found.length ? found : undefined;
  };
  /** Writes a value in place of the texts that match, or else at the end. */
  const setItem = (matches, value) => {
    const old = controls().filter((one) => matches(one.value.trim()));
    for (const one of old) one.value = "";
    const control = old[0] ?? controls().at(-1);
    control.value = value;
    control.dispatchEvent(new Event("input"));
  };
  return { node, now, setItem, focus: () => controls().at(-1).focus() };
}

/** What is different, in an order in which places in lists do not move before their turn. */
function changesOf(value, rows, own = { set: [], gone: [] }) {
  const different = rows.filter(({ now, old }) => {
    const next = now();
    return next === undefined ? !isEmpty(old) : asTexts(next) !== asTexts(old);
  });
  const set = different
    .filter((row) => row.now() !== undefined)
    .map((row) => ({ path: row.path, value: row.now() }))
    .concat(own.set);
  const gone = different
    .filter((row) => row.now() === undefined)
    .map((row) => row.path)
    .concat(own.gone);
  return [...set, ...whole(value, gone, set).map(removal)];

  /** Without its last value a section would go, and with `tls` HTTPS. */
  function removal(path) {
    if (staysWhenEmpty(path)) return { path, value: [] };
    const isLast =
      path.length > 1 &&
      same([path[0]], ["tls"]) &&
      !set.some((one) => isBelow(one.path, ["tls"])) &&
      isGone(member(value, "tls"), ["tls"], gone);
    return isLast ? { path: ["tls"], value: {} } : { path, remove: true };
  }
}

/** Tells whether all that is written at a place goes. */
const isGone = (value, path, gone) =>
  leaves(value, path, () => undefined).every((leaf) => gone.some((one) => isBelow(leaf.path, one)));

const isEmpty = (value) =>
  value === undefined || value === null || value === "" || (Array.isArray(value) && !value.length);

/** Files may have numbers and booleans as texts. */
const asTexts = (value) =>
  JSON.stringify(value, (_, one) => (typeof one === "object" ? one : String(one)));

/** An item of a list goes as a whole if nothing of it is left; the last first. */
function whole(value, gone, set) {
  const found = new Map();
  for (const path of gone) {
    const at = path.findLastIndex((key) => typeof key === "number");
    const item = path.slice(0, at + 1);
    const isLast =
      at >= 0 &&
      !set.some((row) => isBelow(row.path, item)) &&
      isGone(item.reduce(member, value), item, gone);
    const place = isLast ? item : path;
    found.set(exact(place), place);
  }
  return [...found.values()].reverse();
}
