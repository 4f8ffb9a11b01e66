// @ts-check
// What the dashboard uses, and the Node.js 18 of Debian 12 lacks.

/** @param {object} owner @param {string} name @param {unknown} value */
function provide(owner, name, value) {
  if (!(name in owner)) Object.defineProperty(owner, name, { value });
}

/** @param {string} url @param {string} [base] */
function parseUrl(url, base) {
  return URL.canParse(url, base) ? new URL(url, base) : null;
}

class EventWithDetail extends Event {
  /** @param {string} type @param {CustomEventInit} [options] */
  constructor(type, options) {
    super(type, options);
    this.detail = options?.detail;
  }
}

/** Turns a method that changes an array into one that returns a changed copy. @param {Function} method */
function onCopy(method) {
  return /** @this {unknown[]} @param {unknown[]} values */ function (...values) {
    const copy = [...this];
    method.apply(copy, values);
    return copy;
  };
}

provide(URL, "parse", parseUrl);
provide(globalThis, "CustomEvent", EventWithDetail);
provide(Array.prototype, "toReversed", onCopy(Array.prototype.reverse));
provide(Array.prototype, "toSorted", onCopy(Array.prototype.sort));
provide(Array.prototype, "toSpliced", onCopy(Array.prototype.splice));
