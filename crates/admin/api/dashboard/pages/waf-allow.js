// @ts-check
// The dialog that allows WAF findings: through the editor, or as text to paste.

import { get } from "../api.js";
import { h, put } from "../dom.js";
import { several } from "../format.js";
import { mark } from "../parts.js";

/**
 * @typedef {import("./waf.js").Finding} Finding
 * @typedef {import("./waf.js").Middleware} Middleware
 * @typedef {import("./waf.js").Remedy} Remedy
 * @typedef {{ node: HTMLElement | HTMLElement[], update: (remedies: Remedy[]) => void }} Destination
 */

/** The providers that read labels or tags. */
const LABELS = /^(docker|docker-.+|swarm|ecs|nomad|consulcatalog)$/;
const FREE_TEXT = "These arguments hold any text, such as code. Exempt them from all CRS rules";

/**
 * Opens the dialog. `related` are the other findings of the same request, and `done` is called after
 * a change is saved.
 * @param {{
 *   middleware: Middleware, chosen: Finding[], related: Finding[], signal: AbortSignal,
 *   done: () => Promise<void>,
 * }} context
 */
export async function offer({ middleware, chosen, related, signal: pageSignal, done }) {
  const closed = new AbortController();
  const signal = AbortSignal.any([pageSignal, closed.signal]);
  const place = h("div", { class: "steps", "aria-busy": "true" });
  const warnings = h("div");
  const paths = pathFields(remediesOf(chosen));
  const git = gitFields([...chosen, ...related]);
  const whole = h("input", { type: "checkbox", checked: true });
  const text = h("input", { type: "checkbox", name: "text" });
  const hasField = remediesOf([...chosen, ...related]).some(isField);
  const more = `Also allow the ${several(related.length, "other finding")} of the same request`;
  const fields = h("div", { class: "steps" }, [
    related.length ? h("label", {}, whole, " ", more) : null,
    hasField ? h("label", {}, text, " ", FREE_TEXT) : null,
    git.node,
    paths.node,
  ]);
  const dialog = h(
    "dialog",
    { class: "allow", "aria-labelledby": "allow-title", close: () => closed.abort() },
    h(
      "div",
      { class: "section-head" },
      h("h2", { id: "allow-title" }, "Allow requests"),
      h("button", { type: "button", class: "close", click: () => dialog.close() }, "Close"),
    ),
    h("p", {}, "Allow only requests that you know are legitimate: attacks are listed here too."),
    fields,
    warnings,
    place,
  );
  signal.addEventListener("abort", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();

  const saved = () => {
    dialog.close();
    return done();
  };
  const target = await destination(middleware, signal, saved);
  if (signal.aborted) return;
  const update = () => {
    const findings = whole.checked ? [...chosen, ...related] : chosen;
    const own = remediesOf(findings.filter((one) => !git.covers(one)));
    if (paths.node) paths.node.hidden = !own.length;
    const widened = own
      .map((one) => (text.checked && isField(one) ? forAllRules(one) : one))
      .map((one) => withPattern(one, paths.pattern()));
    const wanted = unique([...widened, ...git.remedies(findings)]);
    put(warnings, wanted.some(({ entry }) => entry.action === "pass") ? passWarning() : null);
    target.update(wanted);
  };
  fields.addEventListener("input", update);
  put(place, target.node).removeAttribute("aria-busy");
  update();
}

/** @param {Finding[]} findings */
const remediesOf = (findings) => findings.flatMap(({ remedy }) => remedy ?? []);

/**
 * Returns whether a remedy exempts an argument from a rule of the Core Rule Set.
 * @param {Remedy} remedy
 */
const isField = ({ entry }) => /^9\d{5}$/.test(`${entry.id}`) && `${entry.in}`.startsWith("ARGS:");

/**
 * @param {Remedy} remedy
 * @returns {Remedy}
 */
function forAllRules({ option, entry }) {
  const conditions = Object.entries(entry).filter(([key]) => key !== "id");
  return { option, entry: { tag: "OWASP_CRS", ...Object.fromEntries(conditions) } };
}

const passWarning = () =>
  mark("warning", "On this path, the WAF will inspect only the first 128 KiB of each body.");

/**
 * Creates the fields with which the operator allows all requests of Git, in place of those seen.
 * @param {Finding[]} findings
 */
function gitFields(findings) {
  const repositories = [...new Set(findings.flatMap(({ git }) => git?.repository ?? []))];
  const [first] = repositories;
  const box = h("input", { type: "checkbox", name: "git" });
  const input = h("input", { type: "text", name: "repository", value: first, spellcheck: "false" });
  const hint = h("small", {}, "Replace a name with * to cover other repositories.");
  const field = h("label", { class: "field" }, h("span", {}, "Repository"), input, hint);
  const text = `Git stops at its first error. Allow clone, push and LFS for ${repositories.join(", ")}`;
  const isEditable = () => box.checked && repositories.length === 1;
  field.hidden = true;
  box.addEventListener("input", () => (field.hidden = !isEditable()));

  /** @param {Remedy} remedy */
  const moved = (remedy) => {
    const wanted = input.value.trim();
    if (!isEditable() || !wanted || wanted === first) return remedy;
    return withPattern(remedy, wanted + pathOf(remedy).slice(first.length));
  };
  return {
    node: first ? [h("label", {}, box, " ", text), field] : null,
    /** @param {Finding} finding */
    covers: ({ git }) => box.checked && Boolean(git),
    /** @param {Finding[]} chosen */
    remedies: (chosen) =>
      box.checked ? chosen.flatMap(({ git }) => git?.remedies ?? []).map(moved) : [],
  };
}

/**
 * Creates the fields with which the operator widens the path. Nothing else ever does.
 * @param {Remedy[]} remedies
 * @returns {{ node: HTMLElement | null, pattern: () => string }} The pattern is empty if unchanged.
 */
function pathFields(remedies) {
  const paths = [...new Set(remedies.map(pathOf).filter(Boolean))];
  const own = paths.length === 1 ? paths[0] : "";
  const type = fileType(remedies);
  const placeholder = "The path of each finding";
  const input = h("input", { type: "text", value: own, placeholder, spellcheck: "false" });
  const select = h(
    "select",
    { input: () => (input.value = select.value) },
    h("option", { value: own }, "As narrow as possible"),
    directories(paths).map((one) => [
      type ? h("option", { value: `${one}/**/*${type}` }, `Any ${type} file under ${one}`) : null,
      h("option", { value: `${one}/**` }, `Everything under ${one}`),
    ]),
  );
  const hint = "Replace a name with * to cover others. End with /** to cover subpaths.";
  const node = h(
    "div",
    { class: "columns" },
    h("label", { class: "field" }, h("span", {}, "Scope"), select),
    h("label", { class: "field" }, h("span", {}, "Path"), input, h("small", {}, hint)),
  );
  const pattern = () => (input.value.trim() === own ? "" : input.value.trim());
  return { node: paths.length ? node : null, pattern };
}

/**
 * Returns the directories that contain all the paths, longest first and without the root.
 * @param {string[]} paths
 */
function directories(paths) {
  const segments = (paths[0] ?? "").split("/");
  return segments
    .map((_, at) => segments.slice(0, at + 1).join("/"))
    .filter((one) => /[^/*]/.test(one) && !one.endsWith("/"))
    .filter((one) => paths.every((path) => `${path}/`.startsWith(`${one}/`)))
    .filter((one) => paths.some((path) => path !== one))
    .reverse();
}

/**
 * Returns the extension, if all the rules object to file names with the same one.
 * @param {Remedy[]} remedies
 */
function fileType(remedies) {
  const [type, ...others] = remedies.map((one) =>
    one.entry.in === "REQUEST_BASENAME" ? /\.\w+$/.exec(pathOf(one))?.[0] : undefined,
  );
  return others.every((one) => one === type) ? type : undefined;
}

/** @param {Remedy} remedy */
const pathOf = ({ entry }) => String(entry.path ?? entry.pathPattern ?? "");

/**
 * Replaces the path of a remedy.
 * @param {Remedy} remedy
 * @param {string} pattern In the syntax of `pathPattern`.
 * @returns {Remedy}
 */
function withPattern(remedy, pattern) {
  if (!pattern || !pathOf(remedy)) return remedy;
  const entry = { ...remedy.entry };
  const prefix = pattern.replace(/\/\*\*$/, "");
  const isPattern = remedy.option === "allow" && (prefix === pattern || /[*{]/.test(prefix));
  delete entry[isPattern ? "path" : "pathPattern"];
  if (isPattern) entry.pathPattern = pattern;
  else entry.path = prefix;
  return { option: remedy.option, entry };
}

/**
 * Removes duplicates. A path has only one body limit.
 * @param {Remedy[]} remedies
 */
function unique(remedies) {
  /** @param {Remedy} remedy */
  const key = ({ option, entry }) => (option === "allow" ? JSON.stringify(entry) : entry.path);
  return [...new Map(remedies.map((one) => [key(one), one])).values()];
}

/**
 * Returns the editor's panel if it can change the middleware, or else the text to paste.
 * @param {Middleware} middleware
 * @param {AbortSignal} signal
 * @param {() => Promise<void>} done
 * @returns {Promise<Destination>}
 */
async function destination(middleware, signal, done) {
  try {
    const { editor } = await get(["version"], {}, signal);
    if (!editor || middleware.provider !== "file") return snippet(middleware, null);
    const { allowPanel } = await import("./edit/waf-allow.js");
    const found = await allowPanel(middleware.name, signal, done);
    return "update" in found ? found : snippet(middleware, found.hint);
  } catch (problem) {
    const message = problem instanceof Error ? problem.message : String(problem);
    return snippet(middleware, `The editor is not available: ${message}`);
  }
}

/**
 * @param {Middleware} middleware
 * @param {unknown} hint Why the editor cannot save the change.
 * @returns {Destination}
 */
function snippet(middleware, hint) {
  const isLabels = LABELS.test(middleware.provider);
  const text = h("pre", { class: "options copied", tabindex: "0", "aria-label": "Text to paste" });
  const where = isLabels ? "these labels to the container of" : "this to the waf options of";
  return {
    node: [
      hint ? h("p", { class: "muted" }, hint) : null,
      h("p", {}, `Add ${where} `, h("code", {}, middleware.name), ":"),
      text,
    ],
    update(remedies) {
      const lines = ["allow", "bodyLimits"].flatMap((option) => {
        const entries = remedies.filter((one) => one.option === option).map((one) => one.entry);
        if (!entries.length) return [];
        if (isLabels) return labels(middleware, option, entries);
        return [`${option}:`, ...entries.map((entry) => `  - ${flowYaml(entry)}`)];
      });
      put(text, lines.join("\n"));
    },
  };
}

/** @param {Remedy["entry"]} entry */
function flowYaml(entry) {
  const fields = Object.entries(entry).map(([key, value]) => `${key}: ${JSON.stringify(value)}`);
  return `{${fields.join(", ")}}`;
}

/**
 * Formats entries for a Compose file, which reads a dollar sign as a variable.
 * @param {Middleware} middleware
 * @param {string} option
 * @param {Remedy["entry"][]} entries
 */
function labels({ name, waf }, option, entries) {
  const base = `traefik.http.middlewares.${name.slice(0, name.lastIndexOf("@"))}.waf.${option}`;
  const existing = waf?.[option] ?? [];
  let next = existing.length;
  return entries.flatMap((entry) => {
    const same = option === "allow" ? -1 : existing.findIndex(({ path }) => path === entry.path);
    const index = same < 0 ? next++ : same;
    return Object.entries(entry).map(
      ([key, value]) =>
        `${base}[${index}].${key}: ${JSON.stringify(String(value)).replaceAll("$", "$$$$")}`,
    );
  });
}
