// @ts-check
// Reads the keys below the prefix of the services, and their history, again and again.
//
// The number of requests in a round does not depend on the number of services. One list has the changes of all
// reasons, so a `_down` is read when it has changed. If the history is incomplete, another list has all reasons at once.

import { KEY_NOT_FOUND, contains, directoryPath } from "../lib/client.js";
import { repeat } from "../lib/repeat.js";
import { Store } from "../lib/ui.js";
import { decode, encode, percentEncode } from "../v3/bytes.js";
import { positionOf } from "../v3/pages.js";
import { History } from "./history.js";
import { DOWN, RECENT, groupServices, reasonKey, serviceOf } from "./instances.js";

/** Number of keys and directories that are read. */
export const KEYS_MAX = 2000;

/** Time between two reads, in milliseconds. */
const INTERVAL = 1000;
/** A browser opens at most six connections to a member, and the other parts of the page need some. */
const PARALLEL_READS = 2;
/** Number of keys whose history one read asks for. */
const LOOKUPS_MAX = 20;
/** An announcer that cannot use v2 writes its reason to this directory, followed by the key of its instance. */
const OUTSIDE = `/${DOWN}`;
/** The error codes for a directory that does not exist. With the second one, a key is in the place of its parent. */
const ABSENT = [KEY_NOT_FOUND, 104];

/**
 * @typedef {import("./instances.js").Entry} Entry
 * @typedef {import("../lib/client.js").Client} Client
 * @typedef {import("../lib/client.js").RequestError} RequestError
 * @typedef {{key?: string, value?: string, ttl?: number, dir?: boolean, nodes?: Node[]}} Node
 * @typedef {{keys: Entry[], directories: string[], isCut: boolean}} Listing
 */

export class Catalog extends Store {
  /** When the keys were read; 0 before the first response. */
  readAt = 0;
  /** @type {RequestError?} */
  error = null;
  /** @type {RequestError?} */
  reasonError = null;
  /** @type {RequestError?} */
  historyError = null;
  /** @type {number?} The time at which the history that was read begins; `null` before the first response. */
  historyStart = null;
  /** @type {Listing} */
  #listing = { keys: [], directories: [], isCut: false };
  /** @type {Map<string, Listing>} The directories with reasons, in the order in which they were read. */
  #reasons = new Map();
  /** @type {Set<string>} Those that may have changed since, the latest change last. */
  #due = new Set();
  /** Whether some of them are being read. */
  #isReadingDue = false;
  /** @type {boolean?} Whether changes of reasons were missed; `null` until the history tells. */
  #hasGap = null;
  /** @type {Map<string, {modRevision: number, value: string}>} The values that the lists of v3 cut. */
  #longValues = new Map();
  #history = new History();
  /** The revision up to which the history was read, and when. */
  #position = { revision: 0, time: 0 };
  /** @type {Map<string, number>} The same for each list of the changes of reasons. */
  #reasonPositions = new Map();
  /** The revision in the status at the last read. */
  #statusRevision = 0;

  /**
   * @param {Client} client
   * @param {string} prefix Without a slash at its end.
   * @param {() => {state: string, revision: number, historyAge: number?} | undefined} v3Status The last status of a member.
   */
  constructor(client, prefix, v3Status) {
    super();
    this.client = client;
    this.prefix = prefix;
    this.v3Status = v3Status;
  }

