// One watch of all keys, which the views share: a browser opens at most six connections to a host.
// It runs while a view needs it and the page is visible.

import { directoryPath } from "../lib/client.js";
import { sleep } from "../lib/repeat.js";
import { Store } from "../lib/ui.js";

/** Time between two deliveries to the views, in milliseconds. */
const BATCH_INTERVAL = 150;
/** Number of past events that the first watch begins with. */
const PAST_EVENTS = 300;
/** Number of events that the page remembers. */
const KEPT = 1000;
/** Number of events that the page shows. It also remembers as many that match the filter. */
export const SHOWN = 200;
/** Characters of a value that it remembers. */
const PREVIEW = 200;

export class EventStream extends Store {
  /** The last events, the newest first. `time` is `null` if an event is from the history. */
  recent = [];
  /** The filter of the view. */
  matches = () => true;
  /** `recent` has all events from this index on, and older ones only if they match the filter. */
  firstIndex = 0;
  /** When the page has last missed events, or `null`. */
  gapAt = null;
  /** Why the last watch failed. */
  error = null;
  /** `{onEvents(events), onGap()}`. `onGap` means that events were missed. */
  #listeners = new Set();
  #isRunning = false;
  /** The directory that is watched. */
  #directory;
  /** The `waitIndex` of the next watch; 0 before the first. */
  #nextIndex = 0;

  constructor(client, monitor) {
    super();
    this.client = client;
    this.monitor = monitor;
    this.#directory = client.directory;
  }

  /** Delivers events until the returned function is called. */
  listen(listener) {
    this.#listeners.add(listener);
    if (!this.#isRunning) this.#run();
    return () => this.#listeners.delete(listener);
  }

  async #run() {
    this.#isRunning = true;
    while (this.#listeners.size > 0) {
      const mayWatch = !document.hidden && this.monitor.leader && this.client.mayReadDirectory;
      if (mayWatch) await this.#watch().catch((error) => this.#onError(error));
      await sleep(500);
    }
    this.#isRunning = false;
  }

  async #watch() {
    const stop = new AbortController();
    const [url] = this.client.urls;
    const unsubscribe = this.monitor.subscribe(() => {
      const member = this.monitor.members.find((member) => member.url === url);
      if (document.hidden || this.#listeners.size === 0 || !member?.responds) stop.abort();
    });
    try {
      this.#nextIndex ||= Math.max(1, this.monitor.index + 1 - PAST_EVENTS);
      this.firstIndex ||= this.#nextIndex;
      const path = `${directoryPath(this.#directory)}?wait=true&recursive=true&stream=true&waitIndex=${this.#nextIndex}`;
      const response = await this.client.send(url, path, { signal: stop.signal, timeout: null });
      this.error = null;
      this.changed();
      const index = Number(response.headers.get("X-Etcd-Index"));
      if (index + 1 < this.#nextIndex) {
        // The member lags, or the cluster has gone back and would never send the next event.
        const current = await this.#currentIndex(stop.signal);
        if (current + 1 < this.#nextIndex) return this.#onGap(current);
      }
      await this.#deliver(response.body.pipeThrough(new TextDecoderStream()).getReader(), index);
    } finally {
      unsubscribe();
      stop.abort();
    }
  }

  /** Reads the cluster's index with a quorum. */
  async #currentIndex(signal) {
    try {
      const { headers } = await this.client.get(`${directoryPath(this.#directory)}?quorum=true&limit=1`, signal);
      return Number(headers.get("X-Etcd-Index"));
    } catch (error) {
      if (error.status === 404) return error.index;
      throw error;
    }
  }

  /** Each event is a line of JSON. Those up to `pastIndex` happened before the watch began. */
  async #deliver(reader, pastIndex) {
    let text = "";
    let timer = null;
    const flush = () => {
      timer = null;
      const end = text.lastIndexOf("\n");
      if (end < 0) return;
      const events = JSON.parse(`[${text.slice(0, end).trim().split("\n").join(",")}]`);
      text = text.slice(end + 1);
      this.#onEvents(events, pastIndex);
    };
    try {
      for (;;) {
        const { done, value } = await reader.read();
        if (done) break;
        text += value;
        timer ??= setTimeout(flush, BATCH_INTERVAL);
      }
    } finally {
      clearTimeout(timer);
      flush();
    }
  }

  #onEvents(lines, pastIndex) {
    const events = lines.filter((line) => line.node);
    if (events.length > 0) {
      this.#nextIndex = events.at(-1).node.modifiedIndex + 1;
      // A watch has the past events of a hidden key, but not the next ones. So the newest would be out of date.
      const visible = events.filter(({ node }) => !node.key.includes("/_", this.#directory.length));
      this.#remember(visible, pastIndex);
      for (const listener of this.#listeners) listener.onEvents(visible);
    }
    const error = lines.find((line) => line.errorCode);
    if (error) this.#onGap(error.index);
  }

  #remember(events, pastIndex) {
    const now = new Date();
    const added = events.toReversed().map(({ action, node }) => ({
      action, key: node.key, value: preview(node.value ?? ""), index: node.modifiedIndex,
      time: node.modifiedIndex > pastIndex ? now : null,
    }));
    let matching = 0;
    const all = added.concat(this.recent);
    if (all.length > KEPT) this.firstIndex = Math.max(this.firstIndex, all[KEPT - 1].index);
    this.recent = all.filter((event, at) => (this.matches(event) && matching++ < SHOWN) || at < KEPT);
    this.changed();
  }

  #onError(error) {
    // The history no longer contains the next event.
    if (error.code === 401) this.#onGap(error.index);
    else if (error.status) {
      this.error = error;
      this.changed();
    }
  }

  #onGap(index) {
    this.#nextIndex = index + 1;
    this.firstIndex = index + 1;
    if (this.recent.length > 0) this.gapAt = new Date();
    this.recent = [];
    this.changed();
    for (const listener of this.#listeners) listener.onGap();
  }
}

/** The beginning of a value. The clone does not keep the rest in memory. */
function preview(value) {
  return value.length > PREVIEW ? structuredClone(value.slice(0, PREVIEW)) : value;
}
