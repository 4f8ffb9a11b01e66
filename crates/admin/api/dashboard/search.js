// Search over everything: names, rules, servers, certificates, findings.

import { get } from "./api.js";
import { h, put, write } from "./dom.js";
import { icon, name, nothing, page } from "./parts.js";

const PAUSE_MS = 120;
const URL_LIKE = /^(https?|wss?|tcp|tls|udp):\/\/[^\s/]/i;
const HOSTNAME_LIKE = /^[\w-]+(\.[\w-]+)+(:\d+)?(\/\S*)?$/;
const KINDS = {
  router: ["Routers", "routers", ({ name: text, protocol }) => page([protocol, "routers", text])],
  service: [
    "Services",
    "services",
    ({ name: text, protocol }) => page([protocol, "services", text]),
  ],
  middleware: [
    "Middlewares",
    "middlewares",
    ({ name: text, protocol }) => page([protocol, "middlewares", text]),
  ],
  wafRequest: [
    "WAF findings",
    "middlewares",
    ({ name: text }, search) => page(["http", "middlewares", text], { search }),
  ],
  server: ["Servers", "servers", ({ text, protocol }) => page([protocol, "services", text])],
  certificate: [
    "Certificates",
    "certificates",
    ({ name: text }) => page(["certificates"], { search: text }),
  ],
  entryPoint: ["Entry points", "overview", () => page([])],
  diagnostic: [
    "Diagnostics",
    "diagnostics",
    ({ name: text }) => page(["diagnostics"], { search: text }),
  ],
};

/** Prepares the dialog; gives the function that opens it. */
export function prepare(dialog) {
  const input = h("input", {
    type: "search",
    "aria-label": "Global search",
    placeholder: "Search routers, rules, servers, certificates, findings",
    autocomplete: "off",
    spellcheck: "false",
    autofocus: true,
  });
  const number = h("p", { class: "unseen", role: "status" });
  const results = h("div", { class: "results" });
  put(
    dialog,
    h(
      "div",
      { class: "search-field" },
      icon("search"),
      input,
      h("button", { type: "button", class: "close", click: () => dialog.close() }, "Close"),
    ),
    number,
    results,
  );

  let pause = null;
  let control = new AbortController();
  const ask = async () => {
    clearTimeout(pause);
    control.abort();
    control = new AbortController();
    const { signal } = control;
    const search = input.value.trim();
    if (!search)
      return void put(
        results,
        h(
          "p",
          { class: "muted hint" },
          "Search by name, rule, server address, finding or request ID, or enter a URL to see how it is routed.",
        ),
      );
    try {
      const found = await get(["search"], { search }, signal);
      write(number, `${found.length} results`);
      const all = [...groups(found, search), explanation(urlsOf(search, found))].flat();
      put(results, all.length ? all : nothing(`No results for “${search}”.`));
    } catch (problem) {
      if (!signal.aborted) put(results, nothing(problem.message));
    }
  };
  input.addEventListener("input", () => {
    control.abort();
    clearTimeout(pause);
    pause = setTimeout(ask, PAUSE_MS);
  });

  // What is shown may still be the result of an earlier text.
  const openFirst = async () => {
    const asked = ask();
    const { signal } = control;
    await asked;
    if (!signal.aborted && dialog.open) results.querySelector("a")?.click();
  };

  // Arrows go through what was found; Enter in the field opens the first.
  dialog.addEventListener("keydown", (event) => {
    const links = [...results.querySelectorAll("a")];
    const at = links.indexOf(document.activeElement);
    if (event.key === "ArrowDown") (links[at + 1] ?? links[0])?.focus();
    else if (event.key === "ArrowUp") (at > 0 ? links[at - 1] : input).focus();
    else if (event.key === "Enter" && document.activeElement === input) openFirst();
    else return;
    event.preventDefault();
  });
  dialog.addEventListener("click", (event) => {
    // The dialog itself is what lies around its content.
    if (event.target === dialog || event.target.closest("a")) dialog.close();
  });
  return () => {
    if (dialog.open) return;
    dialog.showModal();
    input.select();
    ask();
  };
}

function groups(found, search) {
  const kinds = Object.keys(KINDS).filter((kind) => found.some((one) => one.kind === kind));
  return kinds.map((kind) => {
    const [title, sign, address] = KINDS[kind];
    const some = found.filter((one) => one.kind === kind);
    const isText = kind === "server" || kind === "diagnostic";
    return group(
      title,
      some.map((one) =>
        entry(address(one, search), sign, isText ? one.name : name(one.name), one.text),
      ),
    );
  });
}

/** A hostname that no rule spells out may still match one, such as a `HostRegexp`. */
function urlsOf(search, found) {
  if (URL_LIKE.test(search)) return [search];
  const isUnknownHost = !found.length && HOSTNAME_LIKE.test(search);
  return isUnknownHost ? [`https://${search}`, `http://${search}`] : [];
}

/** Leads to what becomes of requests for URLs. */
function explanation(urls) {
  const link = (url) =>
    entry(page(["explain"], { url }), "explain", "Show how this URL is routed", url);
  return urls.length ? group("Explain", urls.map(link)) : [];
}

const group = (title, entries) =>
  h("section", { "aria-label": title }, h("h2", {}, title), h("ul", {}, entries));

const entry = (href, sign, title, text) =>
  h(
    "li",
    {},
    h(
      "a",
      { href },
      icon(sign),
      h("span", { class: "found" }, title, text ? h("small", {}, text) : null),
    ),
  );