  get services() {
    // The history alone would show a service without its living instances.
    return this.readAt ? groupServices(this.prefix, this.#entries, this.#history.changes, Date.now()) : [];
  }

  /** Whether the prefix has more keys than were read. */
  get isCut() {
    return [this.#listing, ...this.#reasons.values()].some(({ isCut }) => isCut);
  }

  /** Whether the user may read only a part of the prefix. */
  get isPartial() {
    return !this.#readable(this.prefix).includes(this.prefix);
  }

  /** Whether there are reasons that the page has yet to read. */
  get isReading() {
    return this.#hasGap !== false || this.#due.size > 0 || this.#isReadingDue;
  }

  /** Number of keys that have expired recently, and whose names the page does not know. */
  get unnamed() {
    return this.#history.unnamed;
  }

  get #entries() {
    return [this.#listing, ...this.#reasons.values()].flatMap(({ keys }) => keys);
  }

  /**
   * The directory if the user may read all of it, and otherwise those below it that the user may read.
   * @param {string} directory
   */
  #readable(directory) {
    const { directories } = this.client.caller;
    return directories.some((own) => contains(own, directory)) ? [directory] : directories.filter((own) => contains(directory, own));
  }

  /** Reads until the returned function is called. The history needs a quorum and reasons may be many, so neither delays the keys. */
  follow() {
    const stop = new AbortController();
    this.#repeat("error", () => this.#readKeys(stop.signal), stop.signal);
    this.#repeat("reasonError", () => this.#readReasons(stop.signal), stop.signal, 1);
    this.#repeat("historyError", () => this.#readHistory(stop.signal), stop.signal);
    return () => stop.abort();
  }

  /**
   * @param {"error" | "reasonError" | "historyError"} field
   * @param {() => Promise<void>} read @param {AbortSignal} signal @param {number} [factor]
   */
  #repeat(field, read, signal, factor) {
    repeat(async () => {
      this[field] = await read().then(() => null, (error) => error);
      this.changed();
      return this[field];
    }, signal, INTERVAL, factor);
  }

