// A new router, service or middleware, for what the four questions of a site do not ask.

import { list } from "../../api.js";
import { h, put } from "../../dom.js";
import { failure, heading, page } from "../../parts.js";
import { schema } from "./calls.js";
import { field, input } from "./fields.js";
import { baseOf, readFileHashes } from "./file-hashes.js";
import { form } from "./form.js";
import { https, references, WORDS } from "./object.js";
import { optionLabel } from "./option-labels.js";
import { panel } from "./panel.js";

/** Fields that a new object begins with; the others can be added. */
const FIELDS_MAX = 8;

export async function show({ main, path: [protocol, kind], signal, person }) {
  const word = WORDS[kind].toLowerCase();
  const place = h("div", { "aria-busy": "true" });
  const above = h("a", { href: page([protocol, kind]) }, `${WORDS[kind]}s`);
  const title = protocol === "http" ? `New ${word}` : `New ${protocol.toUpperCase()} ${word}`;
  put(main, heading(title, { above }), place);
  try {
    const hashes = await readFileHashes(person, signal);
    const [options, around, taken] = await Promise.all([
      schema(signal),
      references(protocol, signal),
      list([protocol, kind], { per_page: 1000 }, signal),
    ]);
    const names = new Set(taken.items.map(({ name }) => name));
    put(place, sheet({ protocol, kind, signal, person, options, names, word, hashes, ...around }));
    place.querySelector("input")?.focus();
  } catch (problem) {
    if (!signal.aborted) put(place, failure(problem));
  }
  place.removeAttribute("aria-busy");
}

function sheet({ protocol, kind, signal, person, options, names, word, hashes, lists, known }) {
  const prefix = `${protocol}.${kind}.<name>`;
  const name = input("name", { required: true, input: () => update() });
  const sections = kind === "routers" ? [] : kindsOf(prefix, options);
  const what = h(
    "select",
    { name: "kind", change: () => choose() },
    h("option", { value: "" }, "Select a type"),
    sections.map(([key, text]) =>
      h("option", { value: key }, [optionLabel([key]), text].filter(Boolean).join(": ")),
    ),
  );
  const body = h("div", {});
  const outcome = panel({
    signal,
    person,
    idle: `Enter a name for the ${word}.`,
    base: (changes) => baseOf(changes, hashes, person),
    done: () => {
      location.hash = page([protocol, kind, `${name.value.trim()}@file`]);
    },
  });
  let fields = null;

  function ownField() {
    if (kind !== "routers") return itself;
    return protocol === "udp" ? null : https({}, person, () => update());
  }

  function choose() {
    const chosen = what.value;
    const isRouter = kind === "routers";
    fields = null;
    if (isRouter || chosen) {
      fields = form({
        value: chosen ? { [chosen]: {} } : {},
        prefix,
        options,
        lists,
        always: isRouter ? ROUTER[protocol] : first(prefix, chosen, options),
        own: ownField(),
        changed: () => update(),
      });
    }
    put(body, fields?.node);
    update();
  }

  function update() {
    const key = name.value.trim();
    if (!key) return outcome.update(`Enter a name for the ${word}.`);
    if (names.has(`${key}@file`)) return outcome.update(`A ${word} with this name already exists.`);
    const changes = fields
      ?.changes()
      .map((one) => ({ ...one, path: [protocol, kind, key, ...one.path] }));
    if (!changes) return outcome.update("Select a type.");
    if (
      kind === "routers" &&
      protocol === "tcp" &&
      !changes.some(({ path }) => path[3] === "entryPoints")
    )
      return outcome.update(
        "Enter an entry point. A TCP router on all of them can take your sites' ports.",
      );
    if (
      !changes.length &&
      what.value &&
      !options.get(`${prefix}.${what.value}`.toLowerCase())?.mayBeEmpty
    )
      return outcome.update("Fill in the options.");
    // Some do their work without any option.
    if (!changes.length && what.value)
      changes.push({ path: [protocol, kind, key, what.value], value: {} });
    // Without a file, they would go into an object that has got this name meanwhile.
    outcome.update(changes.map((one) => ({ ...one, file: person.file })));
  }

  const submit = (event) => {
    event.preventDefault();
    outcome.apply();
  };
  choose();
  return h(
    "form",
    { class: "site", submit },
    h(
      "div",
      { class: "column" },
      h(
        "div",
        { class: "sheet" },
        field("Name", name),
        sections.length ? field("Type", what) : null,
      ),
      body,
    ),
    outcome.node,
    known,
  );
}

/** The section is there by its choice, and needs no field. */
const itself = {
  node: "",
  has: (path) => path.length === 1,
  changes: () => ({ set: [], gone: [] }),
};

const ROUTER = {
  http: [["rule"], ["service"], ["middlewares"], ["entryPoints"]],
  tcp: [["rule"], ["service"], ["middlewares"], ["entryPoints"]],
  udp: [["service"], ["entryPoints"]],
};

/** The sections of which an object has one, such as `rateLimit`. */
function kindsOf(prefix, options) {
  const start = `${prefix}.`.toLowerCase();
  const found = new Map();
  for (const [key, { path, text, type }] of options) {
    if (!key.startsWith(start)) continue;
    const [name, rest] = path.slice(start.length).split(/[.[](.*)/s);
    if (rest === undefined && type === "section") found.set(name, text.split(/[.;]/)[0]);
    else if (rest !== undefined && !found.has(name)) found.set(name, "");
  }
  return [...found].sort(([one], [other]) =>
    optionLabel([one]).localeCompare(optionLabel([other])),
  );
}

/** The first options of a section; a load balancer begins with its first server. */
function first(prefix, section, options) {
  if (section === "loadBalancer")
    return [["loadBalancer", "servers", 0, prefix.startsWith("http") ? "url" : "address"]];
  const item = (list, index, ...keys) => keys.map((key) => [section, list, index, key]);
  if (section === "weighted" || section === "highestRandomWeight")
    return [0, 1].flatMap((index) => item("services", index, "name", "weight"));
  if (section === "mirroring")
    return [[section, "service"], ...item("mirrors", 0, "name", "percent")];
  const start = `${prefix}.${section}.`.toLowerCase();
  return [...options]
    .filter(
      ([key, { type }]) =>
        key.startsWith(start) && !/[.[]/.test(key.slice(start.length)) && type !== "section",
    )
    .slice(0, FIELDS_MAX)
    .map(([, { path }]) => [section, path.slice(start.length)]);
}
