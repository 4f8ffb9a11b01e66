// What changed since Ferrovia started, as far as its journal goes back.

import { keep, list } from "../api.js";
import { collection, h, put } from "../dom.js";
import { moment, several } from "../format.js";
import { about, failure, heading, link, mark, nothing, page, prose, serverMark } from "../parts.js";

const PER_PAGE = 50;

export function show({ main, query, signal }) {
  const number = Number(query.get("page")) || 1;
  const changes = h("ul", { class: "changes" });
  const place = h("div", {}, changes);
  put(
    main,
    heading("Events", {
      note: "Alerts, configuration reloads, changes of servers and nodes, and new or resolved findings.",
    }),
    place,
  );
  const fill = collection(
    changes,
    (event) => event.id,
    (event) => ({ node: change(event) }),
  );
  keep(signal, 30, "any", async () => {
    try {
      const { items, hasMore } = await list(
        ["journal"],
        { per_page: PER_PAGE, page: number },
        signal,
      );
      if (!items.length) return void put(place, nothing("No events since Ferrovia started."));
      fill(items);
      put(
        place,
        changes,
        h(
          "nav",
          { class: "pager", "aria-label": "Pagination" },
          number > 1 ? h("a", { href: page(["changes"], { page: number - 1 }) }, "Newer") : null,
          hasMore ? h("a", { href: page(["changes"], { page: number + 1 }) }, "Older") : null,
        ),
      );
    } catch (problem) {
      if (problem.status) put(place, failure(problem));
      throw problem;
    }
  });
}

/** One change as a line. */
export function change({ time, event, data }) {
  const when = new Date(time);
  const [sign, ...text] = (TELLERS[event] ?? (() => [mark("idle", event)]))(data);
  return h(
    "li",
    {},
    h("time", { datetime: time }, moment(when)),
    sign,
    h("span", { class: "text" }, text),
  );
}

const TELLERS = {
  alert: ({ status, severity, title, text }) => [
    status === "firing" ? mark(severity ?? "error", "Alert", true) : mark("good", "Resolved", true),
    h("details", {}, h("summary", {}, title), h("p", {}, prose(text))),
  ],
  recovery: ({ status, title }) =>
    status === "began"
      ? [mark("good", "Recovering", true), `${title}. The alert ends if that lasts.`]
      : [mark("error", "Alert", true), `The recovery did not last: ${title}`],
  node: ({ node, status, isFullyDrained }) => [
    mark(isFullyDrained ? "warning" : (NODE_TONES[status] ?? "idle"), "Node", true),
    `Node ${node} is ${status === "draining" ? "shutting down" : status}`,
    isFullyDrained ? ". No node is ready." : null,
  ],
  health: ({ protocol, service, server, status, before }) => [
    serverMark({ status }, true),
    h("code", {}, server),
    " in ",
    link("services", service, protocol),
    ` is ${STATES[status] ?? status}`,
    before ? ` (was ${STATES[before] ?? before})` : null,
  ],
  configuration({ generation, added, changed, removed, objects }) {
    const parts = [
      [added, "added"],
      [changed, "changed"],
      [removed, "removed"],
    ].filter(([number]) => number);
    const numbers = parts.map(([number, word]) => `${number} ${word}`).join(", ");
    const few = objects
      .slice(0, 3)
      .map(({ kind, name: text, change: word }, index) => [
        index ? ", " : ": ",
        (word !== "removed" && about(objectRef(kind, text))) || `${kind} ${text}`,
      ]);
    const more = added + changed + removed - Math.min(3, objects.length);
    return [
      mark("good", "Configuration", true),
      `Configuration ${generation} applied`,
      numbers ? ` (${numbers})` : " (no objects changed)",
      few,
      more > 0 ? ` and ${more} more` : null,
    ];
  },
  diagnostics({ total, found, mended, new: fresh, gone }) {
    const first = [fresh[0]?.object, fresh[0]?.message].filter(Boolean).join(": ") || null;
    const sign = found
      ? mark(fresh.some((one) => one.severity === "error") ? "error" : "warning", "Findings", true)
      : mark("good", "Resolved", true);
    const sentence = [
      found ? several(found, "new finding") : null,
      mended ? `${mended} resolved` : null,
    ]
      .filter(Boolean)
      .join(", ");
    return [
      sign,
      sentence,
      first || gone[0] ? prose(`: ${first ?? gone[0]}`) : null,
      total
        ? [" · ", h("a", { href: page(["diagnostics"]) }, several(total, "finding"), " open")]
        : " · no open findings",
    ];
  },
};

const NODE_TONES = { ready: "good", down: "error" };
const STATES = { UP: "up", DOWN: "down", DRAIN: "draining", MAINT: "in maintenance" };

/** Converts an event's `kind`, such as `router` or `TCP router`. */
function objectRef(kind, name) {
  const [noun, protocol = "http"] = kind.toLowerCase().split(" ").reverse();
  return { protocol, kind: `${noun}s`, name };
}
