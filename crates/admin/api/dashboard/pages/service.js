// A service: its servers with their health and history, its traffic, and how it is configured.

import { get, keep, list } from "../api.js";
import { collection, h, put, renew, write } from "../dom.js";
import { bytes, count, duration, milliseconds, moment, qualify, rate, share } from "../format.js";
import { DRAIN_NOTE, machinePanel, serverActions } from "../machine-drain.js";
import {
  failure,
  heading,
  link,
  nothing,
  objectMark,
  options,
  page,
  section,
  serverMark,
  serverRole,
  troubles,
} from "../parts.js";
import * as objects from "../objects.js";
import { trafficCharts } from "../traffic-charts.js";
import { follow } from "../series.js";
import { statusBanner, withHealth } from "../status.js";

const HOUR_MS = 3_600_000;

export function show({ main, segments: [protocol, , id], signal }) {
  const isHttp = protocol === "http";
  const banner = h("div", { class: "status-banner" });
  const marks = h("span", { class: "marks" });
  const found = h("ul", { class: "findings" });
  const servers = serverTable(id);
  const passed = h("div", {}, nothing("…"));
  const queue = h("span");
  const below = h("ul", { class: "services" });
  const plots = trafficCharts(signal, () => ({ service: id }));
  const drainNote = h("small", { hidden: true }, DRAIN_NOTE);
  const users = h("p");
  const settings = h("div");
  const facts = h(
    "div",
    { class: "facts", hidden: true },
    machinePanel(signal, (machine) =>
      machine.servers.some((one) => one.protocol === protocol && one.service === id),
    ),
    section("Servers", { note: queue }, isHttp ? servers.node : passed, below, drainNote),
    isHttp ? section("Traffic", {}, plots.node) : null,
    section("Used by", {}, users),
    section("Options", {}, settings),
  );
  put(
    main,
    heading(id, { above: h("a", { href: page([protocol, "services"]) }, "Services"), marks }),
    banner,
    found,
    facts,
  );

  const load = async (name) => {
    const plain = await get([protocol, "services", name], {}, signal);
    return (await withHealth(protocol, "services", [plain], signal))[0];
  };
  /** Each server has its service's queue, over all nodes. */
  const showQueue = ([server]) =>
    write(queue, server && "queueLength" in server ? `${count(server.queueLength)} queued` : "");
  let service = null;
  keep(signal, 5, "any", async () => {
    try {
      service = await load(id);
    } catch (problem) {
      if (problem.status) {
        put(found, h("li", {}, failure(problem)));
        facts.hidden = true;
      }
      throw problem;
    }
    facts.hidden = false;
    put(marks, objectMark(service));
    renew(banner, { ...service.health, time: null }, () => statusBanner(service));
    await objects.showFindings(found, protocol, "service", service, signal);
    renew(users, service.usedBy ?? [], () => objects.users(service, protocol));
    const written = objects.written(service);
    const services = servicesBelow(service);
    servers.node.hidden = passed.hidden = !service.loadBalancer;
    drainNote.hidden = !isHttp || !service.loadBalancer;
    const known = await Promise.all(
      services.map(([one]) => load(qualify(one, id)).catch(() => null)),
    );
    renew(below, [services, known], () =>
      service.loadBalancer
        ? []
        : services.length
          ? services.map((one, index) => serviceBelow(one, known[index], id, protocol))
          : nothing(
              service.files
                ? `Serves static files from ${service.files.root}.`
                : "Ferrovia responds directly, without an upstream.",
            ),
    );
    renew(settings, written, () =>
      Object.keys(written).length
        ? options(written)
        : nothing("Ferrovia responds directly, without an upstream."),
    );
  });
  if (!isHttp) {
    keep(signal, 2, "health", async () => {
      const all = await get([protocol, "services", id, "servers"], {}, signal);
      showQueue(all);
      renew(passed, all, () => connections(all, protocol, id));
    });
    return;
  }

  const next = follow(["traffic", "services", id], signal);
  let history = null;
  keep(signal, 30, "health", async () => {
    const wish = { event: "health", search: id, per_page: 500 };
    const [{ startDate }, { items }] = await Promise.all([
      get(["version"], {}, signal),
      list(["journal"], wish, signal),
    ]);
    history = {
      start: new Date(startDate),
      events: items.filter(({ data }) => data.protocol === protocol && data.service === id),
    };
  });
  keep(signal, 2, "health", async () => {
    const [busy, own] = await Promise.all([
      next(),
      service ?? get([protocol, "services", id], {}, signal),
    ]);
    plots.update(busy);
    // Services that lead to services, and internal ones, have no servers.
    if (!own.loadBalancer) return;
    if (own.status === "disabled")
      return void servers.say(
        nothing("This service is disabled. Its servers receive no requests."),
      );
    const known = await get(["http", "services", id, "servers"], {}, signal);
    showQueue(known);
    const figures = new Map((busy.servers ?? []).map((server) => [server.url, server]));
    servers.fill(
      known.map((server) => ({
        ...server,
        busy: figures.get(server.url),
        isMonitored: Boolean(server.check),
        start: history?.start,
        events: history?.events.filter(({ data }) => data.server === server.url),
      })),
    );
  });
}

