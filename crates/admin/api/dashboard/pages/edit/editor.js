// The pages that change the configuration. The dashboard loads them only if there is an editor.

import { connection } from "../../api.js";
import { h, put } from "../../dom.js";
import { failure, heading, nothing, page } from "../../parts.js";
import { isWithinLimit } from "../../permissions.js";
import { resumeAfterLogin } from "../../session.js";
import { me } from "./calls.js";
import * as certificates from "./certificates.js";
import * as cluster from "./cluster.js";
import * as create from "./create.js";
import * as files from "./files.js";
import * as history from "./history.js";
import { look } from "./keep.js";
import { isObject, reopen } from "./link.js";
import * as login from "./login.js";
import * as object from "./object.js";
import * as settings from "./settings/page.js";
import * as site from "./site/page.js";
import * as undo from "./undo.js";

const TABS = [
  ["", "New site", site.show],
  ["files", "Files", files.show],
  ["history", "Edit history", history.show],
  ["cluster", "Cluster", cluster.show],
];

/** Whether a change waits to be kept is asked once. */
let hasLooked = false;

const styles = h("link", { rel: "stylesheet", href: new URL("./edit.css", import.meta.url) });
const styled = new Promise((resolve) => {
  styles.addEventListener("load", resolve);
  styles.addEventListener("error", resolve);
});
document.head.append(styles);

export async function show({ main, segments: [area, ...path], query, signal }) {
  await styled;
  let person;
  try {
    person = await me(signal);
  } catch (problem) {
    if (signal.aborted) return;
    const again = () => {
      // Repeats the requests that were denied before the login.
      connection.dispatchEvent(new Event("change"));
      // The navigation shows the user once that is known.
      if (resumeAfterLogin()) me().catch(() => {});
      else show({ main, segments: [area, ...path], query, signal });
    };
    if (problem.answer?.reason === "login")
      return login.show({ main, query, ways: problem.answer.ways ?? [], signal, done: again });
    return void put(main, heading("Editor"), failure(problem));
  }
  // Beyond their hosts, limited editors get the page that a viewer gets.
  const isReadOnly = person.hosts && !(await isWithinLimit(path, signal));
  if (signal.aborted) return;
  if (!hasLooked)
    look(signal).then(
      () => (hasLooked = true),
      () => {},
    );
  const role = isReadOnly ? "viewer" : person.role;
  const context = { main, path, query, signal, person: { ...person, role } };
  const [first, kind] = path;
  if (area === "settings") return settings.show(context);
  if (first === "users") return location.replace(page(["settings"]));
  if (isObject(path)) return path.length > 2 ? object.show(context) : create.show(context);
  if (first === "sites" && kind) return site.show(context);
  if (first === "history" && kind) return undo.show(context);
  if (first === "tls" && kind === "certificates") return certificates.show(context);
  const tabs = tabsFor(person);
  const tab = first ? tabs.find(([sign]) => sign === first) : tabs[0];
  if (!tab) return void put(main, heading("Page not found"), nothing("This page does not exist."));
  put(main, heading("Editor"), menu(tabs, tab));
  tab[2](context);
}

/** Viewers make no sites, and only owners resolve differences between nodes. */
const tabsFor = ({ role, node }) =>
  TABS.filter(([sign]) => {
    if (sign === "") return role !== "viewer";
    return sign !== "cluster" || (role === "owner" && Boolean(node));
  });

const menu = (tabs, current) =>
  h(
    "nav",
    { class: "tabs", "aria-label": "Editor sections" },
    tabs.map((tab) =>
      h(
        "a",
        {
          href: page(["editor", tab[0]].filter(Boolean)),
          "aria-current": tab === current ? "page" : null,
          // The same address alone would change nothing.
          click: (event) => event.target.hash === location.hash && reopen(),
        },
        tab[1],
      ),
    ),
  );
