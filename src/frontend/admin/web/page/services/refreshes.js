// Finds out how regularly services refresh their keys.
//
// A service registers a key with a TTL, and writes it again before it expires. Watchers do not see
// writes that only refresh the TTL, so this reads all keys with a TTL every second.

import { KEY_NOT_FOUND, directoryPath, keyPath } from "../lib/client.js";
import { repeat } from "../lib/repeat.js";
import { Store } from "../lib/ui.js";
import { encode, percentEncode } from "../v3/bytes.js";

const INTERVAL = 1000;
/** After this time without a read, the known refreshes say nothing about the regularity. */
const PAUSE = 5 * INTERVAL;
/** Number of services that are shown. */
export const LIMIT = 500;
/** How long the page remembers refreshes, and services that have stopped, in milliseconds. */
export const MEMORY = 120_000;
/** Number of keys for which one read asks why they have left the list. */
const LOOKUPS_MAX = 10;

class Service {
  constructor(node) {
    this.key = node.key;
    /** The times at which refreshes were noticed, the oldest first. */
    this.refreshes = [];
    /** When the key left the list; `null` while it exists. */
    this.endedAt = null;
    /** `expired` or `removed` as the history tells, `gone` if it does not, and `null` before the lookup. */
    this.ending = null;
    this.modifiedIndex = node.modifiedIndex;
    /** The longest time to live that was seen, in seconds. */
    this.ttl = 0;
  }

  update(node, now) {
    if (node.modifiedIndex !== this.modifiedIndex || this.endedAt) this.refreshes.push(now);
    this.refreshes = this.refreshes.filter((time) => time > now - MEMORY);
    this.modifiedIndex = node.modifiedIndex;
    this.value = node.value ?? "";
    this.expiresAt = now + (node.ttl ?? 0) * 1000;
    this.ttl = Math.max(this.ttl, node.ttl ?? 0);
    this.endedAt = null;
  }

  end(now) {
    if (this.endedAt) return;
    this.endedAt = now;
    this.ending = null;
  }

  /** The times between two refreshes in milliseconds, the shortest first. */
  get intervals() {
    return this.refreshes.slice(1).map((time, at) => time - this.refreshes[at]).sort((a, b) => a - b);
  }

  /** `running`, `late` if a refresh is missing, or `stopped`. */
  state(now) {
    if (this.endedAt) return "stopped";
    const longest = this.intervals.at(-1);
    return longest && now - this.refreshes.at(-1) > 1.5 * longest + 2 * INTERVAL ? "late" : "running";
  }
}

export class Services extends Store {
  constructor(client) {
    super();
    this.client = client;
    this.byKey = new Map();
    this.error = null;
  }

  #readAt = 0;

  /** All services, sorted by key. */
  get list() {
    return [...this.byKey.values()].sort((a, b) => (a.key < b.key ? -1 : 1));
  }

  /** Reads the services until the returned function is called. */
  follow() {
    const stop = new AbortController();
    // The pause must not grow, because it limits the precision of the times.
    repeat(() => this.#read(), stop.signal, INTERVAL, 0);
    return () => stop.abort();
  }

  async #read() {
    if (!this.client.mayReadDirectory) return;
    try {
      const node = await this.#get(directoryPath(this.client.directory), { expiring: true, limit: LIMIT });
      this.#update(node?.nodes ?? [], Date.now());
      await this.#explainEnds();
      this.error = null;
    } catch (error) {
      this.error = error;
    }
    this.changed();
  }

  /** Returns `null` for a key that does not exist. */
  async #get(path, parameters) {
    try {
      return (await this.client.getKeys(path, parameters)).json.node;
    } catch (error) {
      if (error.code === KEY_NOT_FOUND) return null;
      throw error;
    }
  }

  /** A TTL says nothing about the end of its key, which may have been refreshed, removed or made permanent since. */
  async #explainEnds() {
    for (const service of this.list.filter(({ endedAt, ending }) => endedAt && !ending).slice(0, LOOKUPS_MAX)) {
      const last = await this.#lastChange(service.key);
      if (last?.after === null) {
        service.ending = last.isExpiry ? "expired" : "removed";
        service.endedAt = Math.min(service.endedAt, Date.now() - last.age * 1000);
      } else if (await this.#get(keyPath(service.key), { keysOnly: true, limit: 1 })) {
        this.byKey.delete(service.key);
      } else {
        service.ending = "gone";
      }
    }
  }

  /** The history has no directories, forgets old changes, and fails while v3 is off. */
  async #lastChange(key) {
    const response = await this.client.get(`/debug/v3/history?key=${percentEncode(encode(key))}`).catch(() => null);
    return response?.json.items[0];
  }

  #update(nodes, now) {
    if (now - this.#readAt > PAUSE) {
      // Refreshes were missed while nobody looked at the services.
      for (const service of this.byKey.values()) service.refreshes = [];
    }
    this.#readAt = now;
    const present = new Set(nodes.map((node) => node.key));
    for (const node of nodes) {
      if (!this.byKey.has(node.key)) this.byKey.set(node.key, new Service(node));
      this.byKey.get(node.key).update(node, now);
    }
    for (const [key, service] of this.byKey) {
      // A key that is missing in a full list may only expire later than the others.
      if (present.has(key)) continue;
      if (nodes.length === LIMIT || now - (service.endedAt ?? now) > 5 * MEMORY) this.byKey.delete(key);
      else service.end(now);
    }
  }
}