/** The services that a service leads to, with what they get. */
function servicesBelow({ weighted, highestRandomWeight, mirroring, failover, files, nginx }) {
  const shares = (weighted ?? highestRandomWeight)?.services ?? [];
  return [
    ...shares.map(({ name, weight }) => [name, `weight ${weight ?? 1}`]),
    ...(mirroring ? [[mirroring.service, "primary"]] : []),
    ...(mirroring?.mirrors ?? []).map(({ name, percent }) => [name, `mirror: ${percent} %`]),
    ...(failover ? [[failover.service, "primary"]] : []),
    ...(failover?.fallback ? [[failover.fallback, "fallback"]] : []),
    ...(files?.scripts ? [[files.scripts, `scripts in ${files.root}`]] : []),
    ...(nginx?.upstreams ?? []).map(({ service, address }) => [service, address]),
  ];
}

function serviceBelow([one, what], known, owner, protocol) {
  return h(
    "li",
    { class: "alert-title" },
    h("span", {}, link("services", qualify(one, owner), protocol), `, ${what}`),
    known ? objectMark(known) : null,
    outOfRotation(Object.values(known?.serverStatus ?? {})),
  );
}

function outOfRotation(statuses) {
  const up = statuses.filter((status) => status === "UP").length;
  if (up === statuses.length) return null;
  return h("span", { class: "bad" }, `${up} of ${statuses.length} in rotation`);
}

/** What servers got of connections that nobody looks into, or of datagrams. */
function connections(servers, protocol, service) {
  if (!servers.length) return nothing("This service has no servers.");
  const noun = protocol === "udp" ? "Sessions" : "Connections";
  const titles = [
    ["Server", "subject"],
    ["Status", ""],
    ["Weight", "number wide"],
    ["Active", "number wide"],
    [noun, "number"],
    ["Failed", "number wide"],
    ["Sent", "number wide"],
    ["Received", "number wide"],
  ];
  const row = (server) => [
    h("th", { scope: "row", class: "subject" }, h("code", {}, server.address)),
    h(
      "td",
      {},
      serverMark(server),
      h("div", { class: "below why" }, serverRole(server)),
      h("div", { class: "below why" }, troubles(server, true)),
      serverActions(service, server),
    ),
    h("td", { class: "number wide" }, String(server.weight)),
    h("td", { class: "number wide" }, count(server.active)),
    h("td", { class: "number" }, count(server.connections)),
    h("td", { class: `number wide ${server.failures ? "bad" : ""}` }, count(server.failures)),
    h("td", { class: "number wide" }, bytes(server.bytesToServer)),
    h("td", { class: "number wide" }, bytes(server.bytesFromServer)),
  ];
  return h(
    "table",
    {},
    h(
      "thead",
      {},
      h(
        "tr",
        {},
        titles.map(([title, kind]) => h("th", { scope: "col", class: kind }, title)),
      ),
    ),
    h(
      "tbody",
      {},
      servers.map((server) => h("tr", {}, row(server))),
    ),
  );
}

