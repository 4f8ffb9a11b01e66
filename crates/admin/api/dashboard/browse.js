// A long list as a page: searched, filtered, sorted and cut into pages by the API, so that the
// browser never holds more than what is seen.

import { keep, list } from "./api.js";
import { collection, h, put, write } from "./dom.js";
import { count, several } from "./format.js";
import { failure, noneKnown, nothing, page } from "./parts.js";

const PER_PAGE = 50;
const PAUSE_MS = 150;

/**
 * Shows a list below a search field. `source`: its path in the API; `path`: its own address;
 * `statuses`: pairs of value and word to filter by; `columns`: `{ title, sort, kind, cell }`, or
 * `entry` for a list that is no table; `annotate` adds to the items that are seen.
 */
export function browse({
  main,
  signal,
  query,
  source,
  path,
  noun,
  hint,
  statuses = [],
  statusParameter = () => "status",
  columns,
  entry,
  keyOf,
  annotate,
  none,
}) {
  const wish = {
    search: query.get("search") ?? "",
    status: query.get("status") ?? "",
    sortBy: query.get("sortBy") ?? "",
    direction: query.get("direction") ?? "",
    node: query.get("node") ?? undefined,
    page: Number(query.get("page")) || 1,
  };
  const search = h("input", {
    type: "search",
    value: wish.search,
    placeholder: hint,
    "aria-label": hint,
    autocomplete: "off",
    spellcheck: "false",
  });
  const number = h("p", { class: "muted", role: "status" });
  const filter = statuses.length
    ? h(
        "fieldset",
        { class: "choice" },
        h("legend", { class: "unseen" }, "Filter by status"),
        [["", "All"], ...statuses].map(([value, word]) =>
          h(
            "label",
            {},
            h("input", {
              type: "radio",
              name: "status",
              value,
              checked: value.toLowerCase() === wish.status.toLowerCase(),
              change: () => want({ status: value, page: 1 }),
            }),
            h("span", {}, word),
          ),
        ),
      )
    : null;
  const body = h(columns ? "tbody" : "ul", { class: columns ? null : "findings" });
  const heads = columns?.map((column) => head(column, wish, want));
  const content = columns
    ? h(
        "table",
        {},
        h(
          "thead",
          {},
          h(
            "tr",
            {},
            heads.map((one) => one.node),
          ),
        ),
        body,
      )
    : body;
  const pager = h("nav", { class: "pager", "aria-label": "Pagination" });
  const place = h("div", { class: "browsed", "aria-busy": "true" });
  main.append(h("div", { class: "tools" }, search, filter, number), place, pager);

  const fill = collection(body, keyOf, () => {
    const node = h(columns ? "tr" : "li", {});
    let shown = "";
    return {
      node,
      update(next) {
        const text = JSON.stringify(next);
        if (text === shown) return;
        shown = text;
        if (entry) entry(next, node);
        else
          put(
            node,
            columns.map((column, index) =>
              h(
                index ? "td" : "th",
                { scope: index ? null : "row", class: column.kind },
                column.cell(next),
              ),
            ),
          );
      },
    };
  });

  let pause = null;
  search.addEventListener("input", () => {
    clearTimeout(pause);
    pause = setTimeout(() => want({ search: search.value.trim(), page: 1 }), PAUSE_MS);
  });
  let asked = 0;
  /** Lists that are new to the eye come at once, what is told besides later or not at all. */
  async function load(isNew) {
    const turn = ++asked;
    try {
      const filtered = { ...wish, status: "", [statusParameter(wish.status)]: wish.status };
      const found = await list(source, { ...filtered, per_page: PER_PAGE }, signal);
      if (turn !== asked) return;
      if (isNew || !annotate || !found.items.length) show(found);
      if (!annotate || !found.items.length) return;
      const items = await annotate(found.items, signal).catch(() => found.items);
      if (turn === asked) show({ ...found, items });
    } catch (problem) {
      if (signal.aborted || turn !== asked) return;
      // The last page may have gone with what was on it.
      if (wish.page > 1 && problem.status === 400) return void want({ page: 1 });
      if (problem.status || !place.hasChildNodes()) put(place, failure(problem));
      throw problem;
    }
  }

  function show({ items, total, lacksNodes }) {
    place.removeAttribute("aria-busy");
    const first = (wish.page - 1) * PER_PAGE + 1;
    write(
      number,
      total > PER_PAGE
        ? `${count(first)}–${count(first + items.length - 1)} of ${count(total)} ${noun}s`
        : several(total, noun),
    );
    if (!items.length) {
      const isFiltered = wish.search || wish.status;
      const noResults = ["No results found.", "Try a different search or clear the filter."];
      const empty = isFiltered ? noResults : none;
      put(place, lacksNodes ? noneKnown(`${noun}s`) : nothing(...empty));
    } else {
      fill(items);
      if (content.parentElement !== place) put(place, content);
    }
    const last = Math.ceil(total / PER_PAGE);
    const step = (word, to) =>
      h(
        "a",
        {
          href: to >= 1 && to <= last ? page(path, { ...wish, page: to }) : null,
          "aria-disabled": to >= 1 && to <= last ? null : "true",
        },
        word,
      );
    pager.hidden = last < 2;
    if (last > 1)
      put(
        pager,
        step("Previous", wish.page - 1),
        h("span", { class: "muted" }, `Page ${count(wish.page)} of ${count(last)}`),
        step("Next", wish.page + 1),
      );
  }

  /** Changes what is wanted, and the address with it, so that it can be kept and sent. */
  function want(change) {
    Object.assign(wish, change);
    history.replaceState(null, "", page(path, { ...wish, page: wish.page > 1 ? wish.page : "" }));
    heads?.forEach((one) => one.update());
    load(true).catch(() => {});
  }

  keep(signal, annotate ? 4 : 15, "any", () => load(!content.isConnected));
}

/** A column's title; it sorts if the API can. */
function head({ title, sort, falls, kind }, wish, want) {
  if (!sort) return { node: h("th", { scope: "col", class: kind }, title), update() {} };
  const isThis = () => wish.sortBy === sort;
  // Of what is counted the most comes first.
  const first = falls ? "desc" : "asc";
  const toggle = () => {
    const other = wish.direction === "desc" ? "asc" : "desc";
    want({ sortBy: sort, direction: isThis() ? other : first, page: 1 });
  };
  const node = h(
    "th",
    { scope: "col", class: kind },
    h("button", { type: "button", class: "sort", click: toggle }, title),
  );
  const update = () => {
    if (isThis())
      node.setAttribute("aria-sort", wish.direction === "desc" ? "descending" : "ascending");
    else node.removeAttribute("aria-sort");
  };
  update();
  return { node, update };
}
