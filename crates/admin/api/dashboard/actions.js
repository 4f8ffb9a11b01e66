// @ts-check
// Buttons for runtime actions: renew a certificate, purge a cache, drain a server or a node.

import { changes, get, post, Problem } from "./api.js";
import { confirmDialog } from "./confirm-dialog.js";
import { h, put } from "./dom.js";
import { several } from "./format.js";
import { mark, page, prose } from "./parts.js";
import { actionAttribute } from "./permissions.js";
import { setToken, tokenHeaders } from "./session.js";

/**
 * @typedef {object} Action
 * @property {string} label The button's text.
 * @property {string} subject What the action applies to.
 * @property {Warning | null} warning The consequence to confirm, or `null` to act at once.
 * @property {string[]} path
 * @property {string[]} [domains] Those of the certificate that it concerns.
 * @property {object | ((form: HTMLFormElement) => object)} body
 * @property {() => unknown} [fields] Renders the inputs that `body` reads.
 * @property {(response: any) => string} success
 */

/** @typedef {string | (() => Promise<string>)} Warning A function finds it out on each click. */

const TOAST_MS = 6000;

/**
 * Posts an action with the editor's session, or with the API token.
 * @param {string[]} path
 * @param {object} body
 * @param {AbortSignal} [signal]
 */
export const act = (path, body, signal) => post(path, body, signal, { "x-ferrovia-edit": "1" });

/**
 * @param {{resolver: string, domains: string[], nextTry?: string}} order
 * @param {string} [label]
 */
export const renewButton = ({ resolver, domains, nextTry }, label) =>
  button({
    label: label ?? (nextTry ? "Retry" : "Renew"),
    subject: `the certificate for ${domains[0]}`,
    warning: nextTry ? null : "Ferrovia orders a new one now. This counts toward the CA's rate limit.",
    path: ["certificates", "renew"],
    domains,
    body: { resolver, domains },
    success: () => `Ordering a certificate for ${domains[0]}.`,
  });

/** @param {string} middleware */
export const purgeButton = (middleware) =>
  button({
    label: "Purge cache",
    subject: middleware,
    warning: "All nodes drop every response in this cache. The upstream's load rises until it refills.",
    path: ["http", "middlewares", middleware, "purge"],
    body: { all: true },
    success: ({ forgotten }) => `Purged ${several(forgotten, "response")} on this node.`,
  });

/**
 * @param {string} service
 * @param {{url: string, state: string}} server
 */
export const serverButton = (service, { url, state }) =>
  drainButton(url, state, ["http", "services", service, "servers"], {
    body: { url },
    warning:
      "The server gets no new clients. Requests in flight finish, and sticky sessions stay. " +
      `If ${service} has no other server, new clients get 503.`,
  });

/** @param {{name: string, status: string}} node */
export const nodeButton = ({ name, status }) =>
  ["ready", "drained"].includes(status)
    ? drainButton(name, status, ["nodes", name], { body: {}, warning: () => nodeWarning(name) })
    : null;

/**
 * Asks the API, because another node may have been drained since the page was updated.
 * @param {string} name
 */
async function nodeWarning(name) {
  /** @type {{name: string, isLastReady?: boolean}[] | null} */
  const nodes = await get(["nodes"], { details: true, node: "_local" }, undefined).catch(() => null);
  if (!nodes) return "The node fails `/ping`. It is unknown whether another node is ready.";
  return nodes.some((node) => node.name === name && node.isLastReady)
    ? "This is the last ready node. `/ping` will fail on every node, so load balancers have none left."
    : "The node fails `/ping`, so that load balancers move its traffic to other nodes.";
}

/**
 * @param {string} subject
 * @param {string} state
 * @param {string[]} path
 * @param {{body: object, warning: Warning}} drain
 */
function drainButton(subject, state, path, { body, warning }) {
  const isReady = state === "ready";
  return button({
    label: isReady ? "Drain" : "Resume",
    subject,
    warning: isReady ? warning : null,
    path,
    body: { ...body, state: isReady ? "drain" : "ready" },
    success: () => `${subject} ${isReady ? "is draining" : "is back in rotation"}.`,
  });
}

/** @param {Action} action */
export function button(action) {
  const click = async () => {
    if (typeof action.warning === "string") return openDialog(action, action.warning);
    if (action.warning) {
      const warning = await action.warning();
      // The user may have left the page, or clicked again.
      const isWanted = node.isConnected && !document.querySelector(".action-dialog");
      return isWanted && openDialog(action, warning);
    }
    node.disabled = true;
    await run(action).catch((problem) => openDialog(action, null, problem));
    node.disabled = false;
  };
  const name = `${action.label} ${action.subject}`;
  const attributes = { type: "button", class: "button action", "aria-label": name, click };
  const target = actionAttribute(action.path, action.domains);
  const node = h("button", { ...attributes, ...target }, action.label);
  return node;
}

/**
 * @param {Action} action
 * @param {HTMLFormElement} [form]
 */
async function run({ path, body, success }, form) {
  const text = success(await act(path, form && typeof body === "function" ? body(form) : body));
  const toast = h("p", { class: "toast", role: "status" });
  document.querySelector(".toast")?.remove();
  document.querySelector("#main")?.append(toast);
  // Screen readers announce only changes to a live region that already exists.
  requestAnimationFrame(() => put(toast, text));
  setTimeout(() => toast.remove(), TOAST_MS);
  for (const kind of ["configuration", "health", "any"]) changes.dispatchEvent(new Event(kind));
}

/**
 * Asks for confirmation, or shows why the action failed.
 * @param {Action} action
 * @param {string | null} warning
 * @param {unknown} [problem]
 */
const openDialog = (action, warning, problem) =>
  confirmDialog({
    title: `${action.label} ${action.subject}`,
    warning: warning && prose(warning),
    label: action.label,
    fields: action.fields?.(),
    run(form) {
      const tokenField = /** @type {HTMLInputElement?} */ (form.querySelector("[name=token]"));
      if (tokenField) setToken(tokenField.value.trim());
      return run(action, form);
    },
    describe,
    problem,
  });

/**
 * Explains a failure. If credentials are missing, it asks for them.
 * @param {unknown} problem
 */
async function describe(problem) {
  const message = mark("error", problem instanceof Error ? problem.message : String(problem));
  if (!(problem instanceof Problem) || problem.status !== 401) return message;
  const wasRejected = "x-api-token" in tokenHeaders();
  setToken(null);
  const field = h("input", { type: "password", name: "token", autocomplete: "off" });
  return [
    wasRejected ? message : null,
    (await hasEditor())
      ? h("p", {}, h("a", { href: page(["editor"]) }, "Log in"), " first, or enter the API token.")
      : h("p", {}, "This action requires the API token."),
    h("label", { class: "field" }, h("span", {}, "API token"), field),
  ];
}

const hasEditor = () =>
  get(["version"], {}, undefined).then(
    ({ editor }) => Boolean(editor),
    () => false,
  );
