// @ts-check
// DNS providers for wildcard certificates, and the ACME contact.

import { h } from "../../../dom.js";
import { several } from "../../../format.js";
import { mark, page } from "../../../parts.js";
import { showContact } from "../acme-contact.js";
import { entryList } from "./entry-list.js";

/** @param {import("./page.js").Context} context */
export function show({ main, signal, person }) {
  const list = {
    id: "dns-providers",
    title: "DNS providers",
    note: "For wildcard certificates, and for sites that the CA cannot reach.",
    noun: "DNS provider",
    kindLabel: "Provider",
    nameHint: "Sites select it as their certificate resolver.",
    choices: { caResolver: person.caResolvers },
    status,
  };
  main.append(entryList(list, signal));
  showContact(main, signal);
}

/** @param {import("./entry-form.js").Entry} entry */
function status({ status: { ca, routers, error } }) {
  if (error) return mark("error", error);
  const usage = routers
    ? [`Used by ${several(routers, "router")}. `, h("a", { href: page(["certificates"]) }, "View certificates")]
    : ["Not used yet. ", h("a", { href: page(["editor"]) }, "Add a site"), " such as *.example.org."];
  return [h("p", {}, usage), ca && h("small", {}, `CA: ${ca}`)];
}
