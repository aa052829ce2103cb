// The differences between two values, line by line.

import { indent, kindOf } from "../keys/value.js";

/** Number of equal lines that are shown before and after a difference. */
const CONTEXT = 2;

/** Upper bound of the pairs of lines that are compared, so that ten differences do not block the page. */
const PAIRS_MAX = 1_000_000;

/** The beginning of a JSON document. A cut one cannot be parsed. */
const JSON_START = /^\s*(\[\s*)*\{\s*"|^\s*\[\s*"/;

/**
 * Returns the rows that lead from one value to another, or none if they are equal. A value has its `text`, and
 * `isCut`. The `kind` of a row is `same`, `removed` or `added` with a `line`, or `skipped` with a `count` of lines.
 */
export function difference(before, after) {
  if (before.text === after.text) return [];
  const indented = [before, after].map(({ text, isCut }) => ((isCut ? JSON_START.test(text) : kindOf(text) === "json") ? indent(text) : text));
  // Indenting hides a change of the white space.
  const texts = indented[0] === indented[1] ? [before.text, after.text] : indented;
  return skipSame(compare(...texts.map((text) => (text ? text.split("\n") : []))));
}

/** Returns a row for each line of two lists of lines. */
export function compare(old, now) {
  const shorter = Math.min(old.length, now.length);
  let [start, end] = [0, 0];
  while (start < shorter && old[start] === now[start]) start++;
  while (start + end < shorter && old.at(-1 - end) === now.at(-1 - end)) end++;
  const middle = (lines) => lines.slice(start, lines.length - end);
  return [...rows("same", old.slice(0, start)), ...align(middle(old), middle(now)), ...rows("same", old.slice(old.length - end))];
}

/** Keeps the longest common subsequence. With too many lines, all count as replaced. */
function align(old, now) {
  if (old.length * now.length > PAIRS_MAX) return [...rows("removed", old), ...rows("added", now)];
  // `common[i][j]` is its length for the lines from `old[i]` and `now[j]` on.
  const common = Array.from({ length: old.length + 1 }, () => new Uint16Array(now.length + 1));
  for (let i = old.length - 1; i >= 0; i--) {
    for (let j = now.length - 1; j >= 0; j--) {
      common[i][j] = old[i] === now[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1]);
    }
  }
  const result = [];
  let [i, j] = [0, 0];
  while (i < old.length && j < now.length) {
    if (old[i] === now[j]) {
      result.push({ kind: "same", line: old[i++] });
      j++;
    } else if (common[i + 1][j] >= common[i][j + 1]) {
      result.push({ kind: "removed", line: old[i++] });
    } else {
      result.push({ kind: "added", line: now[j++] });
    }
  }
  return [...result, ...rows("removed", old.slice(i)), ...rows("added", now.slice(j))];
}

function rows(kind, lines) {
  return lines.map((line) => ({ kind, line }));
}

function skipSame(all) {
  const result = [];
  for (const [at, row] of all.entries()) {
    const isNearChange = all.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1).some(({ kind }) => kind !== "same");
    if (isNearChange) result.push(row);
    else if (result.at(-1)?.kind === "skipped") result.at(-1).count++;
    else result.push({ kind: "skipped", count: 1 });
  }
  return result;
}
