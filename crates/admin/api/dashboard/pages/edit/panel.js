// What a change would do, and the button that makes it.

import { connection } from "../../api.js";
import { h, put } from "../../dom.js";
import { untilEnd } from "../../format.js";
import { finding, mark, page, prose } from "../../parts.js";
import { session } from "../../session.js";
import { call } from "./calls.js";
import { liftedLimitsWarning, liftedMiddlewareLimits } from "./emptied-options.js";
import { countDown } from "./keep.js";
import { lines } from "./lines.js";
import { logInAgain } from "./login-again.js";
import { lostGuardsWarning } from "./lost-guards.js";
import { awaitSaved, findSaved, mayHideSuccess } from "./lost-response.js";
import { conflictNotice, fileConflict } from "./merge-conflicts.js";
import { openApiWarning } from "./open-api.js";
import { healthCheckWarning, redirectWarning } from "./outage-warnings.js";
import { beginSave } from "./pending-save.js";
import { guardInput } from "./unsaved-input.js";

const PAUSE_MS = 250;
const BUTTON_BAR_HEIGHT = 80;
/** How often a save starts over because a file has changed since its preview. */
const ATTEMPTS_MAX = 3;
const EDIT_CALLS = {
  preview: (body, signal) => call(["preview"], body, signal),
  apply: (body, hashes) => call(["apply"], body, undefined, hashes),
};

