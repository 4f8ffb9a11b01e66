// What would become of a request: a form, and the answer as a line with stations.

import { get, post } from "../api.js";
import { h, put } from "../dom.js";
import { count, date, several } from "../format.js";
import { line } from "../line.js";
import {
  failure,
  heading,
  isFailing,
  link,
  mark,
  prose,
  serverMark,
  serverRole,
  serverTone,
} from "../parts.js";

const METHODS = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];

export function show({ main, query, signal }) {
  const field = (label, control, hint) =>
    h(
      "label",
      { class: "field" },
      h("span", {}, label),
      control,
      hint ? h("small", {}, hint) : null,
    );
  const text = (name, value, attributes) =>
    h("input", { name, value, autocomplete: "off", spellcheck: "false", ...attributes });
  const method = h(
    "select",
    { name: "method" },
    METHODS.map((one) => h("option", { selected: one === (query.get("method") ?? "GET") }, one)),
  );
  const url = text("url", query.get("url") ?? "", {
    type: "text",
    inputmode: "url",
    required: true,
    placeholder: "https://shop.example.com/cart",
  });
  const entryPoint = h(
    "select",
    { name: "entryPoint" },
    h("option", { value: "" }, "Auto (from URL)"),
  );
  const headers = h("textarea", {
    name: "headers",
    rows: 3,
    spellcheck: "false",
    placeholder: "X-Requested-With: fetch",
  });
  headers.value = query.getAll("header").join("\n");
  const more = h(
    "details",
    { class: "more", open: ["from", "entryPoint", "header"].some((one) => query.has(one)) },
    h("summary", {}, "Headers, client IP and entry point"),
    h(
      "div",
      { class: "fields" },
      field("Headers", headers, "One per line. Accept defaults to text/html."),
      field(
        "Client IP",
        text("from", query.get("from") ?? "", { placeholder: "10.1.2.3" }),
        "Source address of the request",
      ),
      field("Entry point", entryPoint),
    ),
  );
  const answer = h("div", { "aria-live": "polite" });
  const form = h(
    "form",
    { class: "explain", submit },
    h(
      "div",
      { class: "request" },
      field("Method", method),
      field("URL", url),
      h("button", { class: "button main", type: "submit" }, "Explain"),
    ),
    more,
  );
  put(
    main,
    heading("Explain a request", {
      note: "Shows how the active configuration would route a request. No request is sent.",
    }),
    form,
    answer,
  );

  get(["entrypoints"], {}, signal).then(
    (all) => {
      entryPoint.append(
        ...all.map(({ name, address }) =>
          h(
            "option",
            { value: name, selected: name === query.get("entryPoint") },
            `${name} (${address})`,
          ),
        ),
      );
      if (url.value) ask();
      else url.focus();
    },
    () => {},
  );

  function submit(event) {
    event.preventDefault();
    ask();
  }

  async function ask() {
    const lines = headers.value
      .split("\n")
      .map((one) => one.trim())
      .filter(Boolean);
    const from = form.elements.from.value.trim();
    const wish = { method: method.value, url: url.value.trim() };
    if (from) wish.from = from;
    if (entryPoint.value) wish.entryPoint = entryPoint.value;
    // So the question can be kept and sent.
    const address = new URLSearchParams(wish);
    for (const one of lines) address.append("header", one);
    history.replaceState(null, "", `#/explain?${address}`);
    wish.headers = lines.map((one) => {
      const at = one.indexOf(":");
      return at < 0 ? [one, ""] : [one.slice(0, at).trim(), one.slice(at + 1).trim()];
    });
    // Logins send browsers to their provider, and refuse programs.
    if (!wish.headers.some(([name]) => name.toLowerCase() === "accept"))
      wish.headers.push(["Accept", "text/html"]);
    answer.setAttribute("aria-busy", "true");
    try {
      put(answer, tell(await post(["explain"], wish, signal)));
    } catch (problem) {
      if (!signal.aborted) put(answer, problem.status === 400 ? invalid(problem) : failure(problem));
    }
    answer.removeAttribute("aria-busy");
  }
}

const invalid = ({ message }) =>
  h("div", { class: "nothing" }, mark("error", "Invalid request"), h("p", {}, message));

/** The whole answer: the sentence, what would help, and the way as far as it goes. */
function tell(explanation) {
  const { hints = [], summary } = explanation;
  const tone = toneOf(explanation);
  return [
    h("div", { class: `verdict ${tone}` }, mark(tone, "Result", true), h("p", {}, summary)),
    hints.length ? h("ul", { class: "hints" }, hints.map(hint)) : null,
    line(stations(explanation, tone), "Request flow"),
  ];
}

function toneOf({ answer, tls, servers }) {
  if (tls?.certificate?.trouble) return "error";
  if (!answer) {
    const up = servers.filter(({ candidate }) => candidate);
    return up.length && up.every(isFailing) ? "warning" : "good";
  }
  if (!answer.status || answer.status >= 500) return "error";
  return answer.status >= 400 ? "warning" : "good";
}

