// Objects as labels of containers, which say the same as a file.

import { staysWhenEmpty } from "./emptied-options.js";
import { doubleQuoted } from "./yaml.js";

/** Gives the labels of an object: pairs of name and value. Throws if they would mean something else. */
export function labels(path, value) {
  if (value === null || value === undefined) return [];
  const odd = path.find((key) => !/^[\p{L}\p{N}_-]+$/u.test(key));
  if (odd !== undefined)
    throw new Error(`Labels cannot have the name “${odd}”. Use only letters, digits, - and _.`);
  const name = path.reduce((text, key) => text + (typeof key === "number" ? `[${key}]` : `.${key}`));
  if (Array.isArray(value)) {
    if (!value.length) return staysWhenEmpty(path.slice(4)) ? [[name, ""]] : [];
    if (value.every((one) => typeof one !== "object")) {
      if (value.some((one) => /,|^\s|\s$/.test(one)))
        throw new Error(`Labels cannot list ${path.at(-1)} with commas or surrounding spaces.`);
      return [[name, value.join(",")]];
    }
    return value.flatMap((one, index) => labels([...path, index], one));
  }
  if (typeof value !== "object") return [[name, String(value)]];
  const entries = Object.entries(value).filter(([, member]) => member !== undefined);
  // An empty section says that it is there.
  if (!entries.length) return [[name, "true"]];
  return entries.flatMap(([key, member]) => labels([...path, key], member));
}

/** The labels for a Compose file, which reads a dollar sign as a variable. `null`: it has to go. */
export const compose = (pairs) =>
  [
    "labels:",
    ...pairs.map(([name, value]) =>
      value === null ? `  # remove ${name}` : `  ${name}: ${quoted(value)}`,
    ),
  ].join("\n") + "\n";

const quoted = (text) => doubleQuoted(text).replaceAll("$", "$$$$");
