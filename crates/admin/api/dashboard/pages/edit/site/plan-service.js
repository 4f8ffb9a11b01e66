// @ts-check
// Plans a site's service: upstreams, a directory, PHP, a 404 page, or a placeholder for a redirect.

import { member } from "../form.js";
import { fullName, localName } from "./catalog.js";
import { InputError } from "./hostnames.js";
import {
  SERVICE_NAME,
  enteredUpstreams,
  newBalancer,
  serverUrl,
  storedUpstreams,
  updateBalancer,
} from "./plan-upstreams.js";
import { listAt, onlyServer, serversOf } from "./stored.js";
import { HTML_TYPE, visitorPage } from "./visitor-page.js";

/** @typedef {import("./draft.js").Draft} Draft */

const PHP_SOCKET = "/run/php/php-fpm.sock";
const PHP_SOURCE = "*.php";
const NOT_FOUND = {
  status: 404,
  headers: { "Content-Type": HTML_TYPE },
  body: visitorPage("Not found", "There is no site at this address."),
};
const SERVER_URL = ["loadBalancer", "servers", 0, "url"];

/** @param {import("./stored.js").Stored | undefined} service */
const isNotFound = (service) => Number(member(member(service?.value, "answer"), "status")) === 404;

/**
 * Returns the values of the service's fields. A service that they cannot describe appears by name.
 * @param {import("./stored.js").StoredSite | null} site
 */
export function serviceValues(site) {
  const files = member(site?.service?.value, "files");
  const [scripts, name] = [member(files, "scripts"), member(site?.router.value, "service")];
  const upstreams = storedUpstreams(site?.service);
  const local = site?.destination ? "redirect" : isNotFound(site?.service) ? "not-found" : null;
  const address = files || local || !name ? "" : fullName(name);
  return {
    target: local ?? (scripts ? "php" : files ? "directory" : "upstream"),
    upstreams: upstreams.length ? upstreams : [{ id: 0, address, weight: "1", isDrained: false }],
    root: member(files, "root") ?? "",
    php: scripts ? (onlyServer(site?.php) ?? fullName(scripts)) : PHP_SOCKET,
  };
}

/**
 * Returns the name of the router's service, if it changes.
 * @param {Draft} draft
 * @returns {Promise<string | undefined>}
 */
export async function planService(draft) {
  const { site, values } = draft;
  if (values.target === "redirect" || values.target === "not-found") {
    if (!draft.isChanged("target")) return undefined;
    draft.remove(site?.php);
    if (values.target === "not-found") return replaceService(draft, { answer: NOT_FOUND });
    // No request reaches it. With `noop@internal`, logs and traffic would omit the site.
    return replaceService(draft, { answer: { status: 204 } });
  }
  if (values.target !== "upstream") return planFiles(draft);
  const controls = Object.keys({ ...values, ...draft.initial });
  if (
    !draft.isChanged(...controls.filter((one) => /^(target|server|weight|drain|health)/.test(one)))
  )
    return undefined;
  const [{ address }, second] = enteredUpstreams(values);
  if (!second && SERVICE_NAME.test(address)) {
    checkReplaceable(draft);
    return localName(address);
  }
  if (site?.service && serversOf(site.service).length)
    return void updateBalancer(draft, site.service);
  draft.remove(site?.php);
  return replaceService(draft, newBalancer(draft));
}

/** @param {Draft} draft */
async function planFiles(draft) {
  const { site, values } = draft;
  if (!draft.isChanged("target", "root", "php")) return undefined;
  if (draft.isChanged("root", "target") && !/^\/+[^/]/.test(values.root))
    throw new InputError("Enter the directory as an absolute path, such as /srv/www.", "root");
  const scripts = values.target === "php" ? await planPhp(draft) : undefined;
  const files = member(site?.service?.value, "files");
  if (!site?.service || !files)
    return replaceService(draft, { files: { root: values.root, scripts } });
  if (draft.isChanged("root")) draft.set(site.service, ["files", "root"], values.root);
  if (scripts) draft.set(site.service, ["files", "scripts"], scripts);
  if (!draft.isChanged("target")) return undefined;
  const before = listAt(files, "hide");
  const hide = before.filter((pattern) => pattern !== PHP_SOURCE);
  if (values.target === "directory") {
    // Without PHP, the scripts and their passwords would be served as text.
    hide.push(PHP_SOURCE);
    draft.set(site.service, ["files", "scripts"], undefined);
    draft.remove(site.php);
  }
  if (hide.length !== before.length)
    draft.set(site.service, ["files", "hide"], hide.length ? hide : undefined);
  return undefined;
}

/**
 * Returns the name of the service for scripts, if it changes.
 * @param {Draft} draft
 */
async function planPhp(draft) {
  const { site, values } = draft;
  if (!draft.isChanged("target", "php")) return undefined;
  if (!values.php) throw new InputError("Enter the socket or address of php-fpm.", "php");
  if (SERVICE_NAME.test(values.php)) return localName(values.php);
  const url = draft.read("php", (text) => serverUrl(text, "fastcgi"));
  if (site?.php && onlyServer(site.php)) return void draft.set(site.php, SERVER_URL, url);
  return draft.create("services", `${draft.name}-php`, { loadBalancer: { servers: [{ url }] } });
}

/**
 * Changes the type of the site's own service, or creates one and returns its name.
 * @param {Draft} draft
 * @param {Record<string, unknown>} options
 */
async function replaceService(draft, options) {
  const service = draft.site?.service;
  if (!service || (draft.initial.target === "upstream" && !serversOf(service).length)) {
    checkReplaceable(draft);
    return draft.create("services", draft.name, options);
  }
  for (const type of ["loadBalancer", "files", "answer"])
    draft.assign(service, [type], options[type]);
  return undefined;
}

/**
 * A service's own middlewares may be the site's only access control.
 * @param {Draft} draft
 */
function checkReplaceable({ site }) {
  if (site?.serviceMiddlewares.length)
    throw new InputError(
      `Another service would lack the middlewares of this one (${site.serviceMiddlewares.join(", ")}). Edit the service or the router instead.`,
    );
}
