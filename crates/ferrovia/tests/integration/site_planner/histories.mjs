// @ts-check
// Saves random values over each other. Responses must depend only on the last ones.

import { WEB } from "./page-globals.mjs";
import { check, pick, plan, save } from "./planner.mjs";

/** @typedef {import("./planner.mjs").Values} Values */

const SAVES = 12;
const PATHS = ["/", "/hook", "/hook/a", "/hookadmin", "/api", "/api/public/a", "/api/publicity"];

/** @returns {Values} */
const randomValues = () => ({
  address: pick("127.0.0.1", "*"),
  login: pick("on", "on", "on", ""),
  "login-use": pick("users", "named"),
  open: pick("on", ""),
  "open-paths": pick("/hook", "/hook, /api/public"),
  lan: pick("on", ""),
  "lan-ranges": pick("127.0.0.0/8", "10.0.0.0/8"),
  from: pick("on", "", ""),
  "from-sourceRange": "10.0.0.0/8",
  disabled: pick("on", "", "", "", ""),
  cache: pick("on", ""),
  hsts: pick("on", ""),
  "middleware:zip": pick("on", ""),
  "middleware:rewrite": pick("on", ""),
  ...(pick("on", "") && { "path-0": "/api", "path-server-0": "api@file" }),
});

/** @type {(values: Values, path: string) => number} */
function expectedStatus(values, path) {
  /** @param {string} prefix */
  const isBelow = (prefix) => `${path}/`.startsWith(`${prefix}/`);
  const isOpen = values.open && values["open-paths"].split(", ").some(isBelow);
  const isLocal = values.lan && values["lan-ranges"].startsWith("127.");
  if (values.disabled || values.from) return 403;
  if (values.login && !isOpen && !isLocal) return 401;
  return values["path-0"] && isBelow("/api") ? 201 : 200;
}

let initial;
for (let count = 0; count < SAVES; count++) {
  const values = randomValues();
  await save(await plan(values, initial));
  for (const path of PATHS) {
    const { status } = await fetch(`http://${WEB}${path}`, { method: "POST" });
    check(status, expectedStatus(values, path), { path, initial, values });
  }
  check((await plan(values, values)).changes, [], { unchanged: values, initial });
  initial = values;
}
