// @ts-check
// Runs in the dashboard. Replays a case of recorded-sites.txt, and returns its result.

/** @typedef {Record<string, string>} Values */

const FILE = "editor.yml";

/** @type {(name: string) => Promise<any>} */
const editorModule = (name) => import(new URL(`pages/edit/${name}.js`, location.href).href);

/**
 * Opens the form of the site `a`, or an empty one.
 * @param {string | null} router One of the site's routers.
 */
async function openForm(router) {
  const [{ me }, { loadCatalog }, { loadSite }, { sections, readValues }] = await Promise.all(
    ["calls", "site/catalog", "site/stored", "site/sections"].map(editorModule),
  );
  const { signal } = new AbortController();
  const catalog = await loadCatalog(signal);
  const site = router && (await loadSite(`${router}@file`, catalog, signal));
  const context = { catalog, site, person: await me(), signal };
  const form = document.createElement("div");
  form.append(...sections(context).flat().filter(Boolean));
  return { context, /** @type {Values} */ initial: readValues(form) };
}

/**
 * @param {Awaited<ReturnType<typeof openForm>>} form
 * @param {Values} entered
 * @returns {Promise<unknown[]>}
 */
async function plannedChanges({ context, initial }, entered) {
  const [{ Draft }, { planSite }] = await Promise.all(["site/draft", "site/plan"].map(editorModule));
  const values = Object.entries({ ...initial, ...entered }).filter(([, value]) => value !== null);
  const draft = new Draft(context, initial, Object.fromEntries(values));
  await planSite(draft);
  return draft.changes;
}

/** @param {string} input A title, and then a file, lines that start with `save:`, or both. */
async function replayCase(input) {
  const { ask, call } = await editorModule("calls");
  /** @param {unknown[]} changes */
  const apply = (changes) => call(["apply"], { changes }, undefined, []);
  const [, ...lines] = input.split("\n");
  const given = lines.filter((line) => !/^(save|open): /.test(line)).join("\n");
  const router = /^open: (.*)/m.exec(input)?.[1] ?? "a";
  await apply([{ file: FILE, text: "{}" }]);
  const blank = await openForm(null);
  if (given) await apply([{ file: FILE, text: `${given}\n` }]);
  const saves = [...input.matchAll(/^save: (.*)/gm)].map((match) => JSON.parse(match[1]));
  const headlines = [];
  for (const [index, entered] of saves.entries()) {
    const isNew = !given && !index;
    const site = isNew && { address: "a.localhost", server: "127.0.0.1:1", https: "none" };
    const form = isNew ? blank : await openForm(router);
    const { headline } = await apply(await plannedChanges(form, { ...site, ...entered }));
    if (headline) headlines.push(`headline: ${headline}`);
  }
  const form = await openForm(router);
  const shown = Object.entries(form.initial).filter(([name, value]) => value !== blank.initial[name]);
  const { text } = await ask(["files"], { file: FILE });
  return [
    ...headlines,
    `form: ${JSON.stringify(Object.fromEntries(shown.sort()))}`,
    `unchanged save: ${(await plannedChanges(form, {})).length} changes`,
    saves.length ? text.replace(/Since \S+Z/g, "Since TIME").replace(/side-\w{8}/, "side-ID") : "",
  ].join("\n");
}

void Object.assign(globalThis, { replayCase });
