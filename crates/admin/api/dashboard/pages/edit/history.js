// Who changed what, and the way back.

import { keep, timeUntil } from "../../api.js";
import { collection, h, put, write } from "../../dom.js";
import { moment } from "../../format.js";
import { failure, nothing, page } from "../../parts.js";
import { ask, call } from "./calls.js";
import { lines } from "./lines.js";
import { sentence } from "./panel.js";

const SHOWN_MAX = 200;

export function show({ main, signal, person }) {
  const entries = h("ul", { class: "history" });
  const place = h("div", { "aria-busy": "true" }, entries);
  main.append(place);
  const fill = collection(
    entries,
    ({ id, number }) => id ?? number,
    (entry) => row(entry, person, () => load()),
  );
  async function load() {
    try {
      const all = await ask(["history"], {}, signal);
      place.removeAttribute("aria-busy");
      if (!all.length) return void put(place, nothing("No edits yet."));
      const undone = undoneEntries(all);
      const marked = (one) => ({ ...one, isUndone: undone.has(one.id ?? one.number) });
      fill(all.slice(0, SHOWN_MAX).map(marked));
      if (entries.parentElement !== place) put(place, entries);
    } catch (problem) {
      if (problem.status) put(place, failure(problem));
      throw problem;
    }
  }
  keep(signal, 30, "configuration", load);
}

/** Returns the IDs of the changes that are reverted now. `entries` are newest first. */
function undoneEntries(entries) {
  const undone = new Set();
  for (const { id, number, undoesId, undoes, lost } of entries)
    if (!lost && !undone.has(id ?? number)) undone.add(undoesId ?? undoes);
  return undone;
}

function row(entry, person, changed) {
  const { number, time, who, from, summary, description, files, lines: text, undoes } = entry;
  const trouble = h("div", { class: "bad", role: "alert" });
  const confirm = async () => {
    hold.disabled = true;
    write(trouble, "");
    try {
      await call(["history", entry.id ?? number, "keep"], {});
      await changed();
    } catch (problem) {
      put(trouble, sentence(problem.message));
    }
    hold.disabled = false;
  };
  const href = page(["editor", "history", entry.id ?? number]);
  const back = h("a", { class: "button", href }, "Undo…");
  const hold = h("button", { type: "button", class: "button main", click: confirm }, "Confirm");
  const state = h("span", { class: "muted" });
  const loss = h("p", { class: "bad" }, "Lost a conflict, not in effect");
  const isOwn = who === person.name;
  const mayUndo = person.role !== "viewer" && (isOwn || !person.hosts);
  const mayConfirm = person.role === "owner" || (mayUndo && isOwn);
  const names = files.map(({ file }) => file).join(", ");
  const node = h(
    "li",
    {},
    h(
      "div",
      { class: "told" },
      h(
        "p",
        {},
        h("span", { class: "muted" }, `#${number} `),
        h("b", {}, who ?? (undoes ? "Ferrovia" : "External edit")),
        h("span", { class: "muted" }, entry.node ? ` on ${entry.node}` : ""),
        h("span", { class: "muted" }, from ? ` from ${from}` : "", ", "),
        h("time", { datetime: time, class: "muted" }, moment(new Date(time))),
      ),
      h("p", {}, sentence((undoes ? `Reverted change ${undoes}, and thus ` : "") + (entry.headline || summary))),
      loss,
      trouble,
      h(
        "details",
        {},
        h("summary", {}, `Details in ${names}`),
        [description, summary].filter(Boolean).map((one) => h("p", {}, sentence(one))),
        text ? lines(text) : null,
      ),
    ),
    h("div", { class: "buttons" }, state, mayConfirm && hold, mayUndo && back),
  );
  const update = ({ keepBefore, isUndone, lost }) => {
    const isOpen = !lost && keepBefore && timeUntil(keepBefore) > 0;
    hold.hidden = !isOpen;
    write(state, isUndone ? "Reverted" : isOpen ? "Awaiting confirmation" : "");
    loss.hidden = !lost;
    back.hidden = isUndone || Boolean(lost);
  };
  return { node, update };
}
