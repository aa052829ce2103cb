// @ts-check
// Reads again and again, for what no watch reports.

/** The longest pause between two reads, in milliseconds. */
const PAUSE_MAX = 10_000;

/**
 * Calls `read` while the page is visible, until `signal` is aborted.
 * @param {() => Promise<unknown>} read Returns its error, if there is one.
 * @param {AbortSignal} signal
 * @param {number} interval The pause between two reads, in milliseconds.
 * @param {number} factor After a slow read, the pause is this many times as long, so that the member is mostly idle.
 */
export async function repeat(read, signal, interval, factor = 5) {
  while (!signal.aborted) {
    const started = Date.now();
    const error = document.hidden ? null : await read();
    await sleep(error ? interval : Math.min(PAUSE_MAX, Math.max(interval, factor * (Date.now() - started))));
  }
}

/** @param {number} milliseconds */
export function sleep(milliseconds) {
  return new Promise((resolve) => setTimeout(resolve, milliseconds));
}
