// @ts-check
// Reads the keys below the prefix of the services, and their history, again and again.

import { KEY_NOT_FOUND, directoryPath } from "../lib/client.js";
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
const PARALLEL_READS = 3;
/** Number of keys whose history one read asks for. */
const LOOKUPS_MAX = 20;

/**
 * @typedef {import("./instances.js").Entry} Entry
 * @typedef {import("../lib/client.js").Client} Client
 * @typedef {import("../lib/client.js").RequestError} RequestError
 * @typedef {{key?: string, value?: string, ttl?: number, dir?: boolean, nodes?: Node[]}} Node
 */

export class Catalog extends Store {
  /** @type {Entry[]?} `null` before the first response. */
  entries = null;
  /** When they were read. */
  readAt = 0;
  /** Whether the prefix has more keys than were read. */
  isCut = false;
  /** @type {RequestError?} */
  error = null;
  /** @type {RequestError?} */
  historyError = null;
  /** @type {number?} The time at which the history that was read begins; `null` before the first response. */
  historyStart = null;
  #history = new History();
  /** The revision up to which the history was read, and when. */
  #position = { revision: 0, time: 0 };
  /** The revision in the status at the last read. */
  #statusRevision = 0;
  /** @type {Map<string, number>} For each removed instance, the revision up to which its key in `_down` was checked. */
  #reasonPositions = new Map();

  /**
   * @param {Client} client
   * @param {string} prefix Without a slash at its end.
   * @param {string} directory The prefix, or the part of it that the user has opened.
   * @param {() => {revision: number, historyAge: number?} | undefined} v3Status The last status of a member.
   */
  constructor(client, prefix, directory, v3Status) {
    super();
    this.client = client;
    this.prefix = prefix;
    this.directory = directory;
    this.v3Status = v3Status;
  }

  get services() {
    // The history alone would show a service without its living instances.
    return this.entries ? groupServices(this.prefix, this.entries, this.#history.changes, Date.now()) : [];
  }

  /** Reads until the returned function is called. The history needs a quorum, so it must not delay the keys. */
  follow() {
    const stop = new AbortController();
    this.#repeat("error", () => this.#readKeys(stop.signal), stop.signal);
    this.#repeat("historyError", () => this.#readHistory(stop.signal), stop.signal);
    return () => stop.abort();
  }

  /** @param {"error" | "historyError"} field @param {() => Promise<void>} read @param {AbortSignal} signal */
  #repeat(field, read, signal) {
    repeat(async () => {
      this[field] = await read().then(() => null, (error) => error);
      this.changed();
      return this[field];
    }, signal, INTERVAL);
  }

  /** @param {AbortSignal} signal */
  async #readKeys(signal) {
    const { nodes, isCut } = await this.#list(this.directory, signal);
    const directories = nodes.filter(({ dir }) => dir).map(({ key }) => key ?? "");
    // A listing omits `_down`, so each directory needs a request of its own.
    for (let at = 0; at < directories.length; at += PARALLEL_READS) {
      const reads = directories.slice(at, at + PARALLEL_READS).map((directory) => this.#list(`${directory}/${DOWN}`, signal));
      nodes.push(...(await Promise.all(reads)).flatMap((listing) => listing.nodes));
    }
    const keys = nodes.filter(({ dir }) => !dir).map(({ key = "", value = "", ttl }) => ({ key, value, ttl }));
    const flat = await this.#listFlat(signal);
    this.entries = [...keys, ...flat];
    this.isCut = isCut || flat.length >= KEYS_MAX;
    this.readAt = Date.now();
  }

  /**
   * A directory, and all nodes below it that are not hidden.
   * @param {string} directory
   * @param {AbortSignal} signal
   */
  async #list(directory, signal) {
    try {
      const { json, headers } = await this.client.getKeys(directoryPath(directory), { recursive: true, limit: KEYS_MAX }, signal);
      return { nodes: flatten(json.node), isCut: headers.has("Link") };
    } catch (error) {
      if (/** @type {RequestError} */ (error).code !== KEY_NOT_FOUND) throw error;
      return { nodes: [], isCut: false };
    }
  }

  /**
   * The keys that only v3 sees, such as `/services/web/1` beside a key `/services/web`.
   * @param {AbortSignal} signal
   */
  async #listFlat(signal) {
    /** @type {Entry[]} */
    const entries = [];
    const path = `/debug/v3/keys?flat=true&prefix=${inQuery(`${this.directory}/`)}`;
    for (let position = ""; entries.length < KEYS_MAX;) {
      // The list fails while v3 is off. No such keys exist then.
      const { json } = await this.client.get(`${path}&${position}`, signal).catch(() => ({ json: { items: [] } }));
      for (const item of json.items) {
        // The list cuts values, but the reason of an instance that is down must be complete JSON.
        const isCut = atob(item.value).length < item.valueSize && atob(item.key).includes(`/${DOWN}/`);
        const { value } = (isCut && (await this.client.get(`${path}&detail=true&${positionOf(item)}`, signal)).json.items[0]) || item;
        entries.push({ key: decode(atob(item.key)), value: decode(atob(value)) });
      }
      if (!json.next) break;
      position = positionOf(json.next);
    }
    return entries;
  }

  /** @param {AbortSignal} signal */
  async #readChanges(signal) {
    const [now, status] = [Date.now(), this.v3Status()];
    // The cluster may have gone back. If the member only lags, this costs one more read of the history.
    if (status && status.revision < this.#statusRevision) {
      this.#position = { revision: 0, time: 0 };
      this.#reasonPositions.clear();
    }
    this.#statusRevision = status?.revision ?? this.#statusRevision;
    const path = `/debug/v3/changes?prefix=${inQuery(`${this.directory}/`)}&afterMs=${now - RECENT}`;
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

  /** @param {AbortSignal} signal */
  async #readHistory(signal) {
    await this.#readChanges(signal);
    if (!this.entries) return;

    const present = new Set(this.entries.map(({ key }) => key));
    const unexplained = this.#history.unexplained(present).filter((key) => serviceOf(this.prefix, key) !== null);
    for (const key of unexplained.slice(0, LOOKUPS_MAX)) {
      const { json } = await this.client.get(`/debug/v3/history?key=${inQuery(key)}`, signal);
      this.#history.explain(key, json.items);
    }
    await this.#readReasons(signal);
    this.#history.prune(present, Date.now());
  }

  /**
   * Finds out whether an instance that seems removed was down, and has lost its announcer since.
   * @param {AbortSignal} signal
   */
  async #readReasons(signal) {
    const removed = this.services.flatMap(({ instances }) => instances).filter(({ state }) => state === "removed");
    const positions = new Map(removed.map(({ key, since }) => [key, { since, after: this.#reasonPositions.get(key) ?? 0 }]));
    this.#reasonPositions = new Map([...positions].map(([key, { after }]) => [key, after]));
    const due = [...positions].sort(([, a], [, b]) => a.after - b.after).slice(0, LOOKUPS_MAX);
    for (const [key, { since, after }] of due) {
      const path = `/debug/v3/changes?prefix=${inQuery(reasonKey(key))}&afterMs=${since}&after=${after}`;
      const { json } = await this.client.get(path, signal);
      this.#history.addReasons(json.items);
      this.#reasonPositions.set(key, json.next?.after ?? this.#position.revision);
    }
  }
}

/** @param {Node} node @returns {Node[]} */
function flatten(node) {
  return [node, ...(node.nodes ?? []).flatMap(flatten)];
}

/** @param {string} text */
function inQuery(text) {
  return percentEncode(encode(text));
}
