// Numbers, times and keys as text.

/** Characters that control a terminal, break the line, or change the direction of the text. */
const UNPRINTABLE = /[\p{Cc}\p{Zl}\p{Zp}\p{Bidi_Control}]/gu;
const ESCAPES = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };

const UNITS = [[86_400, "d"], [3600, "h"], [60, "min"], [1, "s"]];

/** Replaces unprintable characters by the escapes that the programs also use: `\n`, `\u{202e}`. */
export function printable(text) {
  return text.replace(UNPRINTABLE, (c) => ESCAPES[c] ?? `\\u{${c.codePointAt(0).toString(16)}}`);
}

/** Like `printable`, but keeps lines and tabs. */
export function printableLines(text) {
  return text.replaceAll("\r\n", "\n").replace(/[^\n\t]+/g, printable);
}

/** A duration in its two largest units: "3 d 4 h", "12 s". */
export function duration(seconds) {
  const total = Math.max(0, Math.floor(seconds));
  const at = UNITS.findIndex(([size]) => total >= size);
  if (at < 0) return "0 s";
  const [[size, unit], next] = [UNITS[at], UNITS[at + 1]];
  const first = `${Math.floor(total / size)} ${unit}`;
  const rest = next ? Math.floor((total % size) / next[0]) : 0;
  return rest > 0 ? `${first} ${rest} ${next[1]}` : first;
}

/** A short duration: "0.5 ms", "2 s". */
export function latency(seconds) {
  return seconds < 1 ? `${round(seconds * 1000)} ms` : `${round(seconds)} s`;
}

/** A size: "512 B", "1.4 GiB". */
export function bytes(size) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let at = 0;
  for (; size >= 1024 && at < units.length - 1; at++) size /= 1024;
  return `${round(size)} ${units[at]}`;
}

/** A count with separators: "1,234,567". */
export function count(number) {
  return Math.round(number).toLocaleString("en");
}

/** "1 key", "2 keys". */
export function plural(number, noun) {
  return `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
}

/** A list in a sentence: "a", "a and b", "a, b and c". */
export function list(items) {
  return items.length < 2 ? items.join("") : `${items.slice(0, -1).join(", ")} and ${items.at(-1)}`;
}

/** The local time of day: "14:03:27". */
export function timeOfDay(date) {
  return date.toLocaleTimeString("en-GB");
}

function round(number) {
  return number >= 100 ? Math.round(number) : Number(number.toPrecision(2));
}
