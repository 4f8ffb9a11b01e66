// What a change would do, and the button that makes it.

import { h, put } from "../../dom.js";
import { untilEnd } from "../../format.js";
import { finding, mark, page, prose } from "../../parts.js";
import { call } from "./calls.js";
import { liftedLimitsWarning, liftedMiddlewareLimits } from "./emptied-options.js";
import { countDown } from "./keep.js";
import { lines } from "./lines.js";
import { lostGuardsWarning } from "./lost-guards.js";
import { openApiWarning } from "./open-api.js";
import { beginSave } from "./pending-save.js";

const PAUSE_MS = 250;
const BUTTON_BAR_HEIGHT = 80;
export const EDIT_CALLS = {
  preview: (body, signal) => call(["preview"], body, signal),
  apply: (body, hashes) => call(["apply"], body, undefined, hashes),
};

/**
 * Makes a panel. `done` is told the answer when the change is made; `idle` stands there while there is
 * nothing to do, and `toLine` makes a button for a place in a text that is edited here. `update` takes
 * the changes, or a text that says what is missing. `verify` may throw to prevent saving.
 * `findLifted` returns the emptied options that need a confirmation. `calls` preview and apply.
 * `place` may show findings at their fields, and returns the `remaining` ones and a field's `label`.
 */
export function panel({
  signal,
  person,
  done,
  idle = "No unsaved changes.",
  label = "Save",
  more,
  toLine,
  verify = async () => {},
  findLifted = liftedMiddlewareLimits,
  calls = EDIT_CALLS,
  place = (remaining) => ({ remaining }),
}) {
  const mayChange = person.role !== "viewer";
  if (!mayChange) idle = "You have read-only access.";
  const what = h("div", { class: "outcome" });
  const troubles = h("div", { class: "outcome" });
  const summary = h("p", { class: "summary", role: "status" }, idle);
  const save = h(
    "button",
    { type: "submit", class: "button main", disabled: true, hidden: !mayChange },
    label,
  );
  const node = h(
    "div",
    { class: "panel" },
    // First, so that a preview does not move Save from under the pointer.
    h("div", { class: "buttons" }, save, mayChange ? more : null),
    summary,
    troubles,
    what,
  );
  let wanted = null;
  let seen = null;
  let pause = null;
  let turn = 0;
  let confirmOpenApi = false;
  let mayLift = false;
  let isSaving = false;

  const needsConfirmation = (answer) => !mayLift || (Boolean(answer.opensApi) && !confirmOpenApi);

  const way = (file, line, column) => (toLine ? toLine(line, column) : linkTo(file, line, column));

  const publish = (detail) => node.dispatchEvent(new CustomEvent("findings", { detail }));

  /** Asks what the changes would do; `null` if they cannot be made. */
  async function look() {
    const mine = ++turn;
    const changes = wanted;
    try {
      const answer = await calls.preview({ changes }, isSaving ? undefined : signal);
      if (mine === turn) tell(answer);
      return mine === turn ? answer : null;
    } catch (problem) {
      if ((signal.aborted && !isSaving) || mine !== turn) return null;
      refuse(problem);
      return null;
    }
  }

  function tell(answer) {
    seen = answer;
    publish(answer.findings);
    confirmOpenApi = false;
    const { lostGuards } = answer.routes;
    const lifted = findLifted(wanted ?? [], Boolean(lostGuards));
    mayLift = !lifted.length;
    const isSame = !answer.files.length;
    const headline =
      answer.headline && h("b", { class: "headline" }, sentence(`Preview: ${answer.headline}`));
    put(summary, isSame ? idle : [headline, sentence(answer.summary)]);
    put(
      troubles,
      answer.certificates?.map(({ names, issuer, notAfter }) =>
        h("p", {}, h("b", {}, names.join(", ")), `: issued by ${issuer}, ${untilEnd(notAfter)}.`),
      ),
      lostGuards && lostGuardsWarning(lostGuards),
      answer.refusingUpstreams?.map((address) =>
        h("p", { class: "notice" }, `The new upstream ${address} refuses connections.`),
      ),
      lifted.length
        ? liftedLimitsWarning(lifted, (isConfirmed) => {
            mayLift = isConfirmed;
            save.disabled = needsConfirmation(answer);
          })
        : null,
      answer.opensApi &&
        openApiWarning(answer.opensApi, (isConfirmed) => {
          confirmOpenApi = isConfirmed;
          save.disabled = needsConfirmation(answer);
        }),
      answer.closesWay
        ? mark(
            "warning",
            "This change may lock you out of this page. Confirm it after saving, or it will be rolled back.",
          )
        : null,
      findings(place(answer.findings).remaining, toLine),
    );
    put(what, answer.lines ? lines(answer.lines) : null);
    save.disabled = isSame || !mayChange || needsConfirmation(answer);
  }

  function refuse({ message, status, answer = {} }) {
    seen = null;
    // The same changes may succeed once the API responds again.
    save.disabled = !(status === 0 || status >= 500);
    const { remaining, label } = place(answer.findings ?? []);
    put(summary, "Cannot save these changes.", label ? ` Correct “${label}”.` : null);
    const { file, line, column } = answer;
    publish(answer.findings ?? [{ severity: "error", message, place: { file, line } }]);
    put(what);
    put(
      troubles,
      answer.findings
        ? findings(remaining, toLine)
        : h(
            "div",
            { class: "refusal" },
            mark("error", "Error", true),
            h("p", {}, sentence(message), file && line ? [" ", way(file, line, column)] : null),
          ),
    );
  }

  /** Discards the preview. Save can be pressed before the next one arrives. */
  function expect() {
    clearTimeout(pause);
    turn += 1;
    seen = null;
    if (!mayChange) return;
    save.disabled = isSaving;
    put(summary, h("span", { class: "busy" }, isSaving ? "Saving…" : "Checking your changes…"));
  }

  function showSaving() {
    save.disabled = true;
    put(summary, h("span", { class: "busy" }, "Saving…"));
  }

  /** Returns the API's response, or nothing if the panel shows why it has not saved. */
  async function commit() {
    const changes = wanted;
    const wasShown = Boolean(seen);
    const shown = changes && (seen ?? (await look()));
    if (!shown?.files.length || needsConfirmation(shown)) return;
    const warning = troubles.querySelector(".lost-guards");
    // On a phone, Save is always in view, and the warning is below the form.
    if (warning && (!wasShown || !isInView(warning))) {
      warning.scrollIntoView({ block: "center" });
      save.disabled = false;
      return void put(summary, "Not saved yet. Review the warning, and confirm with the button.");
    }
    showSaving();
    try {
      await verify();
      const hashes = shown.files.map(({ hash }) => hash);
      return await calls.apply({ changes, confirmOpenApi }, hashes);
    } catch (problem) {
      if (problem.answer?.reason !== "changed") return refuse(problem);
      await look();
      const names = problem.answer.files.map(({ file }) => file).join(", ");
      put(summary, `${names} was changed elsewhere. Review the diff and save again.`);
    }
  }

  return {
    node,
    save,
    expect,
    update(next) {
      expect();
      const isMissing = typeof next === "string";
      wanted = isMissing || !next.length || !mayChange ? null : next;
      if (!wanted) {
        put(summary, isMissing ? sentence(next) : idle);
        put(troubles);
        put(what);
        save.disabled = true;
      } else if (!isSaving) pause = setTimeout(look, PAUSE_MS);
    },
    /** Saves the changes, once `planning` has passed them to `update`. */
    async apply(planning = Promise.resolve()) {
      if (isSaving || save.disabled) return;
      const focused = document.activeElement;
      // Input during the save would be discarded with the form.
      const fields = [...node.parentElement.children].filter((one) => one !== node);
      const lock = (isLocked) => fields.forEach((one) => (one.inert = isLocked));
      // Leaving a field may fire its `change` event.
      focused.blur();
      lock((isSaving = true));
      clearTimeout(pause);
      showSaving();
      const end = beginSave(signal);
      await planning;
      const answer = await commit();
      lock((isSaving = false));
      const reason =
        troubles.querySelector(".refusal p, .message > :last-child") ??
        troubles.firstChild ??
        summary;
      end(answer ? undefined : reason.textContent);
      if (answer?.keepBefore) countDown(answer);
      if (signal.aborted) return;
      focused.focus({ preventScroll: true });
      if (!answer) return;
      wanted = null;
      await done(answer);
      // What had the focus may be gone.
      if (document.activeElement === document.body)
        document.querySelector("#main").focus({ preventScroll: true });
    },
  };
}

