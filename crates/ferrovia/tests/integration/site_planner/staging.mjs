// @ts-check
// Staging and rate limits through later edits, a clone and a removal.

import { WEB } from "./page-globals.mjs";
import { check, plan, save, savedHttp } from "./planner.mjs";
import { mergedPercentile } from "../../../../admin/api/dashboard/latency.js";
import { ownObjects } from "../../../../admin/api/dashboard/pages/edit/site/stored.js";

const SITE = { address: "127.0.0.1", server: "127.0.0.1:1" };
const STAGING = {
  ...SITE,
  staging: "on",
  "staging-server": "127.0.0.1:2",
  "staging-for": "share",
  "staging-share": "50",
  "staging-ranges": "127.0.0.1",
  "staging-health": "on",
};
const LIMIT = { limit: "on", "limit-paths": "/login", "limit-average": "99", "limit-period": "1s" };

/** @type {(kind: string, name: string) => Promise<void>} */
const addLogin = (kind, name) =>
  save({ changes: [{ path: ["http", kind, name, "middlewares"], value: ["users"] }] });

/** @type {(attempt: Promise<unknown>, expected: string) => Promise<void>} */
async function checkRefused(attempt, expected) {
  const message = await attempt.then(() => "accepted", String);
  check(message.includes(expected) || message, true, expected);
}

/** @param {unknown} title */
async function checkLogin(title) {
  for (const path of ["/", "/", "/login", "/login"])
    check((await fetch(`http://${WEB}${path}`)).status, 401, [title, path]);
}

for (const audience of ["share", "addresses"]) {
  const staged = { ...STAGING, ...LIMIT, "staging-for": audience };
  const ended = { ...staged, staging: "" };
  await save({ changes: [{ file: "editor.yml", text: "{}" }] });
  await save(await plan(staged));
  await checkRefused(addLogin("services", "a"), "adds errors");
  await checkRefused(addLogin("routers", "a-unlimited"), "adds errors");
  await save(await plan(ended, staged));
  check(Object.keys((await savedHttp()).services), ["a"], "go back");

  // The site's only login is on its service.
  await addLogin("services", "a");
  const named = { ...staged, "staging-server": "next@file", "staging-health": "" };
  await checkRefused(plan(named, ended).then(save), "adds errors");
  await save(await plan(staged, ended));
  await checkLogin(audience);
  const { changes, site } = await plan(staged, staged);
  check(changes, [], "unchanged");
  const names = Object.values(await savedHttp()).flatMap(Object.keys);
  const removed = site ? ownObjects(site).map((one) => one.name) : [];
  check(removed.sort(), names.sort(), "removal");

  await save(await plan({ ...ended, address: "b.test", name: "b" }, ended));
  await save(await plan({ ...ended, promote: "on" }, staged));
  await checkLogin("promoted");
  const { services, routers } = await savedHttp();
  check(Object.keys(services), ["a-green", "b"], "promoted and cloned");
  check([routers["b-other-paths"].service, services.b.middlewares], ["b", ["users"]], "clone");
  check(routers["b-limited"].parentRefs, ["b"], "rate limit of a clone");
}

const gone = { ...STAGING, "staging-server": "gone@file", "staging-health": "" };
await save({ changes: [{ file: "editor.yml", text: "{}" }] });
await checkRefused(plan(gone), "does not exist");

const injected = { "staging-for": "addresses", "staging-ranges": "::1`)||Method(`GET" };
await checkRefused(plan({ ...STAGING, ...injected }), "is not an IP address");
await checkRefused(plan({ ...STAGING, "staging-share": "100" }), "1 to 99");
await checkRefused(plan({ ...LIMIT, "limit-paths": "/a`)||Path(`/b" }), "special characters");

// One slow request beside 99 fast ones does not move the comparison's p95.
const series = { p50: [], p95: [1.3, null, 3000], p99: [] };
const p95 = mergedPercentile({ ...series, buckets: [[[17, 99]], null, [[62, 1]]] }, "p95", 0, 3);
check([p95?.toFixed(1), mergedPercentile(series, "p95", 0, 3)], ["1.3", 3000], "percentiles");
