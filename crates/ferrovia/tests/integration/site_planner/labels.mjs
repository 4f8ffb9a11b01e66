// @ts-check
// Prints one JSON line for each random site that has labels: those, and the objects of a save.

import { check, pick, plan } from "./planner.mjs";
import { containerLabels } from "../../../../admin/api/dashboard/pages/edit/site/container-labels.js";

const SITES = 60;

const flag = () => pick("on", "");
/** @type {(usual: string, ...others: string[]) => string} */
const mostly = (usual, ...others) => pick(...Array(11).fill(usual), pick(...others));
const text = () =>
  `a${pick("$HOME ${x} $$", '"\\n', " # b: c", "ü😀", "\u2028\ufeff", "', true")}${pick("z", "$")}`;

for (let count = 0; count < SITES; count++) {
  const draft = await plan({
    name: mostly(pick("", "Shop_1", "büro"), "shop.test", "a b", "a[0]", "a: b"),
    address: pick("shop.test", "shop.test, Bücher.test", "shop.test/a$b", "*"),
    server: mostly(
      pick("127.0.0.1:3000", "https://127.0.0.1:8443", "h2c://127.0.0.1:50", "main@file"),
      ...["127.0.0.1:81/app", "/run/app.sock", "http://a:b@127.0.0.1:81", "uwsgi://127.0.0.1:81"],
    ),
    https: pick("none", "own", "resolver:ca"),
    redirect: flag(),
    monitor: flag(),
    health: flag(),
    "health-path": pick("", "/health?a=b,c"),
    "health-interval": "10s",
    login: flag(),
    "login-use": pick("", "users"),
    user: mostly("kim", "doe,jane"),
    password: "correct horse",
    open: mostly("", "on"),
    sso: flag(),
    "sso-issuer": "https://login.test",
    "sso-clientId": text(),
    "sso-clientSecret": mostly(text(), "file:/run/secret", "env:SECRET"),
    from: flag(),
    "from-sourceRange": "10.0.0.0/8, fd00::/8",
    maintenance: flag(),
    "maintenance-body": `${text()}\n\t\u0085\u007f${text()}`,
    outage: mostly("", "on"),
    "outage-body": text(),
    disabled: flag(),
    hsts: flag(),
    headers: flag(),
    "headers-customResponseHeaders": `${mostly("X-A", "X.A")}: ${text()}\nServer:`,
    cache: flag(),
    challenge: flag(),
    waf: flag(),
    "waf-mode": "detect",
    "waf-rules": mostly("", "/srv/rules"),
    "middleware:zip": flag(),
  }).catch((error) => check(/automatic certificate|must start with/.test(error), true, error.stack));
  if (!draft) continue;
  /** @type {Record<string, Record<string, unknown>>} */
  const http = {};
  for (const { kind, name, value } of draft.created) (http[kind] ??= {})[name] = value;
  try {
    console.log(JSON.stringify({ compose: containerLabels(draft), file: { http } }));
  } catch (error) {
    check(String(error).startsWith("Error: Labels cannot"), true, String(error));
  }
}
