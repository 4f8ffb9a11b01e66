// Values as YAML, to be copied.

const PLAIN = /^[A-Za-z/][\w./@+ -]*$/;
const WORD = /^(true|false|yes|no|on|off|null|y|n)$/i;

/** Writes a value as lines of YAML. */
export const yaml = (value) => lines(value, "").trimStart();

function lines(value, indent) {
  if (Array.isArray(value)) {
    if (!value.length) return " []\n";
    return `\n${value.map((one) => `${indent}-${item(one, `${indent}  `)}`).join("")}`;
  }
  if (value !== null && typeof value === "object") {
    const entries = Object.entries(value).filter(([, one]) => one !== undefined);
    if (!entries.length) return " {}\n";
    return `\n${entries.map(([key, one]) => `${indent}${scalar(key)}:${lines(one, `${indent}  `)}`).join("")}`;
  }
  return ` ${scalar(value)}\n`;
}

/** A mapping begins in the line of its dash. */
const item = (value, indent) => lines(value, indent).replace(/^\n\s*/, " ");

function scalar(value) {
  if (typeof value !== "string") return String(value);
  return PLAIN.test(value) && !WORD.test(value) && !value.endsWith(" ")
    ? value
    : doubleQuoted(value);
}

/** JSON leaves some characters unescaped that YAML forbids, or reads as line breaks. */
export const doubleQuoted = (text) =>
  JSON.stringify(text).replace(
    /[\u007f-\u009f\u2028\u2029\ufeff\ufffe\uffff]/g,
    (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