function serverTable(service) {
  const body = h("tbody");
  const columns = [
    ["Server", "subject"],
    ["Status", ""],
    ["Health checks, last hour", "wide"],
    ["Weight", "number wide"],
    ["Requests/s", "number wide"],
    ["Errors", "number wide"],
    ["p95", "number wide"],
    ["Connections", "number wide"],
    ["Sent / received", "number widest"],
    ["Actions", "number"],
  ];
  const table = h(
    "table",
    {},
    h(
      "thead",
      {},
      h(
        "tr",
        {},
        columns.map(([title, kind]) => h("th", { scope: "col", class: kind }, title)),
      ),
    ),
    body,
  );
  const node = h("div", { class: "servers" }, nothing("…"));
  const fill = collection(
    body,
    (item) => item.url,
    (item) => {
      const status = h("td");
      const past = h("td", { class: "wide" });
      const cells = columns.slice(3).map(([, kind]) => h("td", { class: kind }));
      return {
        node: h(
          "tr",
          {},
          h("th", { scope: "row", class: "subject" }, h("code", {}, item.url)),
          status,
          past,
          cells,
        ),
        update(server) {
          const { status: now, outage, health, weight, configuredWeight, busy } = server;
          const { start, events, isMonitored } = server;
          const latest = events?.[0]?.time;
          const trouble = troubles(server, true);
          renew(cells[6], [server.state, server.drainedMachine], () =>
            serverActions(service, server),
          );
          const role = serverRole(server);
          const shown = [serverMark(server).textContent, h("p", {}, trouble).textContent];
          renew(status, [now, latest, role, shown], () => [
            serverMark(server),
            h("div", { class: "below why" }, role),
            latest && !outage
              ? h("div", { class: "below" }, `since ${moment(new Date(latest))}`)
              : null,
            h("div", { class: "below why" }, trouble),
          ]);
          // The line moves on twice a minute.
          const half = Math.floor(Date.now() / 30_000);
          if (!isMonitored || (!latest && health.state === "unchecked"))
            renew(past, isMonitored, () =>
              h("span", { class: "muted" }, isMonitored ? "None yet" : "Not configured"),
            );
          else if (events) renew(past, [now, latest, half], () => timeline(now, events, start));
          write(
            cells[0],
            weight === configuredWeight ? String(weight) : `${weight} (${configuredWeight})`,
          );
          write(cells[1], busy ? rate(busy.requestsPerSecond) : "–");
          write(cells[2], busy ? share(busy.errorsPerSecond, busy.requestsPerSecond) : "–");
          write(cells[3], busy ? milliseconds(busy.p95) : "–");
          const failed = busy?.failedConnections;
          const open = busy ? count(busy.connections) : "–";
          write(cells[4], failed ? `${open}, ${count(failed)} failed` : open);
          const sides = busy && [busy.bytesToServer, busy.bytesFromServer].map(bytes);
          write(cells[5], sides ? sides.join(" / ") : "–");
        },
      };
    },
  );
  return {
    node,
    say: (text) => put(node, text),
    fill(items) {
      if (!items.length) return void put(node, nothing("This service has no servers."));
      fill(items);
      if (table.parentElement !== node) put(node, table);
    },
  };
}

/** When a server was up and down in the last hour. `events`: the latest first. */
function timeline(now, events, started) {
  const end = Date.now();
  const start = Math.max(end - HOUR_MS, started);
  const spans = [];
  let until = end;
  let status = now;
  for (const { time, data } of events) {
    const since = Math.max(start, new Date(time).getTime());
    spans.unshift([status, until - since]);
    until = since;
    status = data.before;
    if (since === start) break;
  }
  if (until > start) spans.unshift([status, until - start]);
  const down = spans.filter(([one]) => one === "DOWN").reduce((sum, [, length]) => sum + length, 0);
  const bars = spans.map(([one, length]) => {
    const bar = h("i", { class: { UP: "good", DOWN: "error" }[one] ?? "idle" });
    bar.style.flexGrow = String(length / (end - start));
    return bar;
  });
  return h(
    "div",
    { class: "past" },
    h("div", { class: "timeline", "aria-hidden": "true" }, bars),
    h("span", { class: "below" }, down ? `down for ${duration(down)}` : "no downtime recorded"),
  );
}
