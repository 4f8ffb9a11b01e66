// A router, service or middleware that is there: what is written of it, and how to change or remove it.

import { get, list } from "../../api.js";
import { h, put } from "../../dom.js";
import { qualify } from "../../format.js";
import { written } from "../../objects.js";
import { failure, heading, page } from "../../parts.js";
import { ask, call, schema } from "./calls.js";
import { elsewhere } from "./elsewhere.js";
import { liftedLimits } from "./emptied-options.js";
import { field, input, proposals } from "./fields.js";
import { form, member, tlsOf } from "./form.js";
import { panel, sentence } from "./panel.js";

const KNOWN_MAX = 500;

export async function show(context) {
  const { main, path, signal } = context;
  const [protocol, kind, id] = path;
  const place = h("div", { "aria-busy": "true" });
  const above = h("a", { href: page([protocol, kind]) }, `${WORDS[kind]}s`);
  const marks = h("a", { class: "button", href: page([protocol, kind, id]) }, "View status");
  put(main, heading(id, { above, marks }), place);
  try {
    const found = await read(path, signal);
    const around = await references(protocol, signal);
    const options = await schema(signal);
    if (signal.aborted) return;
    const known = { ...context, ...found, options, ...around, protocol, kind, id };
    put(place, found.file ? changeable(known) : elsewhere(known));
  } catch (problem) {
    if (!signal.aborted) put(place, failure(problem));
    if (!problem.status && !signal.aborted) throw problem;
  }
  place.removeAttribute("aria-busy");
}

export const WORDS = { routers: "Router", services: "Service", middlewares: "Middleware" };

/** Finds what is written of an object, and in which file of the editor. */
export async function read([protocol, kind, id], signal) {
  const [object, { place }] = await Promise.all([
    get([protocol, kind, id], {}, signal),
    get([protocol, kind, id, "source"], {}, signal),
  ]);
  const seen = { object, place, value: written(object) };
  const { found, line } = id.endsWith("@file") ? await locate(place, signal) : {};
  if (!found) return seen;
  if (found.reason) return { ...seen, reason: found.reason, shown: found.file, line };
  const { value, hash } = await ask(["files"], { file: found.file }, signal);
  const name = id.replace(/@file$/, "");
  const all = member(member(value, protocol), kind);
  const isThere = all && name in all;
  return isThere ? { ...seen, value: all[name], file: found.file, hash, line } : seen;
}

/** Finds the editor's file and the line of a source location. */
export async function locate(place, signal) {
  const [, source, line] = /^(.+?)(?: \(rendered\))?:(\d+):\d+$/.exec(place) ?? [];
  const files = source ? await ask(["files"], {}, signal) : [];
  const found = files
    .filter(({ file }) => source === file || source.endsWith(`/${file}`))
    .sort((a, b) => b.file.length - a.file.length)[0];
  return { found, line };
}

/** Proposals for options that name something. */
export async function references(protocol, signal) {
  const names = (path) =>
    list(path, { per_page: KNOWN_MAX }, signal).then(
      ({ items }) => items.map(({ name }) => [name.replace(/@file$/, "")]),
      () => [],
    );
  const [services, middlewares, entries] = await Promise.all([
    names([protocol, "services"]),
    protocol === "udp" ? [] : names([protocol, "middlewares"]),
    names(["entrypoints"]),
  ]);
  return {
    lists: {
      service: "known-services",
      middlewares: "known-middlewares",
      entrypoints: "known-entries",
    },
    known: [
      proposals("known-services", services),
      proposals("known-middlewares", middlewares),
      proposals("known-entries", entries),
    ],
  };
}

/** Options that nearly every object has. */
function usual({ protocol, kind, value }) {
  if (kind === "routers")
    return protocol === "udp"
      ? [["service"], ["entryPoints"]]
      : [["rule"], ["service"], ["middlewares"], ["entryPoints"], ["priority"]];
  if (kind !== "services") return [];
  const [list, keys] = member(value, "weighted")
    ? [
        ["weighted", "services"],
        ["name", "weight"],
      ]
    : [["loadBalancer", "servers"], protocol === "http" ? ["url", "weight"] : ["address"]];
  const items = list.reduce(member, value);
  if (!Array.isArray(items)) return [];
  return [...items, null].flatMap((_, index) => keys.map((key) => [...list, index, key]));
}

function changeable(known) {
  const { main, path, signal, person, protocol, kind, id, value, file, line, options, lists } =
    known;
  const name = id.replace(/@file$/, "");
  const base = [protocol, kind, name];
  const outcome = panel({
    signal,
    person,
    findLifted: liftedLimits,
    base: () => ({ [file]: known.hash }),
    done: () => show({ main, path, signal, person }),
    more: h("button", { type: "button", class: "button", click: remove }, "Delete…"),
  });
  const fields = form({
    value,
    options,
    lists,
    prefix: `${protocol}.${kind}.<name>`,
    always: usual(known),
    own: kind === "routers" && protocol !== "udp" ? https(value, person, () => update()) : null,
    changed: () => update(),
  });
  const changes = () =>
    fields.changes().map((one) => ({ ...one, file, path: [...base, ...one.path] }));
  const update = () => outcome.update(changes());
  const submit = (event) => {
    event.preventDefault();
    outcome.apply();
  };
  const node = h(
    "form",
    { class: "site", submit },
    h(
      "div",
      { class: "column" },
      fields.node,
      users(fields.rowAt(["basicAuth", "users"]), signal),
      h(
        "p",
        { class: "muted" },
        "Defined in ",
        h(
          "a",
          { href: page(["editor", "files", file], { line }) },
          h("code", {}, `${file}:${line}`),
        ),
      ),
    ),
    outcome.node,
    known.known,
  );
  return node;

  async function remove() {
    const rest = await onlyUsedBy(known);
    if (!signal.aborted)
      node.replaceWith(
        removal({ ...known, base, rest, back: () => show({ main, path, signal, person }) }),
      );
  }
}

