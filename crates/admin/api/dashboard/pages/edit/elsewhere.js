// Objects that no form can change: where they are written, and what to write there.

import { h, put } from "../../dom.js";
import { mark, nothing, page } from "../../parts.js";
import { liftedLimits, liftedLimitsWarning } from "./emptied-options.js";
import { copier } from "./fields.js";
import { WHY } from "./files.js";
import { form, member } from "./form.js";
import { compose, labels } from "./labels.js";
import { yaml } from "./yaml.js";

/** Providers that read labels. */
const LABELS = /^(docker|docker-.+|swarm|ecs|nomad|consulcatalog|rancher)$/;

/** Shows an object with the text that changes it at its place. */
export function elsewhere(known) {
  const { place, reason, shown, line, protocol, kind, id, options, lists } = known;
  if (reason)
    return [
      nothing(`${WHY[reason] ?? reason}: ${place}`, "This object cannot be edited in a form."),
      h("p", {}, h("a", { href: page(["editor", "files", shown], { line }) }, `View ${shown}`)),
    ];
  const at = id.lastIndexOf("@");
  const [name, provider] = [id.slice(0, at), id.slice(at + 1)];
  const prefix = `${protocol}.${kind}.<name>`;
  const value = meant(known.value, prefix.toLowerCase(), options);
  const isLabels = LABELS.test(provider);
  // These are the containers themselves.
  if (isLabels) delete member(value, "loadBalancer")?.servers;
  const fields = form({ value, options, lists, prefix, always: [], changed: () => update() });
  const text = h("pre", { class: "options", tabindex: "0", "aria-label": "Configuration snippet" });
  const warning = h("div");
  const update = () => {
    const changes = fields.changes();
    const located = changes.map((one) => ({ ...one, path: [protocol, kind, name, ...one.path] }));
    const lifted = liftedLimits(located, true);
    const confirm = (isConfirmed) => (isConfirmed ? showSnippet(changes) : put(text));
    put(warning, lifted.length ? liftedLimitsWarning(lifted, confirm) : null);
    confirm(!lifted.length);
  };
  const showSnippet = (changes) => {
    const base = ["traefik", protocol, kind, name];
    put(
      text,
      isLabels
        ? labelSnippet(changes, base, value)
        : manifest(
            place,
            provider,
            [protocol, kind, name],
            changes.reduce(make, structuredClone(value)),
          ),
    );
  };
  update();
  return h(
    "div",
    { class: "site" },
    fields.node,
    h(
      "div",
      { class: "panel" },
      h("p", {}, mark("idle", "Managed externally", true), ` Defined in ${place}. Edit it there:`),
      warning,
      text,
      h(
        "div",
        { class: "buttons" },
        copier("Copy", () => text.textContent),
      ),
    ),
    known.known,
  );
}

/** What somebody has written, as far as it can be told: no defaults, and nothing that Ferrovia adds. */
function meant(value, path, options) {
  if (Array.isArray(value)) return value.map((one) => meant(one, `${path}[n]`, options));
  if (value === null || typeof value !== "object") return value;
  const keys = [...options.keys()];
  const isKnown = (key) =>
    keys.some((one) => one === key || (/^[.[]/.test(one.slice(key.length)) && one.startsWith(key)));
  const entries = Object.entries(value).filter(([key, one]) => {
    const name = `${path}.${key.toLowerCase()}`;
    const option = options.get(name);
    // A map has keys of people's choice.
    if (!isKnown(name)) return /^map/.test(options.get(path)?.type);
    return option?.default !== String(one) && !(key === "priority" && one === value.rule?.length);
  });
  return Object.fromEntries(
    entries.map(([key, one]) => [key, meant(one, `${path}.${key.toLowerCase()}`, options)]),
  );
}

function labelSnippet(changes, base, value) {
  try {
    return compose(changes.length ? labelsOf(changes, base) : labels(base, value));
  } catch ({ message }) {
    return `# ${message.replace(/\s/g, " ")}\n`;
  }
}

/** The labels that are different; those that have to go have no value. */
const labelsOf = (changes, base) =>
  changes.flatMap(({ path, value, remove }) =>
    remove ? [[[...base, ...path].join("."), null]] : labels([...base, ...path], value),
  );

/** Makes a change in a copy. */
function make(value, { path, value: next, remove }) {
  const parent = path.slice(0, -1).reduce((node, key, index) => {
    node[key] ??= typeof path[index + 1] === "number" ? [] : {};
    return node[key];
  }, value);
  const last = path.at(-1);
  if (!remove) parent[last] = next;
  else if (Array.isArray(parent)) parent.splice(last, 1);
  else delete parent[last];
  return value;
}

/** An object as the text that its provider reads, or the command that opens this. */
function manifest(place, provider, [protocol, kind, name], value) {
  const [, what, namespace, object] = /^(\w+) ([^/\s]+)\/([^,\s]+)/.exec(place) ?? [];
  if (provider.startsWith("kubernetes") && what) {
    if (what !== "Middleware")
      return `kubectl edit ${what.toLowerCase()} ${object} -n ${namespace}`;
    const metadata = { name: object, namespace };
    return yaml({ apiVersion: "traefik.io/v1alpha1", kind: what, metadata, spec: value });
  }
  return yaml({ [protocol]: { [kind]: { [name]: value } } });
}
