// @ts-check
// A text area turns each line end into a line feed. This module restores those of the stored value.

import { compare } from "../v3/diff.js";

/**
 * Returns the typed text with the line ends of the stored one. A new line ends like the line before it.
 * @param {string} stored
 * @param {string} typed
 */
export function withLineEnds(stored, typed) {
  const ends = stored.match(/\r\n?|\n/g) ?? [];
  const [old, lines] = [stored.split(/\r\n?|\n/), typed.split(/\r\n?|\n/)];
  const remaining = new Set(lines);
  /** @type {number[]} The positions of the lines that were removed since the last equal one. */
  let removed = [];
  /** @param {string} line Returns the position of the line that this one replaces, or -1. */
  const replace = (line) => {
    // In a long text, `compare` also reports equal lines as removed and added.
    const equal = removed.findIndex((at) => old[at] === line);
    const found = equal >= 0 ? equal : removed.findIndex((at) => !remaining.has(old[at]));
    return found < 0 ? -1 : removed.splice(found, 1)[0];
  };

  const parts = [];
  let [next, end] = [0, ends[0] ?? "\n"];
  for (const { kind, line } of compare(old, lines)) {
    if (kind === "removed") {
      removed.push(next++);
      continue;
    }
    if (kind === "same") removed = [];
    end = ends[kind === "same" ? next++ : replace(line)] ?? end;
    parts.push(line, end);
  }
  return parts.slice(0, -1).join("");
}
