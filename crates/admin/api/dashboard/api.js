// Asks the API, and knows whether it answers.

import { whileLoading } from "./loading.js";
import { requireLogin, tokenHeaders } from "./session.js";

/** The API lies beside the dashboard, whatever prefix stands before both. */
const API = new URL("../api/", new URL(location.pathname.replace(/\/?$/, "/"), location.origin));
/** A change answers when it is in force, which may wait for names of servers. */
const PATIENCE = { GET: 8000, POST: 20_000 };

/** What the API said instead of an answer; `answer` is what else it said. */
export class Problem extends Error {
  constructor(message, status, answer = {}) {
    super(message);
    this.status = status;
    this.answer = answer;
  }
}

/** Whether the API answers. Fires `change`. */
export const connection = new (class extends EventTarget {
  lostSince = null;
  lastAnswer = null;

  answered() {
    this.lastAnswer = new Date();
    this.#set(null);
  }

  lost() {
    this.#set(this.lostSince ?? new Date());
  }

  #set(lostSince) {
    const isOther = Boolean(lostSince) !== Boolean(this.lostSince);
    this.lostSince = lostSince;
    if (isOther) this.dispatchEvent(new Event("change"));
  }
})();

/** The milliseconds by which Ferrovia's clock is ahead of the browser's. */
let clockOffset = 0;

/** Returns the milliseconds until a time that the API has named, by Ferrovia's clock. */
export const timeUntil = (time) => Date.parse(time) - Date.now() - clockOffset;

/** The endpoints that merge the data of all nodes. */
const MERGED = ["requests", "traffic", "sites", "alerts", "status", "diagnostics"];

/** Fires `response` for each response that covers the page's nodes. */
export const coverage = new EventTarget();

/** The node that the page's URL selects, or `null` for all. */
export const selectedNode = () => new URLSearchParams(location.hash.split("?")[1]).get("node");

/** Reads the data of the selected node, unless the parameters have another `node`. */
async function read(segments, parameters, options, signal) {
  const node = selectedNode();
  const isMerged = MERGED.includes(segments[0]) || segments.at(-1) === "servers";
  const isScoped = isMerged && (parameters?.node ?? node) === node;
  const url = address(segments, isScoped ? { ...parameters, node } : parameters);
  const response = await whileLoading(url, ask(url, options, signal));
  const detail = { path: url.pathname, headers: response.headers };
  if (isScoped) coverage.dispatchEvent(new CustomEvent("response", { detail }));
  return response;
}

/** Builds the address of a page of the API. Segments are names as they are. */
export function address(segments, parameters = {}) {
  const url = new URL(segments.map(encodeURIComponent).join("/"), API);
  for (const [name, value] of Object.entries(parameters)) {
    for (const one of [value].flat()) {
      if (one !== undefined && one !== null && one !== "") url.searchParams.append(name, one);
    }
  }
  return url;
}

/** Gets the JSON of a page. */
export async function get(segments, parameters, signal, headers = {}) {
  return (await read(segments, parameters, { headers }, signal)).json;
}

/** Gets a page of a list: `items`, the number of all that are wanted, and whether more follow. */
export async function list(segments, parameters, signal) {
  const { json, headers } = await read(segments, { ...parameters, total: true }, {}, signal);
  const total = headers.get("x-total-count");
  return {
    items: json,
    total: total === null ? json.length : Number(total),
    hasMore: Number(headers.get("x-next-page")) > 1,
    lacksNodes: Number(headers.get("x-missing-node-count")) > 0,
  };
}

/** Sends JSON and gets JSON. */
export async function post(segments, body, signal, more = {}) {
  const headers = { "content-type": "application/json", ...more };
  const options = { method: "POST", headers, body: JSON.stringify(body) };
  return (await ask(address(segments), options, signal)).json;
}

