// A router: the way its requests take, its traffic, and what is wrong with it.

import { get, keep, list, Problem } from "../api.js";
import { h, put, renew } from "../dom.js";
import { exampleRequest } from "../example-url.js";
import { qualify, rate, several } from "../format.js";
import { line } from "../line.js";
import * as objects from "../objects.js";
import {
  failure,
  heading,
  link,
  mark,
  objectMark,
  page,
  section,
  serverMark,
  serverRole,
  serverTone,
  troubles,
} from "../parts.js";
import { trafficCharts } from "../traffic-charts.js";
import { follow } from "../series.js";
import { statusBanner, withHealth } from "../status.js";
import { siteStation, sitesOf } from "./router-site.js";

/** Services lead to services; no sane tree is deeper or wider. */
const DEPTH_MAX = 6;
const BRANCHES_MAX = 20;

export function show({ main, segments: [protocol, , id], signal }) {
  const isHttp = protocol === "http";
  const way = h("div", { "aria-busy": "true" });
  const plots = trafficCharts(signal, () => ({ router: id }));
  const findings = h("ul", { class: "findings" });
  const banner = h("div", { class: "status-banner" });
  const marks = h("span", { class: "marks" });
  const busy = section("Traffic", {}, plots.node);
  busy.hidden = true;
  put(
    main,
    heading(id, { above: h("a", { href: page([protocol, "routers"]) }, "Routers"), marks }),
    banner,
    findings,
    section("Request flow", {}, way),
    busy,
  );

  keep(signal, 5, "any", async () => {
    try {
      const plain = await get([protocol, "routers", id], {}, signal);
      const [router] = await withHealth(protocol, "routers", [plain], signal);
      renew(banner, { ...router.health, time: null }, () => statusBanner(router));
      await objects.showFindings(findings, protocol, "router", router, signal);
      const sites = isHttp ? await sitesOf(id, signal) : [];
      renew(marks, [router, sites[0]?.url], () => [
        objectMark(router),
        isHttp ? explainer(router, sites) : null,
      ]);
      const stations = await stationsOf(protocol, id, router, signal);
      const hasTls = Boolean(router.tls || router.parentRefs?.length);
      const next = line([...sites.map((site) => siteStation(site, hasTls)), ...stations], "Request flow");
      way.removeAttribute("aria-busy");
      busy.hidden = !isHttp;
      if (way.firstElementChild?.outerHTML !== next.outerHTML) put(way, next);
    } catch (problem) {
      if (problem.status) {
        put(way, failure(problem));
        busy.hidden = true;
      }
      throw problem;
    }
  });
  const next = follow(["traffic", "routers", id], signal);
  if (isHttp) keep(signal, 2, null, async () => plots.update(await next()));
}

/** Leads to the explanation of a request that the router may take, as far as its rule tells one. */
function explainer({ rule = "", tls, using, parentRefs }, [site]) {
  const { host = site?.hostname.replace("*", "example") ?? "localhost", path } = exampleRequest(rule);
  // A child router has the scheme and entry points of its parent.
  const isTls = parentRefs?.length ? site?.certificate : tls;
  const url = `${isTls ? "https" : "http"}://${host}${path}`;
  const href = page(["explain"], { url, entryPoint: using?.length === 1 ? using[0] : null });
  return h("a", { class: "button", href }, "Explain a request");
}

async function stationsOf(protocol, id, router, signal) {
  const isBroken = router.status === "disabled";
  const entryPoints = (router.using ?? router.entryPoints ?? []).slice(0, BRANCHES_MAX);
  const [source, known, middlewares, service] = await Promise.all([
    quiet(get([protocol, "routers", id, "source"], {}, signal)),
    Promise.all(entryPoints.map((one) => quiet(get(["entrypoints", one], {}, signal)))),
    Promise.all(
      (router.middlewares ?? [])
        .slice(0, 30)
        .map((one) => middleware(protocol, qualify(one, id), signal)),
    ),
    router.service ? branch(protocol, qualify(router.service, id), null, signal, 0) : null,
  ]);
  return [
    entryPoints.length
      ? {
          kind: entryPoints.length > 1 ? "Entry points" : "Entry point",
          title: entryPoints.map((one, index) => [
            index ? ", " : null,
            one,
            known[index] ? h("span", { class: "muted" }, ` ${known[index].address}`) : null,
          ]),
        }
      : null,
    ...(router.parentRefs ?? []).map((one) => ({
      kind: "Parent router",
      title: link("routers", qualify(one, id)),
    })),
    {
      kind: "Rule",
      tone: isBroken ? "error" : router.status === "warning" ? "warning" : "main",
      title: h("code", { class: "rule" }, router.rule || "all requests"),
      details: [
        source ? h("span", { class: "muted" }, "Defined in ", h("code", {}, source.place)) : null,
        ...errorMark(router),
        router.tls
          ? h(
              "span",
              {},
              "TLS",
              router.tls.options && router.tls.options !== "default"
                ? `, options: ${router.tls.options}`
                : null,
              router.tls.certResolver ? `, certificate resolver: ${router.tls.certResolver}` : null,
            )
          : null,
      ],
    },
    ...middlewares,
    service ?? (await below(id, signal)),
  ];
}

