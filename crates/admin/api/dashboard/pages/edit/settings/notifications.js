// @ts-check
// The destinations of alerts.

import { entryList } from "./entry-list.js";

/** @param {import("./page.js").Context} context */
export function show({ main, signal }) {
  const list = {
    id: "notifications",
    title: "Notifications",
    note: "Ferrovia sends alerts and recoveries to each destination.",
    noun: "destination",
    canTest: true,
    status: () => "",
  };
  main.append(entryList(list, signal));
}
