// @ts-check
// Runs in the dashboard of any browser: the steps of an operator, with nothing but the page's controls.

const TIMEOUT_MS = 60_000;

/**
 * @template T
 * @param {() => T} look
 * @returns {Promise<NonNullable<T>>}
 */
async function until(look) {
  for (const end = Date.now() + TIMEOUT_MS; Date.now() < end; ) {
    const found = look();
    if (found) return found;
    await new Promise((resolve) => requestAnimationFrame(resolve));
  }
  throw new Error(`timed out: ${look}\n${document.body.innerText}`);
}

/** @param {string} text */
const see = (text) => until(() => document.body.innerText.includes(text));

/** @param {string} text The start of a visible button, link, switch or section. */
async function press(text) {
  const all = "main :is(a, button:enabled, summary, .toggle), nav a";
  const controls = () => /** @type {HTMLElement[]} */ ([...document.querySelectorAll(all)]);
  const isWanted = (/** @type {HTMLElement} */ one) =>
    one.checkVisibility() && one.textContent?.startsWith(text);
  (await until(() => controls().find(isWanted))).click();
}

/** @param {Record<string, string>} values By the names of visible fields. */
async function enter(values) {
  for (const [name, value] of Object.entries(values)) {
    const find = () => /** @type {HTMLInputElement} */ (document.querySelector(`[name=${name}]`));
    await until(() => find()?.checkVisibility());
    find().value = value;
    find().dispatchEvent(new Event("input", { bubbles: true }));
  }
}

/**
 * @param {string} headline
 * @param {string} button
 * @param {string} next A text of the page that follows.
 */
async function accept(headline, button, next) {
  await see(`Preview: ${headline} shop.localhost.`);
  await press(button);
  await see(next);
}

/** @param {string} page */
const go = (page) => (location.hash = `#/${page}`);

const STEPS = {
  /** @param {string} server */
  async publish(server) {
    await enter({ address: "shop.localhost", server });
    await accept("created", "Save", "Add another");
  },
  async protect() {
    await press("Edit site");
    await press("Access control");
    await press("Basic authentication");
    await enter({ user: "kim", password: "correct horse" });
    await accept("added a password to", "Save", "Add another");
  },
  async previewUndo() {
    await press("Undo in edit history");
    await see("Added a password to shop.localhost.");
    await press("Undo…");
    await see("This removes access control");
  },
  undo: () => accept("removed the password from", "Undo", "Reverted change 2"),
  /** @param {string} server */
  async stage(server) {
    go("editor/sites/shop%40file");
    await press("Staging");
    await press("Try a release");
    await enter({ "staging-server": server });
    await accept("started staging of", "Save", "Add another");
  },
  async promote() {
    await press("Compare with staging");
    await press("Promote…");
    await accept("promoted staging of", "Promote", "Daily totals");
    await see("promoted staging of shop.localhost (");
    go("editor/history");
    await see("Promoted staging of shop.localhost.");
  },
  /** @param {string} key */
  async createAccount(key) {
    go(`editor?first=${key}`);
    await enter({ name: "ann", password: "correct horse" });
    await press("Create");
    await see("Access control");
  },
};

void Object.assign(globalThis, { STEPS });