async function ask(url, options, signal) {
  const signals = [AbortSignal.timeout(PATIENCE[options.method ?? "GET"])];
  if (signal) signals.push(signal);
  let response;
  let text;
  try {
    response = await fetch(url, {
      cache: "no-store",
      ...options,
      headers: { ...tokenHeaders(), ...options.headers },
      signal: AbortSignal.any(signals),
    });
    clockOffset = Date.parse(response.headers.get("date")) - Date.now() || 0;
    text = await response.text();
  } catch (error) {
    if (signal?.aborted) throw error;
    connection.lost();
    throw new Problem("Cannot connect to Ferrovia.", 0);
  }
  // So a proxy before this one says that nobody is behind it.
  if ([502, 503, 504].includes(response.status)) connection.lost();
  else connection.answered();
  let json;
  try {
    json = JSON.parse(text);
  } catch {
    if (response.ok)
      throw new Problem(`${url.pathname} did not return JSON. Your session may have expired.`, 0);
  }
  if (!response.ok) {
    // Without `requireLogin`, the version is public and only some calls need a login.
    if (json?.reason === "login" && url.href === address(["version"]).href) requireLogin();
    throw new Problem(
      json?.message ?? `${url.pathname} returned HTTP ${response.status}.`,
      response.status,
      json,
    );
  }
  return { json, headers: response.headers };
}

/** Changes as Ferrovia tells them: `configuration`, `health`, `diagnostics`, `alert`, `recovery`, `node`, and `any`. */
export const changes = new (class extends EventTarget {
  #source = null;
  #again = null;

  /** Listens while the page is seen: browsers open only a few connections to one host. */
  start() {
    document.addEventListener("visibilitychange", () => this.#listen());
    connection.addEventListener("change", () => this.#listen());
    this.#listen();
  }

  #listen() {
    const isWanted = !document.hidden && !connection.lostSince;
    clearTimeout(this.#again);
    if (!isWanted) {
      this.#source?.close();
      this.#source = null;
      return;
    }
    if (this.#source) return;
    this.#source = new EventSource(address(["events"]));
    const tell = (kind) => {
      this.dispatchEvent(new Event(kind));
      this.dispatchEvent(new Event("any"));
    };
    for (const kind of ["configuration", "health", "diagnostics", "alert", "recovery", "node"]) {
      this.#source.addEventListener(kind, () => tell(kind));
    }
    // After a silence of any kind something may have been missed.
    for (const kind of ["hello", "reset"]) {
      this.#source.addEventListener(kind, () => this.dispatchEvent(new Event("any")));
    }
    this.#source.addEventListener("error", () => {
      if (this.#source?.readyState !== EventSource.CLOSED) return;
      this.#source = null;
      this.#again = setTimeout(() => this.#listen(), 10_000);
    });
  }
})();

/**
 * Does something now and then every so many seconds, until `signal` says that the page is gone.
 * Waits while nobody looks, and begins at once when Ferrovia answers again or tells a change of `kind`,
 * if that is not null.
 */
export function keep(signal, seconds, kind, work) {
  let timer = null;
  let isBusy = false;
  let isWantedAgain = false;
  const turn = async () => {
    clearTimeout(timer);
    if (signal.aborted) return;
    if (isBusy) {
      isWantedAgain = true;
      return;
    }
    isBusy = true;
    isWantedAgain = false;
    try {
      await work();
    } catch (error) {
      if (!(error instanceof Problem) && !signal.aborted) console.error(error);
    }
    isBusy = false;
    if (signal.aborted) return;
    if (isWantedAgain) timer = setTimeout(turn, 100);
    else if (!document.hidden) timer = setTimeout(turn, seconds * 1000);
  };
  const seen = () => document.hidden || turn();
  document.addEventListener("visibilitychange", seen, { signal });
  connection.addEventListener("change", () => connection.lostSince || turn(), { signal });
  if (kind) changes.addEventListener(kind, turn, { signal });
  signal.addEventListener("abort", () => clearTimeout(timer));
  turn();
}
