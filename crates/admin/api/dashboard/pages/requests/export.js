// @ts-check
// Downloads requests as CSV.

import { h } from "../../dom.js";

/** @typedef {import("./types.js").LoggedRequest} LoggedRequest */

const COLUMNS = /** @type {(keyof LoggedRequest)[]} */ (
  "time id node client method scheme site path status reason duration routers service server requestBytes responseBytes".split(
    " ",
  )
);

/** @param {LoggedRequest[]} requests */
export function downloadCsv(requests) {
  const rows = [COLUMNS, ...requests.map((request) => COLUMNS.map((key) => cell(request[key])))];
  const href = URL.createObjectURL(
    new Blob(
      rows.map((row) => `${row.join()}\r\n`),
      { type: "text/csv" },
    ),
  );
  h("a", { href, download: "requests.csv" }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

/**
 * Clients choose these values, and a spreadsheet would run one that starts like a formula. Some
 * also split cells at semicolons.
 * @param {unknown} value
 */
const cell = (value) =>
  `"${String(value ?? "")
    .replace(/(^|;)(?=[\s"]*[=+@-])/g, "$1'")
    .replaceAll('"', '""')}"`;
