// Starts the dashboard: pages by address, the menu, colours, and whether Ferrovia answers.

import { restoreAccount, showAccount } from "./account-menu.js";
import { changes, connection, get, keep, list } from "./api.js";
import { h, put, write } from "./dom.js";
import { count, exactTime } from "./format.js";
import { showNodeBar } from "./node-bar.js";
import { heading, icon, nothing, page } from "./parts.js";
import * as search from "./search.js";
import * as addressLists from "./pages/address-lists.js";
import * as certificates from "./pages/certificates.js";
import * as changesPage from "./pages/changes.js";
import * as explain from "./pages/explain.js";
import * as findingPage from "./pages/finding.js";
import * as help from "./pages/help.js";
import * as lists from "./pages/lists.js";
import * as middleware from "./pages/middleware.js";
import * as nodes from "./pages/nodes.js";
import * as overview from "./pages/overview.js";
import * as requests from "./pages/requests/page.js";
import * as router from "./pages/router.js";
import * as service from "./pages/service.js";
import * as sites from "./pages/sites.js";

const MENU = [
  ["overview", "Overview", []],
  ["sites", "Sites", ["sites"]],
  ["requests", "Requests", ["requests"]],
  ["explain", "Explain", ["explain"]],
  ["routers", "Routers", ["http", "routers"], true],
  ["services", "Services", ["http", "services"]],
  ["middlewares", "Middlewares", ["http", "middlewares"]],
  ["servers", "Servers", ["servers"]],
  ["certificates", "Certificates", ["certificates"]],
  ["nodes", "Nodes", ["nodes"]],
  ["diagnostics", "Diagnostics", ["diagnostics"], true],
  ["changes", "Events", ["changes"]],
  ["help", "Help", ["help"], true],
];
const EDIT = ["edit", "Editor", ["editor"]];
const SETTINGS = ["settings", "Settings", ["settings"], true];

/** The page for an address: what shows it, and its entry in the menu. */
function find(segments) {
  const [first, kind, id] = segments;
  const plain = {
    "": overview.show,
    explain: explain.show,
    servers: lists.allServers,
    certificates: certificates.show,
    nodes: nodes.show,
    requests: requests.show,
    diagnostics: lists.diagnostics,
    changes: changesPage.show,
    help: help.show,
  };
  if (first === "address-lists") return [addressLists.show, "middlewares"];
  if (first === "settings") return [showEditor, first];
  if (first === "editor") return [showEditor, kind === "sites" ? kind : "edit"];
  if (first === "sites" && segments.length <= 2) return [sites.show, first];
  if (segments.length <= 1) return [plain[first ?? ""], first || "overview"];
  if (first === "diagnostics" && segments.length === 2) return [findingPage.show, first];
  if (!["http", "tcp", "udp"].includes(first) || segments.length > 3) return [];
  const single = { routers: router.show, services: service.show, middlewares: middleware.show };
  return [
    id
      ? single[kind]
      : {
          routers: lists.routers,
          services: lists.services,
          middlewares: lists.middlewares,
          servers: lists.allServers,
        }[kind],
    kind,
  ];
}

const noSuchPage = () =>
  put(
    main,
    heading("Page not found"),
    nothing("This page does not exist.", "Select a page from the menu."),
  );

/** The pages that change the configuration. Without `api.editor` their files are not there. */
async function showEditor(context) {
  const found = await import("./pages/edit/editor.js").catch(() => null);
  if (context.signal.aborted) return;
  if (found) found.show(context);
  else noSuchPage();
}

const main = document.querySelector("#main");
const menuButton = document.querySelector("#menu");
let control = new AbortController();

// Leaving a page aborts its requests. That is no error, whichever page was still loading.
addEventListener("unhandledrejection", (event) => {
  if (event.reason?.name === "AbortError") event.preventDefault();
});

function open(isFirst) {
  // Other anchors are places on the page.
  if (location.hash && !location.hash.startsWith("#/")) return;
  // A form with unsaved input may keep its page.
  if (!dispatchEvent(new Event("beforeleave", { cancelable: true }))) return;
  const [path, query = ""] = location.hash.slice(2).split("?");
  const segments = path ? path.split("/").map(decode) : [];
  const [show, entry] = find(segments);
  control.abort();
  control = new AbortController();
  main.replaceChildren();
  toggleMenu(false);
  document.querySelector("#search").close();
  markCurrent(entry);
  const bar = document.querySelector("#node-bar");
  showNodeBar(bar, show === showEditor ? "edit" : entry, control.signal);
  if (show) show({ main, segments, query: new URLSearchParams(query), signal: control.signal });
  else noSuchPage();
  linkToEditor(segments, control.signal);
  if (isFirst) return;
  scrollTo(0, 0);
  // So that screen readers begin with the new page.
  if (!document.activeElement?.closest("#main, #node-bar")) main.focus({ preventScroll: true });
}

