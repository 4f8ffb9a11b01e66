// A change that closes the way of whoever made it goes back by itself, unless somebody keeps it.

import { timeUntil } from "../../api.js";
import { h, put, write } from "../../dom.js";
import { duration } from "../../format.js";
import { ask, call } from "./calls.js";
import { reopen } from "./link.js";

const place = h("div", { class: "keeping", role: "alert", hidden: true });
let timer = null;
const TAKING_BACK_MS = 1500;

/** Shows how much time is left for a change, on every page. */
export function countDown({ id, number, keepBefore }) {
  clearInterval(timer);
  if (!place.isConnected) document.querySelector("#main").before(place);
  const left = h("b", { role: "timer" });
  const trouble = h("span", {});
  const keep = async () => {
    try {
      await call(["history", id ?? number, "keep"], {});
      finish("Change confirmed.");
    } catch (problem) {
      // Only a refusal of the editor has a reason; all else comes from somebody else.
      const isHere = Boolean(problem.answer?.reason);
      write(
        trouble,
        isHere
          ? ` ${problem.message}`
          : " Cannot confirm from here. Open the dashboard at its new address and confirm the change there.",
      );
    }
  };
  const tick = () => {
    const rest = timeUntil(keepBefore);
    write(left, duration(rest));
    if (rest > -TAKING_BACK_MS) return;
    finish("The change was not confirmed and has been rolled back.");
    reopen();
  };
  place.hidden = false;
  put(
    place,
    h(
      "p",
      {},
      `Change ${number} may lock you out of this page. Unless you confirm it, it will be rolled back in `,
      left,
      ".",
      trouble,
    ),
    h("button", { type: "button", class: "button main", click: keep }, "Confirm change"),
  );
  tick();
  timer = setInterval(tick, 1000);
}

function finish(text) {
  clearInterval(timer);
  const close = () => {
    place.hidden = true;
  };
  put(
    place,
    h("p", {}, text),
    h("button", { type: "button", class: "button", click: close }, "Close"),
  );
}

/** Looks for a change that waits to be kept, after the page was loaded again. */
export async function look(signal) {
  const [latest] = (await ask(["history"], {}, signal)).filter(
    ({ keepBefore }) => keepBefore && timeUntil(keepBefore) > 0,
  );
  if (latest && place.hidden) countDown(latest);
}