const hint = ({ text, place }) =>
  h("li", {}, h("span", {}, prose(text)), place ? h("span", { class: "place" }, place) : null);

function stations({ request, protocol, entryPoint, tls, routers, ...rest }, tone) {
  const { routersLeftOut, middlewares, services, sent } = rest;
  const taken = routers.filter((router) => router.matches);
  const refused = routers.filter((router) => !router.matches);
  return [
    {
      kind: "Request",
      title: h("code", {}, `${request.method} ${request.url}`),
      details: [muted(request.from ? `from ${request.from}` : "")],
    },
    entryPoint && {
      kind: "Entry point",
      title: [entryPoint.name, " ", muted(entryPoint.address)],
      details: [muted(entryPoint.why)],
    },
    tls && handshake(tls),
    refused.length > 0 && {
      kind: "Routers",
      tone: "idle",
      title: taken.length
        ? `${several(refused.length, "router")} evaluated first`
        : `No match in ${several(refused.length + (routersLeftOut ?? 0), "router")}`,
      details: [considered(protocol, refused, routersLeftOut, !taken.length)],
    },
    ...taken.map(({ name, rule, why, place }) => ({
      kind: "Router",
      title: link("routers", name, protocol),
      details: [
        h("code", { class: "rule" }, rule),
        muted(why),
        place ? h("span", { class: "place" }, place) : null,
      ],
    })),
    ...middlewares.map(({ name, kind, effect }) => ({
      kind,
      title: linked("middlewares", name, protocol),
      details: [muted(effect)],
    })),
    ...services.map(({ name, kind, why, steps = [] }) => ({
      kind: "Service",
      title: [linked("services", name, protocol), " ", muted(kind)],
      details: [why, ...steps].map((text) => muted(text)),
    })),
    sent && {
      kind: "Forwarded as",
      title: h("code", {}, `${sent.method} ${sent.target}`),
      details: [muted(`Host: ${sent.host}`)],
    },
    end(rest, tone),
  ];
}

/** Ferrovia's own answer, or those who may give one. */
function end({ answer, servers }, tone) {
  const branches = servers.map((server) => ({
    kind: server.weight === 1 ? "Server" : `Weight ${server.weight}`,
    tone: serverTone(server) === "good" ? (server.candidate ? "main" : "idle") : serverTone(server),
    title: [h("code", {}, server.url), serverTone(server) === "good" ? null : serverMark(server)],
    details: [
      server.selectedBy ? h("b", {}, `Selected by ${server.selectedBy}`) : null,
      muted(serverRole(server)),
      muted(server.trouble),
    ],
  }));
  if (answer) {
    return {
      kind: "Response",
      tone,
      title: [
        h("b", {}, answer.status ? String(answer.status) : "none"),
        answer.reason ? [" ", h("code", {}, answer.reason)] : null,
      ],
      details: [muted(answer.text)],
      branches,
    };
  }
  if (!servers.length) return { kind: "Response", tone, title: "Generated by Ferrovia" };
  const candidates = servers.filter(({ candidate }) => candidate);
  const only = servers.length === 1 ? "this server" : candidates[0]?.url;
  return {
    kind: "Response",
    tone,
    title:
      candidates.length === 1 ? `From ${only}` : `From one of ${count(candidates.length)} servers`,
    branches,
  };
}

const muted = (text) => (text ? h("span", { class: "muted" }, text) : null);

/** What Ferrovia adds by itself has no page. */
const linked = (kind, name, protocol) => (name.includes("@") ? link(kind, name, protocol) : name);

function handshake({ options, certificate, isDefaultCertificate, why }) {
  const subject = certificate?.names[0] ?? certificate?.subject;
  const trouble = certificate?.trouble;
  return {
    kind: "TLS",
    tone: options === null || trouble ? "error" : isDefaultCertificate ? "warning" : "main",
    title: isDefaultCertificate ? "Default certificate" : (subject ?? "No certificate"),
    details: [
      trouble ? mark("error", `Certificate ${trouble}`) : null,
      muted(certificate && !trouble ? `valid until ${date(new Date(certificate.notAfter))}` : ""),
      muted(options && options !== "default" ? `TLS options: ${options}` : ""),
      muted(why),
    ],
  };
}

/** The routers that did not take it, in their order. */
function considered(protocol, routers, leftOut, isOpen) {
  const items = routers.map(({ name, rule, why }) =>
    h(
      "li",
      {},
      h("div", {}, link("routers", name, protocol), " ", h("code", {}, rule)),
      h("div", { class: "muted" }, why),
    ),
  );
  return h(
    "details",
    { open: isOpen },
    h("summary", {}, "Why they did not match"),
    h("ol", { class: "considered" }, items),
    leftOut
      ? h("p", { class: "muted" }, `and ${several(leftOut, "router")} for other hosts`)
      : null,
  );
}