function decode(segment) {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

function markCurrent(entry) {
  for (const one of document.querySelectorAll("#nav a")) {
    if (one.dataset.entry === entry) one.setAttribute("aria-current", "page");
    else one.removeAttribute("aria-current");
  }
}

function toggleMenu(isOpen) {
  menuButton.setAttribute("aria-expanded", String(isOpen));
  document.querySelector("#pages").classList.toggle("open", isOpen);
}

const menuEntry = ([sign, title, segments, beginsGroup]) =>
  h(
    "li",
    { class: beginsGroup ? "begins" : null },
    h(
      "a",
      {
        href: page(segments),
        "data-entry": sign,
        // The same address is no change, but may have been left half way.
        click: (event) => event.currentTarget.hash === location.hash && open(false),
      },
      icon(sign),
      title,
      sign === "diagnostics" ? h("span", { class: "badge", id: "findings", hidden: true }) : null,
    ),
  );

let hasEditor = false;

/** Adds the way to the editor where there is one. */
function offerEditor() {
  if (hasEditor) return;
  hasEditor = true;
  document.querySelector("#nav .begins").before(menuEntry(EDIT));
  const last = document.querySelector("#nav").lastChild;
  last.classList.remove("begins");
  last.before(menuEntry(SETTINGS));
  restoreAccount();
  const [path] = location.hash.slice(2).split("?");
  const segments = path.split("/").map(decode);
  markCurrent(find(segments)[1]);
  linkToEditor(segments, control.signal);
}

async function linkToEditor(segments, signal) {
  if (!hasEditor || segments[0] === "editor") return;
  const { link } = await import("./pages/edit/link.js");
  if (!signal.aborted) link(main, segments);
}

function menu() {
  put(document.querySelector("#nav"), MENU.map(menuEntry));
  put(menuButton, icon("menu"));
  menuButton.addEventListener("click", () =>
    toggleMenu(menuButton.getAttribute("aria-expanded") !== "true"),
  );
  document.querySelector("#skip").addEventListener("click", (event) => {
    event.preventDefault();
    main.focus();
  });
}

function finder() {
  const openSearch = search.prepare(document.querySelector("#search"));
  const button = document.querySelector("#find");
  button.prepend(icon("search"));
  put(document.querySelector("#find-small"), icon("search"));
  for (const one of [button, document.querySelector("#find-small")])
    one.addEventListener("click", openSearch);
  document.addEventListener("keydown", (event) => {
    const isTyping = event.target.closest?.("input, textarea, select");
    const isWanted =
      (event.key === "/" && !isTyping && !event.ctrlKey && !event.metaKey) ||
      (event.key === "k" && (event.ctrlKey || event.metaKey));
    if (!isWanted) return;
    event.preventDefault();
    openSearch();
  });
}

function colours() {
  const place = document.querySelector("#theme");
  const choose = (theme) => {
    if (theme) document.documentElement.dataset.theme = theme;
    else delete document.documentElement.dataset.theme;
    try {
      if (theme) localStorage.setItem("theme", theme);
      else localStorage.removeItem("theme");
    } catch {
      // Then it holds until the page is left.
    }
  };
  const current = document.documentElement.dataset.theme ?? "";
  place.append(
    ...[
      ["", "system", "System"],
      ["light", "light", "Light"],
      ["dark", "dark", "Dark"],
    ].map(([value, sign, title]) =>
      h(
        "label",
        { title },
        h("input", {
          type: "radio",
          name: "theme",
          value,
          checked: value === current,
          change: () => choose(value),
        }),
        h("span", {}, icon(sign), h("span", { class: "unseen" }, title)),
      ),
    ),
  );
}

/** Says that what is seen is old, and since when. */
function staleness() {
  const place = document.querySelector("#stale");
  const update = () => {
    const isLost = Boolean(connection.lostSince);
    document.documentElement.classList.toggle("is-stale", isLost);
    const since = connection.lastAnswer
      ? ` Last updated at ${exactTime(connection.lastAnswer)}.`
      : "";
    write(place, isLost ? `Cannot connect to Ferrovia.${since} Reconnecting…` : "");
  };
  connection.addEventListener("change", update);
}

/** Looks from time to time whether Ferrovia is there, and what it is called. */
function pulse() {
  const { signal } = new AbortController();
  keep(signal, 4, null, async () => {
    const version = await get(["version"], {}, signal);
    write(document.querySelector("#version"), `Ferrovia ${version.Version}`);
    if (version.dashboardName) write(document.querySelector("#brand"), version.dashboardName);
    if (version.editor) offerEditor();
  });
  keep(signal, 30, "any", async () => {
    const [{ total }, errors] = await Promise.all([
      list(["diagnostics"], { node: "", per_page: 1 }, signal),
      list(["diagnostics"], { node: "", per_page: 1, status: "error" }, signal),
    ]);
    const badge = document.querySelector("#findings");
    badge.hidden = !total;
    badge.classList.toggle("of-warnings", !errors.total);
    write(badge, total > 999 ? "999+" : count(total));
  });
}

if (!location.pathname.endsWith("/"))
  history.replaceState(null, "", `${location.pathname}/${location.search}${location.hash}`);
menu();
showAccount(document.querySelector("#account"));
finder();
colours();
staleness();
addEventListener("hashchange", () => open(false));
open(true);
pulse();
changes.start();
