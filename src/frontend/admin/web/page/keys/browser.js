// Loads the keys that the user looks at, and keeps them up to date with the events of the cluster.

import { Store } from "../lib/ui.js";
import { RequestError, directoryPath, keyPath } from "../lib/client.js";
import { Node, addPage, applyEvent, childOf, findPath, rowAt, rowCount } from "./tree.js";

/** Number of nodes in the first page of a directory, so that it appears quickly. */
const FIRST_PAGE = 200;
/** Number of nodes in the other pages. The server ends a page at about 1 MiB. */
const PAGE = 10_000;

/** An error code of the keys API. */
export const KEY_NOT_FOUND = 100;

export class KeyBrowser extends Store {
  constructor(client, events) {
    super();
    this.client = client;
    this.events = events;
    this.showsHidden = false;
    /** The key or directory in the detail view: `{key, node, error}`. */
    this.selected = null;
    this.#reset();
  }

  #reset() {
    this.root = new Node(this.client.directory);
    this.root.isDir = true;
    this.error = null;
    /** The directories that are loading, with the events since the request began. */
    this.loading = new Map();
  }

  /** Follows the events of the cluster. Returns a function that ends this. */
  follow() {
    this.reload();
    return this.events.listen({
      onEvents: (events) => this.#onEvents(events),
      onGap: () => this.reload(),
    });
  }

  /** Loads everything again that the user sees. */
  async reload() {
    const open = openKeys(this.root);
    this.#reset();
    await this.load(this.root);
    for (const key of open) await this.reveal(key);
    if (this.selected) await this.show(this.selected.key);
  }

  setShowsHidden(showsHidden) {
    this.showsHidden = showsHidden;
    this.reload();
  }

  /** Loads the next page of a directory, unless it is loading already. */
  async load(dir) {
    if (this.loading.has(dir) || (dir.children && dir.next === null)) return;
    const { root, loading } = this;
    const events = [];
    loading.set(dir, events);
    try {
      const parameters = new URLSearchParams({ limit: dir.children ? PAGE : FIRST_PAGE });
      if (dir.next !== null) parameters.set("start", `${dir.key}/${dir.next}`);
      if (this.showsHidden) parameters.set("hidden", "true");
      const { json, headers } = await this.client.get(`${directoryPath(dir.key)}?${parameters}`);
      addPage(dir, json.node.nodes ?? [], nextStart(headers));
      // The page may be older than these events.
      for (const event of events) applyEvent(root, event);
      this.error = null;
    } catch (error) {
      this.error = error;
    }
    loading.delete(dir);
    if (root === this.root) this.changed();
  }

  /** Loads pages until the last row of the tree is a key, or until `signal` is aborted. */
  async loadEnd(signal) {
    for (;;) {
      const last = rowAt(this.root, rowCount(this.root) - 1);
      if (last.node || signal.aborted || this.error) return;
      await this.load(last.dir);
    }
  }

  /**
   * Reads the times to live of these rows again. Services can refresh them without an event.
   */
  async refreshTimes(rows) {
    const first = rows.find((row) => row.node?.expiresAt);
    if (!first) return;
    const { dir, node } = first;
    const parameters = new URLSearchParams({ start: node.key, limit: rows.length });
    if (this.showsHidden) parameters.set("hidden", "true");
    const response = await this.client.get(`${directoryPath(dir.key)}?${parameters}`).catch(() => null);
    for (const json of response?.json.node.nodes ?? []) {
      const known = childOf(dir, json.key.slice(json.key.lastIndexOf("/") + 1));
      if (known && known.modifiedIndex <= json.modifiedIndex) known.update(json);
    }
    this.changed();
  }

  open(dir) {
    const { path } = findPath(this.root, dir.key);
    path.at(-2)?.openDirs.add(dir);
    this.changed();
    return this.load(dir);
  }

  close(dir) {
    const { path } = findPath(this.root, dir.key);
    path.at(-2)?.openDirs.delete(dir);
    this.changed();
  }

  isOpen(node) {
    return findPath(this.root, node.key).path.at(-2)?.openDirs.has(node) ?? false;
  }

  /** Opens all directories above a key, and the key itself if it is a directory. */
  async reveal(key) {
    for (let depth = 1; ; depth++) {
      const { path } = findPath(this.root, key);
      const node = path[depth];
      if (!node?.isDir) return;
      if (!path[depth - 1].openDirs.has(node)) await this.open(node);
    }
  }

  /** Shows a key in the tree and in the detail view. */
  async show(key) {
    const selected = { key, node: null, error: null };
    if (this.selected?.key !== key) this.selected = selected;
    this.changed();
    await this.reveal(key);
    try {
      const isDir = findPath(this.root, key).path.some((node) => node.key === key && node.isDir);
      const { json } = await this.client.get(`${isDir ? directoryPath(key) : keyPath(key)}?limit=1`);
      selected.node = new Node(key).update(json.node);
    } catch (error) {
      selected.error = error;
    }
    if (this.selected?.key === key) this.selected = selected;
    this.changed();
  }

  /** Changes a key. The watch does not report changes of hidden keys, so this applies the response. */
  async change(method, path, form) {
    this.#onEvents([await this.client.change(method, path, form)]);
  }

  deselect() {
    this.selected = null;
    this.changed();
  }

  /** Returns the keys that begin with a text, for suggestions. */
  async search(text, signal) {
    const dir = text.slice(0, text.lastIndexOf("/"));
    const parameters = new URLSearchParams({ start: text, limit: 20, keysOnly: true });
    if (this.showsHidden) parameters.set("hidden", "true");
    const { json } = await this.client.get(`${directoryPath(dir)}?${parameters}`, signal);
    return (json.node.nodes ?? []).map((node) => node.key).filter((key) => key.startsWith(text));
  }

  #onEvents(events) {
    for (const event of events) {
      applyEvent(this.root, event);
      for (const waiting of this.loading.values()) waiting.push(event);
      this.#updateSelected(event);
    }
    this.changed();
  }

  #updateSelected({ action, node }) {
    const { selected } = this;
    if (!selected) return;
    const removes = ["delete", "expire", "compareAndDelete"].includes(action);
    if (removes && `${selected.key}/`.startsWith(`${node.key}/`)) {
      const reason = action === "expire" ? "It has expired." : "It was deleted.";
      this.selected = { key: selected.key, node: null, error: new RequestError(reason, 404, { errorCode: KEY_NOT_FOUND }) };
    } else if (!removes && node.key === selected.key && node.modifiedIndex > (selected.node?.modifiedIndex ?? 0)) {
      this.selected = { key: selected.key, node: new Node(node.key).update(node), error: null };
    }
  }
}

/** The start of the next page, from the header `Link`. */
function nextStart(headers) {
  const url = headers.get("Link")?.match(/<(.*)>/)?.[1];
  return url ? new URL(url, "http://member").searchParams.get("start") : null;
}

/** The keys of all open directories that contain no other open directory. */
function openKeys(dir) {
  return [...dir.openDirs].flatMap((open) => (open.openDirs.size > 0 ? openKeys(open) : [open.key]));
}