  /** @param {AbortSignal} signal */
  async #readKeys(signal) {
    const whole = this.#readable(this.prefix);
    /** @type {Listing[]} */
    const parts = [];
    for (const directory of whole) {
      const read = parts.reduce((sum, { keys, directories }) => sum + keys.length + directories.length, 0);
      parts.push(await this.#list(directory, Math.max(1, KEYS_MAX - read), signal));
    }
    if (this.v3Status()?.state === "on") {
      // Only v3 sees a key such as `/services/web/1` beside a key `/services/web`.
      parts.push(await this.#listV3(true, [], signal));
      // Only v3 lists the keys of a permission that is no directory, such as `/services/web-`.
      if (this.isPartial) parts.push(await this.#listV3(false, whole, signal));
    }
    this.#listing = {
      keys: [...new Map(parts.flatMap(({ keys }) => keys).toReversed().map((entry) => [entry.key, entry])).values()],
      directories: parts.flatMap(({ directories }) => directories),
      isCut: parts.some(({ isCut }) => isCut),
    };
    const present = new Set(this.#listing.keys.map(({ key }) => key));
    this.#longValues = new Map([...this.#longValues].filter(([key]) => present.has(key)));
    this.readAt = Date.now();
  }

  /**
   * A directory, and the nodes below it that are not hidden.
   * @param {string} directory @param {number} limit @param {AbortSignal} signal
   * @returns {Promise<Listing>}
   */
  async #list(directory, limit, signal) {
    try {
      const { json, headers } = await this.client.getKeys(directoryPath(directory), { recursive: true, limit }, signal);
      const nodes = flatten(json.node);
      return {
        keys: nodes.filter(({ dir }) => !dir).map(({ key = "", value = "", ttl }) => ({ key, value, ttl })),
        directories: nodes.filter(({ dir }) => dir).map(({ key = "" }) => key),
        isCut: headers.has("Link"),
      };
    } catch (error) {
      const { code, isRefusal } = /** @type {RequestError} */ (error);
      // A user may be allowed to read an instance, but not its reason.
      const isForeign = isRefusal && !this.#readable(directory).includes(directory);
      if (!ABSENT.includes(code) && !isForeign) throw error;
      return { keys: [], directories: [], isCut: false };
    }
  }

  /**
   * The keys below the prefix that the user may read.
   * @param {boolean} flat Only the keys that v2 does not see.
   * @param {string[]} known Directories in which no further page begins.
   * @param {AbortSignal} signal
   * @returns {Promise<Listing>}
   */
  async #listV3(flat, known, signal) {
    /** @type {Entry[]} */
    const keys = [];
    const path = `/debug/v3/keys?flat=${flat}&prefix=${inQuery(`${this.prefix}/`)}`;
    /** @type {string?} */
    let position = "";
    while (position !== null && keys.length < KEYS_MAX) {
      const { json } = await this.client.get(`${path}&${position}`, signal);
      for (const item of json.items) {
        const key = decode(atob(item.key));
        if (known.some((directory) => key.startsWith(`${directory}/`))) continue;
        keys.push({ key, value: await this.#wholeValue(key, item, `${path}&detail=true&${positionOf(item)}`, signal) });
      }
      const skipped = json.next && known.find((directory) => decode(atob(json.next.key)).startsWith(`${directory}/`));
      // `0` follows the slash.
      position = skipped ? `from=${inQuery(`${skipped}0`)}` : json.next && positionOf(json.next);
    }
    const directories = flat ? [] : [...new Set(keys.map(({ key }) => parentOf(key)))];
    return { keys, directories, isCut: position !== null };
  }

  /**
   * The lists of v3 cut values, but an address or a reason must be complete JSON.
   * @param {string} key @param {{value: string, valueSize: number, createRevision: number, modRevision: number}} item
   * @param {string} path The request for the details of the item. @param {AbortSignal} signal
   */
  async #wholeValue(key, item, path, signal) {
    if (atob(item.value).length === item.valueSize) return decode(atob(item.value));
    const known = this.#longValues.get(key);
    if (known?.modRevision === item.modRevision) return known.value;
    const [detail] = (await this.client.get(path, signal)).json.items;
    // If the key is gone, the details are those of the next one.
    const value = decode(atob(detail?.createRevision === item.createRevision ? detail.value : item.value));
    this.#longValues.set(key, { modRevision: item.modRevision, value });
    return value;
  }

  /** @param {AbortSignal} signal */
  async #readReasons(signal) {
    if (!this.readAt) return;
    const inside = this.#listing.directories.map((directory) => `${directory}/${DOWN}`);
    const all = new Set([...this.#readable(OUTSIDE + this.prefix), ...inside]);
    for (const [directory, { keys }] of this.#reasons) {
      if (keys.length > 0) all.add(directory);
      else if (!all.has(directory)) this.#reasons.delete(directory);
    }
    if (this.#hasGap ?? this.historyError) {
      // Another gap may appear during the read.
      [this.#hasGap, this.#isReadingDue] = [false, true];
      const read = await this.#readAllReasons(inside, signal);
      this.#due = new Set([...[...all].filter((directory) => !read.has(directory)), ...this.#due]);
    }

    // If none is due, the directories take turns. This finds changes while the history lacks a quorum.
    const inTurn = [...[...all].filter((directory) => !this.#reasons.has(directory)), ...this.#reasons.keys()];
    let left = this.#due.size || PARALLEL_READS;
    const work = async () => {
      while (left-- > 0) {
        const directory = [...this.#due].at(-1) ?? inTurn.shift();
        if (directory !== undefined) await this.#readReasonsIn(directory, signal);
      }
    };
    this.#isReadingDue = this.#due.size > 0;
    const results = await Promise.allSettled(Array.from({ length: PARALLEL_READS }, work));
    this.#isReadingDue = false;
    for (const result of results) if (result.status === "rejected") throw result.reason;
  }

  /**
   * Returns the directories that need no read of their own. That is none without v3, or with a member of 0.10.0.
   * @param {string[]} directories @param {AbortSignal} signal
   * @returns {Promise<Set<string>>}
   */
  async #readAllReasons(directories, signal) {
    const path = `/debug/v3/keys?prefix=${inQuery(`${this.prefix}/`)}&directory=${DOWN}`;
    const response = await this.client.get(path, signal).catch(() => null);
    if (!response || response.json.next) return new Set();
    /** @type {Map<string, Entry[]>} */
    const found = new Map([...this.#reasons.keys(), ...directories].filter((it) => contains(this.prefix, it)).map((it) => [it, []]));
    const cut = new Set();
    for (const item of response.json.items) {
      const [key, value] = [atob(item.key), atob(item.value)];
      const directory = parentOf(decode(key));
      if (key.length < item.keySize) return new Set();
      if (value.length < item.valueSize) cut.add(directory);
      found.set(directory, [...(found.get(directory) ?? []), { key: decode(key), value: decode(value) }]);
    }
    for (const directory of cut) {
      found.delete(directory);
      this.#due.add(directory);
    }
    for (const [directory, keys] of found) this.#reasons.set(directory, { keys, directories: [], isCut: false });
    return new Set(found.keys());
  }

  /** @param {string} directory @param {AbortSignal} signal */
  async #readReasonsIn(directory, signal) {
    // A change during the read makes the directory due again.
    const wasDue = this.#due.delete(directory);
    const listing = await this.#list(directory, KEYS_MAX, signal).catch((error) => {
      if (wasDue) this.#due.add(directory);
      throw error;
    });
    this.#reasons.delete(directory);
    this.#reasons.set(directory, { ...listing, keys: listing.keys.map((entry) => ({ ...entry, key: toInside(entry.key) })) });
  }

  /** @param {AbortSignal} signal */
  async #readChanges(signal) {
    const [now, status] = [Date.now(), this.v3Status()];
    // The cluster may have gone back. If the member only lags, this costs one more read of the history.
    if (status && status.revision < this.#statusRevision) {
      this.#position = { revision: 0, time: 0 };
      this.#reasonPositions.clear();
      this.#hasGap = true;
    }
    this.#statusRevision = status?.revision ?? this.#statusRevision;
    const path = `/debug/v3/changes?prefix=${inQuery(`${this.prefix}/`)}&afterMs=${now - RECENT}`;
    for (let hasMore = true; hasMore;) {
      const { revision, time } = this.#position;
      const { json } = await this.client.get(`${path}&after=${revision}`, signal);
      // This is the first read, or changes were missed while nobody looked at the page.
      if (now - time > RECENT || (revision > 0 && json.earliestRevision > revision)) {
        this.#history = new History();
        // The age is rounded down, and the status is a little old.
        this.historyStart = now - Math.min(RECENT, ((status?.historyAge ?? 0) + 2) * 1000);
      }
      this.#history.add(json.items);
      this.#position = { revision: json.items.at(-1)?.revision ?? revision, time: now };
      hasMore = json.next !== null;
    }
    // The read was linearizable. So the next one can skip the changes of other keys up to the status.
    this.#position.revision = Math.max(this.#position.revision, status?.revision ?? 0);
  }

  /**
   * Finds the reasons that have changed, and the instances that were down when their announcer died.
   * @param {string} filter @param {(key: string) => string | undefined} directoryOf @param {AbortSignal} signal
   */
  async #readReasonChanges(filter, directoryOf, signal) {
    const known = this.v3Status()?.revision ?? 0;
    let after = this.#reasonPositions.get(filter) ?? 0;
    for (let hasMore = true; hasMore;) {
      const { json } = await this.client.get(`/debug/v3/changes?${filter}&after=${after}`, signal);
      // Revision 1 is the empty store.
      if (json.earliestRevision > Math.max(1, after)) this.#hasGap = true;
      for (const item of json.items) {
        const directory = directoryOf(item.firstKey);
        if (directory !== undefined) this.#due.add(directory);
        this.#history.addReason({ ...item, firstKey: toInside(item.firstKey) });
      }
      after = Math.max(json.items.at(-1)?.revision ?? after, json.earliestRevision);
      hasMore = json.next !== null;
    }
    this.#reasonPositions.set(filter, Math.max(after, known));
  }

  /** @param {AbortSignal} signal */
  async #readHistory(signal) {
    await this.#readChanges(signal);
    await this.#readReasonChanges(`prefix=${inQuery(`${this.prefix}/`)}&directory=${DOWN}`, parentOf, signal);
    const outside = this.#readable(OUTSIDE + this.prefix);
    const outsideOf = (/** @type {string} */ key) => outside.find((directory) => contains(directory, key));
    if (outside.length > 0) await this.#readReasonChanges(`prefix=${inQuery(`${OUTSIDE}${this.prefix}/`)}`, outsideOf, signal);
    this.#hasGap ??= false;
    if (!this.readAt) return;

    const present = new Set(this.#entries.map(({ key }) => key));
    const unexplained = this.#history.unexplained(present).filter((key) => serviceOf(this.prefix, key) !== null);
    for (const key of unexplained.slice(0, LOOKUPS_MAX)) {
      const { json } = await this.client.get(`/debug/v3/history?key=${inQuery(key)}`, signal);
      this.#history.explain(key, json.items);
    }
    this.#history.prune(present, Date.now());
  }
}

/** @param {string} key */
function parentOf(key) {
  return key.slice(0, key.lastIndexOf("/"));
}

/**
 * The key that a reason has if it is beside its instance.
 * @param {string} key
 */
function toInside(key) {
  return key.startsWith(`${OUTSIDE}/`) ? reasonKey(key.slice(OUTSIDE.length)) : key;
}

/** @param {Node} node @returns {Node[]} */
function flatten(node) {
  return [node, ...(node.nodes ?? []).flatMap(flatten)];
}

/** @param {string} text */
function inQuery(text) {
  return percentEncode(encode(text));
}
