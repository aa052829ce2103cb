// @ts-check
// When the keys below a prefix have appeared and disappeared, from the lists of `/debug/v3`.
//
// The list of changes names only the first key of a revision. But several keys can expire together, for example
// those of one lease. So after such a revision, the page asks for the history of each key that it cannot explain.

import { DOWN, RECENT } from "./instances.js";

/**
 * @typedef {import("./instances.js").Change} Change
 * @typedef {{revision: number, timeMs: number?, kind: string, keys: number, firstKey: string}} Revision
 * @typedef {{revision: number, before: object?, after: object?}} KeyChange
 */

export class History {
  /** @type {Map<string, Change[]>} The changes of each key, the oldest first. A key that was only updated has none. */
  changes = new Map();
  /** @type {Map<number, Revision>} The revisions that have changed keys which they do not name. */
  #shared = new Map();
  #lastShared = 0;
  /** Whether one of them may have created a key. */
  #hasSharedCreation = false;
  /** @type {Map<string, number>} The last shared revision at the time when the history of a key was read. */
  #explained = new Map();
  /** @type {Set<string>} Keys of which a revision does not say whether it has created or deleted them. */
  #doubtful = new Set();

  /** @param {Revision[]} revisions The oldest first. */
  add(revisions) {
    for (const item of revisions) {
      const { revision, timeMs, kind, keys, firstKey } = item;
      this.#know(firstKey);
      if (kind === "update") continue;
      if (kind === "mixed") {
        // One transaction can replace the key of an instance with its report, or the reverse.
        const key = firstKey.replace(`/${DOWN}/`, "/");
        this.#know(key);
        this.#doubtful.add(key);
      } else {
        this.#record(firstKey, { revision, time: timeMs, kind });
      }
      if (keys > 1) {
        this.#shared.set(revision, item);
        this.#lastShared = revision;
        this.#hasSharedCreation ||= kind === "create" || kind === "mixed";
      }
    }
  }

  /**
   * The keys that a shared revision may have changed, because their known changes do not add up.
   * @param {Set<string>} present The keys that exist now.
   */
  unexplained(present) {
    for (const key of present) this.#know(key);
    return [...this.changes].filter(([key, changes]) => {
      if ((this.#explained.get(key) ?? 0) >= this.#lastShared) return false;
      if (this.#doubtful.has(key)) return true;
      if (changes.length === 0) return !present.has(key) || (this.#hasSharedCreation && !this.#explained.has(key));
      const existed = changes.map(({ kind }) => kind === "create");
      return existed.at(-1) !== present.has(key) || existed.some((exists, at) => exists === existed[at - 1]);
    }).map(([key]) => key);
  }

  /** @param {string} key @param {KeyChange[]} items The history of this key. */
  explain(key, items) {
    this.#explained.set(key, this.#lastShared);
    this.#doubtful.delete(key);
    for (const { revision, before, after } of items) {
      const shared = this.#shared.get(revision);
      if (!shared || (before && after)) continue;
      const kind = after ? "create" : shared.kind === "expire" ? "expire" : "delete";
      this.#record(key, { revision, time: shared.timeMs, kind });
    }
  }

  /** @param {Revision} revision The change of a reason, which `add` does not get if v2 hides it. */
  addReason({ revision, timeMs, kind, firstKey }) {
    if (kind === "expire") this.#record(firstKey, { revision, time: timeMs, kind });
  }

  /** Number of keys that have expired together with another one, and that no lookup has found. */
  get unnamed() {
    const left = new Map([...this.#shared].filter(([, { kind }]) => kind === "expire").map(([revision, { keys }]) => [revision, keys]));
    for (const { revision } of [...this.changes.values()].flat()) {
      const keys = left.get(revision);
      if (keys) left.set(revision, keys - 1);
    }
    return [...left.values()].reduce((sum, keys) => sum + keys, 0);
  }

  /**
   * Drops what no longer matters. A key that exists keeps its last change, which says since when it is up.
   * @param {Set<string>} present
   * @param {number} now
   */
  prune(present, now) {
    const isRecent = (/** @type {number?} */ time) => now - (time ?? 0) < RECENT;
    for (const [key, changes] of this.changes) {
      const kept = changes.filter(({ time }, at) => isRecent(time) || at === changes.length - 1);
      if (present.has(key) || kept.some(({ time }) => isRecent(time))) this.changes.set(key, kept);
      else if (kept.some(({ kind }) => kind !== "create")) this.#forget(key);
    }
    for (const [revision, { timeMs }] of this.#shared) {
      if (!isRecent(timeMs)) this.#shared.delete(revision);
    }
  }

  /** @param {string} key */
  #know(key) {
    if (!this.changes.has(key)) this.changes.set(key, []);
  }

  /** @param {string} key */
  #forget(key) {
    this.changes.delete(key);
    this.#explained.delete(key);
    this.#doubtful.delete(key);
  }

  /** @param {string} key @param {Change} change */
  #record(key, change) {
    const changes = this.changes.get(key) ?? [];
    const at = changes.findLastIndex(({ revision }) => revision <= change.revision);
    if (changes[at]?.revision !== change.revision) changes.splice(at + 1, 0, change);
    this.changes.set(key, changes);
  }
}