/** The routers among which a router without a service chooses. */
async function below(id, signal) {
  const { items, total } = await list(
    ["http", "routers"],
    { parentName: id, per_page: BRANCHES_MAX },
    signal,
  );
  return {
    kind: "Child routers",
    tone: total ? "main" : "idle",
    title: total ? several(total, "router") : "none",
    branches: items.map(({ name, rule, status }) => ({
      kind: "Router",
      tone: status === "disabled" ? "error" : "main",
      title: link("routers", name),
      details: [h("code", { class: "rule" }, rule)],
    })),
  };
}

/** What is not there is told by the object that names it. */
export const quiet = (promise) =>
  promise.catch((problem) => {
    if (problem instanceof Problem && [404, 409].includes(problem.status)) return null;
    throw problem;
  });

async function middleware(protocol, id, signal) {
  const found = await quiet(get([protocol, "middlewares", id], {}, signal));
  if (!found)
    return {
      kind: "Middleware",
      tone: "error",
      title: id,
      details: [mark("error", "does not exist")],
    };
  const [kind, text] = objects.settings(found);
  const members = objects.chainMembers(found, protocol);
  return {
    kind,
    tone: found.status === "disabled" ? "error" : "main",
    title: link("middlewares", id, protocol),
    details: [
      members ?? (text ? h("span", { class: "muted" }, text) : null),
      ...errorMark(found),
    ],
  };
}

/** A service with what it leads to. */
async function branch(protocol, id, role, signal, depth) {
  const kind = role ?? "Service";
  const found = await quiet(get([protocol, "services", id], {}, signal));
  if (!found) return { kind, tone: "error", title: id, details: [mark("error", "does not exist")] };
  const station = {
    kind,
    tone: found.status === "disabled" ? "error" : "main",
    title: link("services", id, protocol),
    details: errorMark(found),
  };
  if (found.loadBalancer) {
    const [known, busy] = await Promise.all([
      quiet(get([protocol, "services", id, "servers"], {}, signal)),
      protocol === "http" ? quiet(get(["traffic", "services", id], { steps: 1 }, signal)) : null,
    ]);
    // Only the live list has the servers that DNS discovery finds.
    const servers = known?.length ? known : (found.loadBalancer.servers ?? []);
    const states = new Map(known?.map((server) => [server.url ?? server.address, server]));
    const figures = new Map(busy?.servers?.map((server) => [server.url, server.requestsPerSecond]));
    station.branches = servers.slice(0, BRANCHES_MAX).map(({ url, address }) => {
      const server = states.get(url ?? address);
      const tone = server ? serverTone(server) : "idle";
      const figure = figures.get(url);
      return {
        kind: "Server",
        tone,
        title: [
          h("code", {}, url ?? address),
          server && tone !== "good" ? serverMark(server) : null,
        ],
        figure: figure === undefined ? null : `${rate(figure)}/s`,
        details: server ? [serverRole(server), troubles(server)] : [],
      };
    });
    if (servers.length > BRANCHES_MAX)
      station.branches.push({
        kind: "Servers",
        tone: "idle",
        title: h(
          "a",
          { href: page([protocol, "services", id]) },
          `${servers.length - BRANCHES_MAX} more`,
        ),
      });
    return station;
  }
  const children = depth < DEPTH_MAX ? childrenOf(found).slice(0, BRANCHES_MAX) : [];
  station.branches = await Promise.all(
    children.map(([name, what]) => branch(protocol, qualify(name, id), what, signal, depth + 1)),
  );
  return station;
}

/** The services that a service names, and what each is to it. */
export const childrenOf = (service) => childOptions(service).filter(([name]) => name);

/** An invalid service may lack a name, such as the `fallback` of a failover. */
function childOptions({ weighted, highestRandomWeight, mirroring, failover, files, nginx }) {
  if (files?.scripts) return [[files.scripts, "Scripts"]];
  if (nginx) return (nginx.upstreams ?? []).map(({ service, address }) => [service, address]);
  if (weighted)
    return (weighted.services ?? []).map(({ name, weight }) => [name, `Weight ${weight ?? 1}`]);
  if (highestRandomWeight)
    return (highestRandomWeight.services ?? []).map(({ name, weight }) => [
      name,
      `Weight ${weight ?? 1}`,
    ]);
  if (mirroring)
    return [
      [mirroring.service, "Primary"],
      ...(mirroring.mirrors ?? []).map(({ name, percent }) => [name, `Mirror ${percent ?? 0} %`]),
    ];
  if (failover)
    return [
      [failover.service, "Primary"],
      [failover.fallback, "Fallback"],
    ];
  return [];
}

/** The findings above the route say what is wrong. The API's `error` has Go's texts. */
const errorMark = ({ error }) => (error?.length ? [mark("error", "Configuration error")] : []);
