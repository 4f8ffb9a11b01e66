// A middleware: its options, and who uses it.

import { purgeButton } from "../actions.js";
import { get, keep } from "../api.js";
import { h, put, renew, write } from "../dom.js";
import { bytes, count, moment, several } from "../format.js";
import * as objects from "../objects.js";
import { failure, heading, objectMark, options, page, section } from "../parts.js";
import { withHealth } from "../status.js";
import * as waf from "./waf.js";

export function show({ main, segments: [protocol, , id], query, signal }) {
  const marks = h("span", { class: "marks" });
  const found = h("ul", { class: "findings" });
  const written = h("div", { "aria-busy": "true" });
  const users = h("p");
  const members = h("p");
  const chain = section("Members", {}, members);
  chain.hidden = true;
  const held = h("p");
  const cache = section("Cache", { more: purgeButton(id) }, held);
  cache.hidden = true;
  const denied = waf.findings({ search: query.get("search") ?? "", signal, refresh });
  const firewall = section("WAF", {}, denied.node);
  firewall.hidden = true;
  const checked = h("p");
  const crowds = h("div", { class: "scroll" });
  const browsers = section("Bot challenge", {}, checked, crowds);
  browsers.hidden = true;
  put(
    main,
    heading(id, { above: h("a", { href: page([protocol, "middlewares"]) }, "Middlewares"), marks }),
    found,
    cache,
    firewall,
    browsers,
    chain,
    section("Options", {}, written),
    section("Used by", {}, users),
  );
  keep(signal, 15, "configuration", refresh);

  async function refresh() {
    try {
      const plain = await get([protocol, "middlewares", id], {}, signal);
      const [middleware] = await withHealth(protocol, "middlewares", [plain], signal);
      const [kind, , value] = objects.settings(middleware);
      put(marks, objectMark(middleware));
      await objects.showFindings(found, protocol, "middleware", middleware, signal);
      written.removeAttribute("aria-busy");
      renew(written, { [kind]: value }, () => options({ [kind]: value }));
      chain.hidden = !middleware.chain;
      renew(members, middleware.chain ?? null, () => objects.chainMembers(middleware, protocol));
      cache.hidden = !middleware.cache;
      if (middleware.cache) write(held, told(middleware.cache));
      firewall.hidden = !middleware.firewall;
      if (middleware.firewall) denied.update(middleware);
      browsers.hidden = !middleware.checks;
      if (middleware.checks) {
        write(checked, seen(middleware.checks));
        renew(crowds, middleware.checks.networks, () => networks(middleware.checks.networks));
      }
      renew(users, middleware.usedBy ?? [], () => objects.users(middleware, protocol));
    } catch (problem) {
      if (problem.status) put(written, failure(problem));
      throw problem;
    }
  }
}

/** What an HTTP cache holds, and how many requests it answered since the start. */
function told({ requests, responses, bytes: taken, bytesMax }) {
  const answered = requests.hit + requests.stale + requests.confirmed;
  const all = answered + requests.miss + requests.bypass;
  const share = all ? `${Math.round((answered / all) * 100)}% of ` : "";
  const stale = requests.stale ? `, ${count(requests.stale)} of them stale` : "";
  return (
    `${share}${several(all, "request")} served from cache${stale}. ` +
    `${several(responses, "response")} cached, using ${bytes(taken)} of ${bytes(bytesMax)}.`
  );
}

/** What became of requests at a check for browsers since it has these options. */
function seen({ since, busySince, requests }) {
  const number = (...words) => words.reduce((sum, word) => sum + (requests[word] ?? 0), 0);
  const [passed, pages] = [number("solved", "waited"), number("page", "wrong")];
  const silent = Math.max(pages - passed, 0);
  const share = pages ? ` (${Math.round((silent / pages) * 100)}%)` : "";
  const would = number("would_page", "would_part", "would_refuse");
  const busy = busySince ? `Under load since ${moment(new Date(busySince))}. ` : "";
  const parts = [
    would && `${several(would, "request")} would be challenged or blocked (report-only mode)`,
    `${several(passed, "browser")} passed`,
    `${several(pages, "request")} challenged, ${count(silent)} unsolved${share}`,
    `${count(number("refuse", "part"))} blocked`,
    `${count(number("crawler"))} from crawlers`,
  ];
  return `${busy}Since ${moment(new Date(since))}: ${parts.filter(Boolean).join(" · ")}.`;
}

/** Where most requests came from that got the page. */
function networks(found) {
  if (!found.length) return null;
  const title = (text) => h("th", { scope: "col" }, text);
  const line = ({ network, requests, passed }) =>
    h(
      "tr",
      {},
      h("td", {}, h("code", {}, network)),
      h("td", { class: "number" }, count(requests)),
      h("td", { class: "number" }, count(passed)),
    );
  // People are where somebody has passed.
  const silent = found.filter(({ passed }) => !passed).map(({ network }) => `"${network}"`);
  const denied = `denyip: {ipDenyList: [${silent.join(", ")}]}`;
  return [
    h(
      "table",
      {},
      h("thead", {}, h("tr", {}, title("Network"), title("Requests"), title("Passed"))),
      h("tbody", {}, found.map(line)),
    ),
    silent.length
      ? h(
          "p",
          {},
          "To block networks that never passed the challenge, add this middleware before this one: ",
          h("code", { class: "copied" }, denied),
        )
      : null,
  ];
}
