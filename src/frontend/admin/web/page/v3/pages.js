// A list of `/debug/v3`. Only the page that is shown is in memory, and it is read again and again.

import { repeat } from "../lib/repeat.js";
import { Store } from "../lib/ui.js";
import { percentEncode } from "./bytes.js";

/** Time between two reads, in milliseconds. */
const INTERVAL = 2000;
/** A list may pass many keys, so the pause after a slow read is longer than usual. */
const PAUSE_FACTOR = 10;

/** The parameters with which a list begins at this key or lease, or before this revision. */
export function positionOf({ id, key, skip, before }) {
  if (before) return `before=${before}`;
  return id ? `from=${id}` : `from=${percentEncode(atob(key))}&skip=${skip}`;
}

export class Pages extends Store {
  /** The items of the page; `null` before the first response, and after a failure. */
  items = null;
  /** The whole response. */
  json = null;
  /** When it arrived. */
  readAt = 0;
  error = null;
  /** The position of the next page; `null` on the last one. */
  next = null;
  /** The positions of the pages from the second one to the one that is shown. */
  #positions = [];
  #stop = new AbortController();

  /** `path` ends with `?` or with parameters. */
  constructor(client, path) {
    super();
    this.client = client;
    this.path = path;
  }

  get number() {
    return this.#positions.length + 1;
  }

  /** Reads the page until the returned function is called. */
  follow() {
    this.#restart();
    return () => this.#stop.abort();
  }

  forward() {
    if (this.next) this.#positions.push(this.next);
    this.#restart();
  }

  back() {
    this.#positions.pop();
    this.#restart();
  }

  #restart() {
    this.#stop.abort();
    this.#stop = new AbortController();
    this.next = null;
    const { signal } = this.#stop;
    repeat(() => this.#read(signal), signal, INTERVAL, PAUSE_FACTOR);
  }

  async #read(signal) {
    const { json, error = null } = await this.client.get(`${this.path}&${this.#positions.at(-1) ?? ""}`, signal)
      .catch((error) => ({ error }));
    if (signal.aborted) return null;
    this.error = error;
    this.json = json ?? null;
    this.items = json?.items ?? null;
    this.next = json?.next ? positionOf(json.next) : null;
    this.readAt = Date.now();
    this.changed();
    return error;
  }
}
