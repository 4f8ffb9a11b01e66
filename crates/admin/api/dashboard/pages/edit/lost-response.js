// @ts-check
// Finds out from the history whether a save has succeeded although its response has not arrived.

import { timeUntil } from "../../api.js";
import { ask } from "./calls.js";

/**
 * @typedef {object} SentSave
 * @property {{ files: { file: string, hash: string }[], lines?: string }} preview
 * @property {string} author
 * @property {number} sentAt By the browser's clock.
 */

/** Ferrovia may still be validating a change whose connection has broken. */
const PAUSES_MS = [0, 500, 1500];
/** The API's times are whole seconds. */
const CLOCK_TOLERANCE_MS = 2000;

/**
 * Tells whether a failure may follow a successful save: no response, that of a proxy in front, or
 * that to a request which the browser has repeated.
 * @param {{ status?: number, answer?: { reason?: string } }} problem
 */
export const mayHideSuccess = ({ status = 400, answer }) =>
  answer?.reason ? ["changed", "changed_since"].includes(answer.reason) : status === 0 || status >= 500;

/**
 * Returns the entry of a save, if it has one. Throws if Ferrovia cannot be reached.
 * @param {SentSave} save
 */
export async function findSaved({ preview, author, sentAt }) {
  /** @type {any[]} */
  const entries = await ask(["history"], {}, undefined);
  const age = Date.now() - sentAt + CLOCK_TOLERANCE_MS;
  return entries.find(
    ({ who, time, files, lines, lost }) =>
      who === author &&
      !lost &&
      -timeUntil(time) <= age &&
      preview.files.every(({ hash }) => files.some((/** @type {any} */ one) => one.before === hash)) &&
      // The history has no diff of a very large change.
      (!lines || changedLines(lines) === changedLines(preview.lines)),
  );
}

/**
 * Like `findSaved`, but gives Ferrovia time to finish.
 * @param {SentSave} save
 */
export async function awaitSaved(save) {
  for (const pause of PAUSES_MS) {
    await new Promise((resolve) => setTimeout(resolve, pause));
    const entry = await findSaved(save);
    if (entry) return entry;
  }
}

const changedLines = (diff = "") => diff.match(/^[+-].*/gm)?.join("\n");