/** Whether a router answers HTTPS, and where its certificate is from. */
export function https(value, person, changed) {
  const tls = tlsOf(value);
  const resolver = member(tls, "certResolver");
  const old = tls === undefined ? "none" : resolver ? `by ${resolver}` : "own";
  const resolvers = new Set([...(person.resolvers ?? []), ...(resolver ? [resolver] : [])]);
  const select = h(
    "select",
    { change: changed },
    [
      ["none", "Disabled"],
      ["own", "Use an existing certificate"],
      ...[...resolvers].map((one) => [`by ${one}`, `Request a new certificate from ${one}`]),
    ].map(([key, text]) => h("option", { value: key, selected: key === old }, text)),
  );
  return {
    node: field("HTTPS", select),
    has: (path) => path[0] === "tls" && (path.length < 2 || /^certResolver$/i.test(path[1])),
    changes() {
      const now = select.value;
      if (now === old) return { set: [], gone: [] };
      if (now === "none") return { set: [], gone: [["tls"]] };
      if (now === "own" && old === "none") return { set: [{ path: ["tls"], value: {} }], gone: [] };
      if (now === "own") return { set: [], gone: [["tls", "certResolver"]] };
      if (typeof member(value, "tls") === "string")
        return { set: [{ path: ["tls"], value: { certResolver: now.slice(3) } }], gone: [] };
      return { set: [{ path: ["tls", "certResolver"], value: now.slice(3) }], gone: [] };
    },
  };
}

/** Adds somebody to a list of users, whose password only the hash is kept of. */
function users(row, signal) {
  if (!Array.isArray(row?.old)) return null;
  const name = input("user");
  const password = input("password", { type: "password", autocomplete: "new-password" });
  const trouble = h("p", { class: "bad", role: "alert" });
  const letIn = async () => {
    put(trouble);
    try {
      const wish = { name: name.value.trim(), password: password.value };
      const { user } = await call(["hash"], wish, signal);
      row.setItem((one) => one.startsWith(`${wish.name}:`), user);
    } catch (problem) {
      put(trouble, sentence(problem.message));
    }
  };
  return h(
    "div",
    { class: "sheet" },
    h("h2", {}, "Add a user or reset a password"),
    h(
      "div",
      { class: "row-of-fields" },
      field("Username", name),
      field("Password", password),
      h("button", { type: "button", class: "button", click: letIn }, "Add user"),
    ),
    trouble,
  );
}

/** What nobody needs when a router has gone. */
async function onlyUsedBy({ protocol, kind, id, object, signal }) {
  if (kind !== "routers") return [];
  const names = [
    ...(object.service ? [["services", object.service]] : []),
    ...(object.middlewares ?? []).map((one) => ["middlewares", one]),
  ].map(([what, name]) => [what, qualify(name, id)]);
  // The one that leads http:// there goes along.
  const follower = `${id.replace(/@file$/, "")}-http@file`;
  const same = await list([protocol, "routers"], { search: follower }, signal);
  const isThere = same.items.some(({ name, rule }) => name === follower && rule === object.rule);
  const going = isThere ? [id, follower] : [id];
  const found = await Promise.all(
    names
      .filter(([, name]) => name.endsWith("@file"))
      .map(async ([what, name]) => {
        const usedBy = await routersUsing(protocol, what, name, signal).catch(() => []);
        return usedBy.length && usedBy.every((one) => going.includes(one)) ? [what, name] : null;
      }),
  );
  return [...(isThere ? [["routers", follower]] : []), ...found.filter(Boolean)];
}

/** Only the status of an HTTP object counts uses through chains and other services. */
async function routersUsing(protocol, kind, name, signal) {
  const [object] =
    protocol === "http"
      ? await get(["status", kind], { name }, signal)
      : [await get([protocol, kind, name], {}, signal)];
  return object?.usedBy ?? [];
}

function removal({ signal, person, protocol, kind, id, file, hash, base, rest, back }) {
  const outcome = panel({
    signal,
    person,
    label: "Delete",
    base: () => ({ [file]: hash }),
    guardsInput: false,
    done: () => {
      location.hash = page([protocol, kind]);
    },
    more: h("button", { type: "button", class: "button", click: back }, "Cancel"),
  });
  const boxes = rest.map(([what, name]) => [
    h("input", { type: "checkbox", checked: true, change: () => update() }),
    what,
    name,
  ]);
  const update = () =>
    outcome.update([
      { file, path: base, remove: true },
      ...boxes
        .filter(([box]) => box.checked)
        .map(([, what, name]) => ({
          path: [protocol, what, name.replace(/@file$/, "")],
          remove: true,
        })),
    ]);
  const submit = (event) => {
    event.preventDefault();
    outcome.apply();
  };
  update();
  return h(
    "form",
    { class: "site", submit },
    h(
      "div",
      { class: "sheet" },
      h("h2", {}, `Delete ${id.replace(/@file$/, "")}?`),
      h("p", { class: "muted" }, "You can undo this in the edit history."),
      boxes.length ? h("p", {}, "Also delete these objects, which nothing else uses:") : null,
      boxes.map(([box, what, name]) =>
        h(
          "label",
          { class: "check" },
          box,
          h("span", {}, `${WORDS[what]} ${name.replace(/@file$/, "")}`),
        ),
      ),
    ),
    outcome.node,
  );
}
