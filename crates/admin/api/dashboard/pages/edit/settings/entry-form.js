// @ts-check
// The form for one entry, built from the fields that the API describes. It never has a stored secret.

import { h, put } from "../../../dom.js";
import { field, input, select } from "../fields.js";
import { sentence } from "../panel.js";
import { guardInput } from "../unsaved-input.js";

/**
 * @typedef {Record<"key" | "label" | "hint" | "example", string>
 *   & Record<"isSecret" | "isDestination" | "isRequired" | "isMultiline" | "isAdvanced", boolean>
 *   & {choices: string[][]}} Field
 * @typedef {{id: string, label: string, fields: Field[]}} Kind
 * @typedef {{name: string, kind: string, values: Record<string, string>, secrets: string[],
 *   status: any, hasConflict: boolean}} Entry
 */

/**
 * @param {object} context
 * @param {Kind[]} context.kinds
 * @param {Entry[]} context.entries
 * @param {Entry | null} context.entry The entry to edit, or `null` for a new one.
 * @param {import("./entry-list.js").ListOptions} context.options
 * @param {(change: {name: string}) => Promise<void>} context.save
 * @param {() => void} context.close
 */
export function entryForm({ kinds, entries, entry, options, save, close }) {
  const choices = [["", "Select…"], ...kinds.map(({ id, label }) => [id, label])];
  const kind = select("kind", choices, entry?.kind ?? "");
  kind.required = true;
  const name = input("name", { value: entry?.name, readonly: Boolean(entry), maxlength: 63 });
  const body = h("div", { class: "options-form" });
  const notice = h("p", { class: "notice", hidden: true }, SECRETS_CLEARED);
  const error = h("p", { class: "bad", role: "alert" });
  const button = h("button", { class: "button main" }, "Save");
  /** @type {ReturnType<typeof createControl>[]} */
  let controls = [];
  const update = () => {
    const hasMoved = controls.some((it) => it.changesDestination());
    const lost = controls.filter((it) => it.showSecretState(hasMoved));
    notice.hidden = !lost.length;
  };
  const showFields = () => {
    const stored = entry?.kind === kind.value ? entry : null;
    controls = (kinds.find(({ id }) => id === kind.value)?.fields ?? [])
      .filter(({ key }) => options.choices?.[key]?.length !== 0)
      .map((it) => ({ ...it, choices: options.choices?.[it.key]?.map((one) => [one, one]) ?? it.choices }))
      .map((it) => createControl(it, stored));
    const [basic, advanced] = [false, true].map((wanted) =>
      controls.filter((it) => it.isAdvanced === wanted).map((it) => it.node),
    );
    const more = [h("summary", {}, "Advanced"), h("div", { class: "more-fields" }, advanced)];
    put(body, basic, advanced.length ? h("details", {}, more) : null);
    name.placeholder = unusedName(kind.value, entries);
    update();
  };
  const submit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    button.disabled = true;
    put(error);
    const change = {
      name: name.value.trim().toLowerCase().replace(/\s+/g, "-") || name.placeholder,
      kind: kind.value,
      values: Object.fromEntries(controls.map((it) => it.read())),
      create: !entry,
    };
    await save(change).catch(({ message }) => {
      // DNS providers name their variables.
      const label = (/** @type {string} */ key) => controls.find((it) => it.key === key)?.label ?? key;
      put(error, sentence(message.replace(/\w+_\w+/g, label)));
    });
    button.disabled = false;
  };
  kind.addEventListener("change", showFields);
  showFields();
  const cancel = h("button", { type: "button", class: "button", click: close }, "Cancel");
  const form = h(
    "form",
    { class: "sheet", submit, input: update },
    h("h2", {}, entry ? `Edit ${entry.name}` : `New ${options.noun}`),
    h("div", { class: "pair" }, field(options.kindLabel ?? "Type", kind), field("Name", name, options.nameHint)),
    body,
    notice,
    error,
    h("div", { class: "buttons" }, button, cancel),
  );
  guardInput(form, () => !button.disabled);
  return form;
}

/**
 * @param {Field} spec
 * @param {Entry | null} stored
 */
function createControl(spec, stored) {
  const { key, label, example, choices, isSecret, isRequired, isAdvanced } = spec;
  const initial = stored?.values[key] ?? choices[0]?.[0] ?? "";
  const control = createInput(spec, initial);
  const hasSecret = Boolean(stored?.secrets.includes(key));
  const clear = h("input", { type: "checkbox" });
  const title = isRequired || isAdvanced ? label : `${label} (optional)`;
  const canClear = hasSecret && !isRequired;
  return {
    key,
    label,
    isAdvanced,
    node: h(
      "div",
      {},
      field(title, control, spec.hint),
      canClear && h("label", { class: "check" }, clear, "Remove the saved value"),
    ),
    changesDestination: () => spec.isDestination && (control.value.trim() !== initial || clear.checked),
    /** Returns whether the user is about to lose a saved secret. */
    showSecretState(/** @type {boolean} */ hasMoved) {
      const isKept = hasSecret && !hasMoved && !clear.checked;
      control.placeholder = isKept ? "Saved. Leave empty to keep it." : example;
      control.required = isRequired && !isKept;
      return hasSecret && hasMoved && !control.value && !clear.checked;
    },
    read: () => [key, isSecret && !control.value && !clear.checked ? undefined : control.value],
  };
}

/**
 * @param {Field} spec
 * @param {string} value
 */
function createInput({ key, choices, isMultiline, isSecret }, value) {
  if (choices.length) return select(key, choices, value);
  if (isMultiline)
    return h("textarea", { name: key, rows: 5, spellcheck: "false", autocomplete: "off" }, value);
  // `new-password` keeps the browser from filling in the user's own password.
  return input(key, isSecret ? { type: "password", autocomplete: "new-password" } : { value });
}

/**
 * @param {string} base
 * @param {Entry[]} entries
 */
function unusedName(base, entries) {
  const used = new Set(entries.map(({ name }) => name));
  let name = base;
  for (let number = 2; used.has(name); number += 1) name = `${base}-${number}`;
  return name;
}

const SECRETS_CLEARED = "A saved secret is never sent to a changed destination. Enter it again.";