/**
 * Throws if what a form was made from has changed. A form writes whole lists and list positions, and
 * `If-Match` covers only the time since the preview.
 */
export function checkUnchanged(subject, before, now) {
  if (JSON.stringify(before) !== JSON.stringify(now))
    throw new Error(`${subject} was changed elsewhere since you opened it. Reload the page.`);
}

/** Puts a question beside a panel, whose button answers it. */
export function confirmationForm(outcome, ...question) {
  const submit = (event) => {
    event.preventDefault();
    outcome.apply();
  };
  return h("form", { class: "site", submit }, h("div", { class: "sheet" }, question), outcome.node);
}

function isInView(node) {
  const { top, bottom } = node.getBoundingClientRect();
  return bottom > 0 && top < innerHeight - BUTTON_BAR_HEIGHT;
}

const linkTo = (file, line, column) =>
  h(
    "a",
    { href: page(["editor", "files", file], { line, column }) },
    `Edit ${file} as text at line ${line}`,
  );

/** Lines of findings are those of the new text, which only a text that is edited shows. */
function findings(all = [], toLine = null) {
  const entry = (one) => {
    const node = finding(one);
    const { line, column } = one.place ?? {};
    if (toLine && line) node.append(h("p", { class: "hint" }, toLine(line, column)));
    return node;
  };
  return all.length ? h("ul", { class: "findings" }, all.map(entry)) : null;
}

/** Sentences of the API begin small and have no full stop; what stands between ` is code. */
export function sentence(text) {
  const whole = /[.!?…]$/.test(text) ? text : `${text}.`;
  return prose(whole.replace(/^[a-z]/, (letter) => letter.toUpperCase())).filter(Boolean);
}