/**
 * Makes a panel. `done` is told the answer when the change is made; `idle` stands there while there is
 * nothing to do, and `toLine` makes a button for a place in a text that is edited here. `update` takes
 * the changes, or a text that says what is missing. `verify` may throw to prevent saving.
 * `findLifted` returns the emptied options that need a confirmation. `calls` preview and apply.
 * `place` may show findings at their fields, and returns the `remaining` ones and a field's `label`.
 * `base` returns the hashes of the files that the changes were made for. `replan` may pass new changes
 * to `update` if the files have changed since, and tells whether it has. With `gatesOnHealthChecks`,
 * new health checks run at once, and a failure needs a confirmation. Without it, they run on Save.
 * Unlike `done`, `onSaved` is also called if the user has left the page.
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
  base = (_changes) => ({}),
  replan = async () => false,
  gatesOnHealthChecks = false,
  guardsInput = true,
  onSaved = () => {},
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
  let mayFailChecks = false;
  let isSaving = false;
  let hasChanges = false;
  /** The user's choice between conflicting values. */
  let resolve;
  /** A save that may have succeeded. */
  let unanswered = null;
  const markSaved = guardInput(node, () => guardsInput && hasChanges && !isSaving);

  const needsConfirmation = (answer) =>
    !mayLift || !mayFailChecks || (Boolean(answer.opensApi) && !confirmOpenApi);

  const request = () => ({ changes: wanted, base: base(wanted), resolve });

  const preview = (runHealthChecks) =>
    calls.preview({ ...request(), runHealthChecks }, isSaving ? undefined : signal);

  const way = (file, line, column) => (toLine ? toLine(line, column) : linkTo(file, line, column));

  const publish = (detail) => node.dispatchEvent(new CustomEvent("findings", { detail }));

  /** Asks what the changes would do; `null` if they cannot be made. */
  async function look() {
    const mine = ++turn;
    try {
      const answer = await preview(gatesOnHealthChecks);
      if (mine === turn) tell(answer);
      return mine === turn ? answer : null;
    } catch (problem) {
      if ((signal.aborted && !isSaving) || mine !== turn) return null;
      // The changes may fail only because they were planned for files that have changed.
      const mayBeOutdated = !resolve && [409, 422].includes(problem.status);
      try {
        if (mayBeOutdated && (await replan())) return isSaving && wanted ? look() : null;
        if (mine === turn) refuse(problem);
      } catch (error) {
        if (mine === turn) refuse(error);
      }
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
    const failing = answer.failingHealthChecks ?? [];
    mayFailChecks = !gatesOnHealthChecks || !failing.length;
    const acceptFailures = (isConfirmed) => {
      mayFailChecks = isConfirmed;
      save.disabled = needsConfirmation(answer);
    };
    const isSame = !answer.files.length;
    hasChanges = !isSame;
    const headline =
      answer.headline && h("b", { class: "headline" }, sentence(`Preview: ${answer.headline}`));
    put(summary, isSame ? idle : [headline, sentence(answer.summary)]);
    put(
      troubles,
      answer.certificates?.map(({ names, issuer, notAfter }) =>
        h("p", {}, h("b", {}, names.join(", ")), `: issued by ${issuer}, ${untilEnd(notAfter)}.`),
      ),
      lostGuards && lostGuardsWarning(lostGuards),
      failing.length > 0 && healthCheckWarning(failing, gatesOnHealthChecks ? acceptFailures : null),
      answer.brokenRedirects && redirectWarning(answer.brokenRedirects),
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
    if (answer.conflicts) return showConflicts(answer);
    // The same changes may succeed once the API responds again, or once the form has loaded again.
    save.disabled = !(!status || status >= 500);
    const logIn = h("button", { type: "button", class: "button", click: logInAgain }, "Log in");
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
            answer.reason === "login" ? logIn : null,
          ),
    );
  }

  function showConflicts({ conflicts, hashes }) {
    const choose = (keep) => {
      expect();
      resolve = { keep, hashes };
      look();
    };
    save.disabled = true;
    publish([]);
    put(summary, hashes ? "Not saved. Your input is still here." : "Cannot undo this change.");
    put(troubles, conflictNotice(conflicts.map(fileConflict), hashes ? choose : null));
    put(what);
  }

  /** Discards the preview. Save can be pressed before the next one arrives. */
  function expect() {
    clearTimeout(pause);
    turn += 1;
    seen = null;
    hasChanges = true;
    if (!mayChange) return;
    save.disabled = isSaving;
    put(summary, h("span", { class: "busy" }, isSaving ? "Saving…" : "Checking your changes…"));
  }

  function showSaving() {
    save.disabled = true;
    put(summary, h("span", { class: "busy" }, "Saving…"));
  }

  /** Returns the preview of the changes, unless the user has to read or confirm something first. */
  async function review() {
    let wasShown = Boolean(seen);
    let shown = wanted && (seen ?? (await look()));
    if (!shown?.files.length || needsConfirmation(shown)) return;
    if (shown.untriedHealthChecks) {
      showSaving();
      const tried = await preview(true);
      if (tried.failingHealthChecks?.length) {
        tell((shown = tried));
        wasShown = false;
      }
    }
    const warning = troubles.querySelector(".lost-guards, .outage:not(:has(input))");
    // On a phone, Save is always in view, and the warning is below the form.
    if (!warning || (wasShown && isInView(warning))) return shown;
    warning.scrollIntoView({ block: "center" });
    save.disabled = needsConfirmation(shown);
    put(summary, "Not saved yet. Review the warning, and confirm with the button.");
  }

  /** Returns the API's response, or the save's entry in the history if that response is lost. */
  async function send(shown) {
    const sent = { preview: shown, author: person.name, sentAt: Date.now() };
    const hashes = shown.files.map(({ hash }) => hash);
    try {
      return await calls.apply({ ...request(), confirmOpenApi }, hashes);
    } catch (problem) {
      if (!mayHideSuccess(problem)) throw problem;
      const isRefused = Boolean(problem.answer?.reason);
      if (!isRefused) unanswered = sent;
      return (await (isRefused ? findSaved(sent) : awaitSaved(sent))) ?? Promise.reject(problem);
    }
  }

  /** Returns the result of the save, or nothing if the panel shows why it has not saved. */
  async function commit(attempt = 1) {
    try {
      const earlier = unanswered && (await findSaved(unanswered));
      if (earlier) return earlier;
      if (wanted && !resolve) await replan();
      const shown = await review();
      if (!shown) return;
      showSaving();
      await verify();
      return await send(shown);
    } catch (problem) {
      if (problem.answer?.reason === "changed" && attempt < ATTEMPTS_MAX) {
        seen = null;
        return commit(attempt + 1);
      }
      refuse(problem.answer?.reason === "changed" ? { message: problem.message } : problem);
      if (unanswered && connection.lostSince)
        put(summary, "Ferrovia has not responded, so your changes may or may not be saved.");
    }
  }

  function recordSave(answer) {
    wanted = unanswered = null;
    markSaved();
    onSaved();
    if (answer.keepBefore) countDown(answer);
  }

  async function finish(answer) {
    await done(answer);
    // What had the focus may be gone.
    if (document.activeElement === document.body)
      document.querySelector("#main").focus({ preventScroll: true });
  }

  async function checkUnanswered() {
    const sent = unanswered;
    if (!sent || isSaving || connection.lostSince) return;
    const entry = await findSaved(sent).catch(() => null);
    if (entry === null || sent !== unanswered || isSaving) return;
    if (!entry) return void put(summary, "Your changes were not saved. Save them again.");
    recordSave(entry);
    await finish(entry);
  }

  connection.addEventListener("change", checkUnanswered, { signal });
  session.addEventListener("resume", () => wanted && node.isConnected && look(), { signal });

  return {
    node,
    save,
    expect,
    update(next) {
      expect();
      const isMissing = typeof next === "string";
      hasChanges = isMissing || next.length > 0;
      resolve = undefined;
      unanswered = null;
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
      if (answer) recordSave(answer);
      if (signal.aborted) return;
      focused.focus({ preventScroll: true });
      if (answer) await finish(answer);
    },
  };
}

/** Puts a question beside a panel, whose button answers it. */
export function confirmationForm(outcome, ...question) {
  const submit = (event) => {
    event.preventDefault();
    outcome.apply();
  };
  const sheet = h("div", { class: "sheet confirmation" }, question);
  return h("form", { class: "site", submit }, sheet, outcome.node);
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
