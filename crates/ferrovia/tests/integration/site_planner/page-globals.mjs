// @ts-check
// The globals that the dashboard's modules use while they load. Import this file first.

/** @type {string[]} The proxy's addresses, and the seed. */
export const [API, WEB, SEED] = Reflect.get(globalThis, "process").argv.slice(2);

const ignore = () => {};
const element = () => ({ setAttribute: ignore, append: ignore, replaceChildren: ignore });

Object.assign(globalThis, {
  location: new URL(`http://${API}/dashboard/`),
  addEventListener: ignore,
  document: { createElement: element, body: { appendChild: element }, addEventListener: ignore },
});
