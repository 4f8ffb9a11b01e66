// @ts-check
// Shows a runtime drain in the site form, whose own switch only sets the weight.

import { get } from "../../../api.js";
import { h, put } from "../../../dom.js";
import { page } from "../../../parts.js";
import { fullName } from "./catalog.js";

/**
 * Returns a note that appears if a button, the API or a command has drained an upstream.
 * @param {string | undefined} service
 */
export function drainNote(service) {
  const note = h("div", { class: "drain-note", hidden: true });
  if (!service) return note;
  const path = ["http", "services", fullName(service)];
  const show = (/** @type {{url: string, state: string, drainedMachine?: string}[]} */ servers) => {
    const drained = servers.filter((one) => one.drainedMachine || one.state !== "ready");
    const lines = drained.map(({ url, drainedMachine }) =>
      h(
        "p",
        {},
        h("code", {}, url),
        ` gets no new clients, whatever you set here: ${drainedMachine ? "its machine" : "it"} is out of service. `,
        h("a", { href: page(path) }, "Resume it on the service's page."),
      ),
    );
    put(note, lines);
    note.hidden = !lines.length;
  };
  // The list is empty for a service that has no servers, where the service's own path would fail.
  get(["http", "servers"], { search: path[2], per_page: 1000 }, undefined).then(
    (/** @type {any[]} */ all) => show(all.filter((one) => one.service === path[2])),
    () => {},
  );
  return note;
}
