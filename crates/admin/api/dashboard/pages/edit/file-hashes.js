// @ts-check
// The versions of the files that a form was made from. The API merges its changes with later ones.

import { ask } from "./calls.js";

/** @typedef {Record<string, string>} FileHashes By file. */

/** The SHA-256 of no bytes. */
const MISSING_FILE = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

/**
 * @param {{ file?: string }} person `file` gets new objects, and may not exist yet.
 * @param {AbortSignal} [signal]
 * @returns {Promise<FileHashes>}
 */
export async function readFileHashes({ file }, signal) {
  /** @type {{ file: string, hash: ?string }[]} */
  const files = await ask(["files"], {}, signal);
  const entries = files.flatMap((one) => (one.hash ? [[one.file, one.hash]] : []));
  return Object.fromEntries(file ? [[file, MISSING_FILE], ...entries] : entries);
}

/**
 * Returns the `base` of a request: the hashes of only those files that it changes.
 * @param {{ file?: string }[]} changes
 * @param {FileHashes} hashes
 * @param {{ file?: string }} person
 */
export function baseOf(changes, hashes, person) {
  const files = new Set(changes.map(({ file }) => file ?? person.file));
  return Object.fromEntries(Object.entries(hashes).filter(([file]) => files.has(file)));
}
