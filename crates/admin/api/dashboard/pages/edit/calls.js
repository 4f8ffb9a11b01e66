// The editor's part of the API: docs/reference/editor-api.md has its calls.

import { get, post } from "../../api.js";
import { session, setToken } from "../../session.js";
import { reportMissing } from "./missing.js";

/** Who asks, until somebody logs out. */
let person = null;

session.addEventListener("logout", () => (person = null));

/** Returns the user, if that is known. */
export const knownUser = () => person;

export const bring = setToken;

/** Asks the editor. */
export const ask = (path, parameters, signal) =>
  noticed(get(["edit", ...path], parameters, signal));

/** Has the editor do something. `hashes`: what the files were when they were read. */
export const call = (path, body, signal, hashes) =>
  noticed(
    post(["edit", ...path], body, signal, {
      "x-ferrovia-edit": "1",
      ...(hashes ? { "if-match": hashes.map((hash) => `"${hash}"`).join(", ") || "*" } : {}),
    }),
  ).then((answer) => {
    reportMissing(answer);
    return answer;
  });

/** When a session has ended, the next page asks for a login. */
const noticed = (answer) =>
  answer.catch((problem) => {
    if (problem.answer?.reason === "login") person = null;
    // A wrong password has the same reason, but does not end the session.
    if (problem.answer?.ways) session.dispatchEvent(new Event("logout"));
    throw problem;
  });

export async function me(signal) {
  if (person) return person;
  person = await ask(["me"], {}, signal);
  session.dispatchEvent(new CustomEvent("login", { detail: person }));
  return person;
}

/** Makes the next page load the choices of its forms again. */
export const refreshMe = () => void (person = null);

export const forget = () => {
  session.dispatchEvent(new Event("logout"));
  setToken(null);
};

/** What options there are: by path, in small letters. */
let options = null;

export async function schema(signal) {
  options ??= new Map(
    (await ask(["schema"], {}, signal)).options.map((one) => [one.path.toLowerCase(), told(one)]),
  );
  return options;
}

/** An option as forms tell of it, without the signs of the reference. */
function told({ text, ...option }) {
  const plain = (one) => one?.replace(/`` ?| ?``|`|\*\*/g, "");
  const words = plain(text ?? "").replace(/ ?(May be empty: \{\}|Not in Traefik)\./g, "");
  return {
    ...option,
    text: words,
    default: ['""', "[]", "{}", "nil"].includes(option.default) ? null : option.default,
    defaultText: plain(option.defaultText),
  };
}
