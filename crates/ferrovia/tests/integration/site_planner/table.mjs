// @ts-check
// The objects that the planner writes for given values, and the values that it rejects.

import { check, plan, save, savedHttp } from "./planner.mjs";

/** @typedef {import("./planner.mjs").Values} Values */

const PATH = { "path-0": "/api", "path-server-0": "api@file" };
const LOGIN = { login: "on", "login-use": "users" };
const OPEN = { ...LOGIN, open: "on" };
const GATES = "a-login,a-no-login";

/** @type {[Values[], string[]][]} The values of successive saves, and the resulting routers. */
const LAYOUTS = [
  [
    [{ ...LOGIN, cache: "on", hsts: "on", disabled: "on" }],
    ["a [a-hsts,a-disabled,users,a-cache] main"],
  ],
  [
    [{ ...PATH, ...LOGIN, cache: "on", "middleware:zip": "on" }],
    ["a [users,zip]", "a > a-other-paths [a-cache] main", "a > a-path-api [a-cache] api"],
  ],
  [
    [{ ...PATH, "middleware:nested": "on" }],
    ["a []", "a > a-other-paths [nested] main", "a > a-path-api [nested] api"],
  ],
  [
    [{ ...PATH, "middleware:breaker": "on" }],
    ["a []", "a > a-other-paths [breaker] main", "a > a-path-api [breaker] api"],
  ],
  [
    [PATH, { ...PATH, ...OPEN, hsts: "on", "middleware:zip": "on" }],
    [
      "a [a-hsts]",
      "a > a-login [users,zip]",
      "a > a-no-login [zip]",
      `${GATES} > a-other-paths [] main`,
      `${GATES} > a-path-api [] api`,
    ],
  ],
  [
    [OPEN, { ...OPEN, "login-use": "named" }],
    [
      "a []",
      "a > a-login [named]",
      "a > a-no-login [a-no-identity,a-no-aliases]",
      `${GATES} > a-other-paths [] main`,
    ],
  ],
  [[{ ...PATH, ...OPEN }, LOGIN], ["a [users] main"]],
  [
    [
      { server: "127.0.0.1:1", hsts: "on", cache: "on" },
      { server: "127.0.0.1:2", hsts: "on", address: "b.test", name: "b" },
    ],
    ["a [a-hsts,a-cache] a", "b [b-hsts] b"],
  ],
];

/** @type {[Values[], string, string | undefined][]} Saves, and an option of the site's router. */
const OPTIONS = [
  [[{ address: "a.test, www.a.test" }], "priority", "14"],
  [[{}, { address: "*" }], "priority", "-1"],
  [[{ address: "*" }, {}], "priority", undefined],
  [[{ monitor: "on", disabled: "on" }], "description", "Monitored when enabled"],
  [[{ monitor: "on", disabled: "on" }, { monitor: "on" }], "description", "Monitored site"],
];

/** @type {[Values, string][]} */
const REJECTED = [
  [{ address: "*, a.test" }, "enter only"],
  [{ address: "*", https: "resolver:ca" }, "no name for an automatic certificate"],
  [{ ...PATH, address: "a.test/docs" }, "must start with"],
  [{ ...OPEN, "open-paths": "/" }, "like /hook"],
  [{ ...OPEN, "open-paths": "/hook/%2e%2e/admin" }, "like /hook"],
  [{ ...OPEN, "open-paths": "/a`)||Path(`/b" }, "special characters"],
  [{ ...LOGIN, lan: "on", "lan-ranges": "" }, "each network"],
  [{ ...LOGIN, lan: "on", "lan-ranges": "::1`)||Method(`GET" }, "is not an IP address"],
  [{ ...LOGIN, lan: "on", "lan-ranges": "10.0.0.0/8 ::/00" }, "no local network"],
  [{ sso: "on", "sso-use": "regex", open: "on" }, "could forge"],
  [{ sso: "on", "sso-use": "regex", open: "on", "open-paths": "/oidc" }, "callback"],
  [{ headers: "on", "headers-customRequestHeaders": "A: 1\r\na: 2" }, "listed twice"],
  [{ headers: "on", "headers-customRequestHeaders": "A B: 1" }, "not a header"],
];

/** @param {string} text */
const write = (text) => save({ changes: [{ file: "editor.yml", text }] });

/** @param {Values[]} saves */
async function routersAfter(saves) {
  await write("{}");
  for (const [index, values] of saves.entries()) await save(await plan(values, saves[index - 1]));
  return (await savedHttp()).routers;
}

/** @param {Record<string, any>} routers */
const outline = (routers) =>
  Object.entries(routers).map(([name, { parentRefs, middlewares = [], service = "" }]) =>
    `${parentRefs ? `${parentRefs} > ` : ""}${name} [${middlewares}] ${service}`.trim(),
  );

for (const [values, expected] of REJECTED) {
  const message = await plan(values).then(() => "accepted", String);
  check(message.includes(expected) || message, true, values);
}
for (const [saves, expected] of LAYOUTS) check(outline(await routersAfter(saves)), expected, saves);
for (const [saves, key, expected] of OPTIONS)
  check((await routersAfter(saves)).a[key], expected, saves);

// Marks identify the children under any name, and a clone keeps what the form does not show.
await write(`http:
  routers:
    a: {rule: Host(\`a.test\`), middlewares: [users], tls: {options: default}}
    x: {description: Path of a site., parentRefs: [a], service: api, middlewares: [named],
      rule: Path(\`/api\`) || PathPrefix(\`/api/\`)}
    y: {description: Requests that no path takes., parentRefs: [a], service: main,
      rule: PathPrefix(\`/\`), priority: 1}
`);
const stored = { ...PATH, ...LOGIN, https: "own" };
await save(await plan({ ...stored, address: "b.test", name: "b" }, stored));
const { routers } = await savedHttp();
check(outline(routers).slice(1, 4), ["b [users]", "b > b-x [named] api", "b > b-y [] main"], "clone");
check(routers.b.tls, { options: "default" }, "TLS options of a clone");
