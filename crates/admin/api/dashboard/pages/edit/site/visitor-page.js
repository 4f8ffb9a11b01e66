// @ts-check
// The HTML page that visitors get during maintenance, or instead of an error.

export const HTML_TYPE = "text/html; charset=utf-8";

const STYLE =
  "color-scheme:light dark;font:18px/1.5 system-ui;max-width:30em;margin:25vh auto;padding:1em;text-align:center";

/**
 * @param {string} title
 * @param {string} message
 */
export function visitorPage(title, message) {
  // In a file, braces start a template and stars stand for a secret.
  const text = message.replace(/[&<>{*]/g, (character) => `&#${character.charCodeAt(0)};`);
  const head = `<!doctype html><html lang=en style='${STYLE}'><meta name=viewport content='width=device-width'>`;
  return `${head}<title>${title}</title><h1>${title}</h1><p>${text}`;
}

/**
 * Reverses `visitorPage`. Returns `undefined` for any other body.
 * @param {string} title
 * @param {string} body
 */
export function messageOf(title, body = "") {
  const text = body.slice(visitorPage(title, "").length);
  const message = text.replace(/&#(\d+);/g, (_, code) => String.fromCharCode(Number(code)));
  return visitorPage(title, message) === body ? message : undefined;
}
