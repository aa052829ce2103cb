// Loads the keys that the user looks at, and keeps them up to date.
//
// Events show most changes at once. But no event reports a refresh, a keep-alive, a hidden key, or a directory
// that v3 removes with its last key. So the visible rows and the selected key are also read again and again.

import { KEY_NOT_FOUND, RequestError, contains, directoryPath, keyPath } from "../lib/client.js";
import { repeat } from "../lib/repeat.js";
import { Store } from "../lib/ui.js";
import { Node, applyEvent, childOf, compareNames, findPath, isLoaded, nameOf, namesBelow, rowAt, rowCount, setPage } from "./tree.js";

/** Number of nodes in the first page of a directory, so that it appears quickly. */
const FIRST_PAGE = 200;
/** Number of nodes in the other pages. The server ends a page at about 1 MiB. */
const PAGE = 10_000;
/** Time between two reads of what is visible, in milliseconds. */
const INTERVAL = 1000;
/** The error codes for a directory that is gone. With the second one, a key has replaced a directory above it. */
const GONE = [KEY_NOT_FOUND, 104];

export class KeyBrowser extends Store {
  showsHidden = false;
  /** The key or directory in the detail view, at an index of the cluster: `{key, node, error, index}`. */
  selected = null;
  /** A new `{key}` whenever the list should scroll to a key. */
  revealed = null;
  /** The list sets them. */
  visibleRows = [];
  /** For each running read, the events since it began. */
  #missed = new Set();
  /** The promises of the directories that are loading. */
  #loading = new Map();

  constructor(client, events) {
    super();
    this.client = client;
    this.events = events;
    this.#reset();
  }

  #reset() {
    this.root = new Node(this.client.directory);
    this.root.isDir = true;
    this.error = null;
    this.visibleRows = [];
  }

  /** Follows the cluster. Returns a function that ends this. */
  follow() {
    this.reload();
    const stop = new AbortController();
    repeat(() => this.refresh(), stop.signal, INTERVAL);
    const unlisten = this.events.listen({ onEvents: (events) => this.#onEvents(events), onGap: () => this.reload() });
    return () => {
      stop.abort();
      unlisten();
    };
  }

  /** Loads everything again that the user has opened. */
  async reload() {
    const open = openKeys(this.root);
    this.#reset();
    await this.load(this.root);
    for (const key of open) await this.#reveal(key);
    if (this.selected) await this.#show(this.selected.key);
  }

  setShowsHidden(showsHidden) {
    this.showsHidden = showsHidden;
    this.reload();
  }

  /** Loads the next page of a directory. Returns its error, or `null`. */
  async load(dir) {
    if (dir.children && dir.next === null) return null;
    if (!this.#loading.has(dir)) {
      const read = this.#readPage(dir, dir.next ?? "", dir.children ? PAGE : FIRST_PAGE, false);
      this.#loading.set(dir, read.then(() => null, (error) => (this.error = error)).finally(() => {
        this.#loading.delete(dir);
        this.changed();
      }));
    }
    return this.#loading.get(dir);
  }

  /** Loads pages until the last row of the tree is a key, or until `signal` is aborted. */
  async loadEnd(signal) {
    for (;;) {
      const last = rowAt(this.root, rowCount(this.root) - 1);
      if (last.node || signal.aborted || (await this.load(last.dir))) return;
    }
  }

  /** Reads the visible rows and the selected key again. Returns the error, or `null`. */
  async refresh() {
    const limit = this.visibleRows.length + 10;
    const readRange = async (dir, [first, last]) => {
      for (let start = first; start !== null && compareNames(start, last) <= 0;) start = await this.#readPage(dir, start, limit, true);
    };
    const [, ...errors] = await Promise.all([
      this.#readSelected(),
      ...this.visibleRows.filter(({ node }) => !node).map(({ dir }) => this.load(dir)),
      ...visibleRanges(this.root, this.visibleRows).map(([dir, range]) => readRange(dir, range).catch((error) => error)),
    ]);
    this.error = errors.find(Boolean) ?? null;
    this.changed();
    return this.error;
  }

  /** Reads the children of a directory from the name `start` on. Returns the name at which the next page starts. */
  async #readPage(dir, start, limit, isRepeated) {
    const { root } = this;
    const events = [];
    this.#missed.add(events);
    try {
      const parameters = { limit, hidden: this.showsHidden, ...(start && { start: `${dir.key}/${start}` }) };
      const isKnown = ({ nodes = [] }) => nodes.every((json) => childOf(dir, nameOf(json.key))?.modifiedIndex === json.modifiedIndex);
      const { node, next, index } = await this.#read(directoryPath(dir.key), parameters, isRepeated && isKnown).catch((error) => {
        if (!GONE.includes(error.code)) throw error;
        return { node: {}, next: null, index: error.index };
      });
      setPage(dir, { start, nodes: node.nodes ?? [], next, index });
      // The page may be older than these events.
      for (const event of events) applyEvent(root, event);
      return next;
    } finally {
      this.#missed.delete(events);
    }
  }

  /** Values may be large. So with `isKnown`, this reads them only if it says that a node has changed. */
  async #read(path, parameters, isKnown) {
    const { json: { node }, headers } = await this.client.getKeys(path, { ...parameters, keysOnly: Boolean(isKnown) });
    if (isKnown && !isKnown(node)) return this.#read(path, parameters);
    return { node, next: nextName(headers), index: Number(headers.get("X-Etcd-Index")) };
  }

  async #readSelected() {
    const { selected } = this;
    if (!selected) return;
    const { key, node: known } = selected;
    const isDir = findPath(this.root, key).path.some((node) => node.key === key && node.isDir);
    const isKnown = known && (({ modifiedIndex }) => modifiedIndex === known.modifiedIndex);
    const found = await this.#read(isDir ? directoryPath(key) : keyPath(key), { limit: 1 }, isKnown).then(
      ({ node, index }) => ({ node: new Node(key).update({ value: known?.value, ...node }), error: null, index }),
      (error) => {
        // Without an answer, the last state is better than none.
        if (!error.status || error.status >= 500) return { error };
        // An event has told why the key is gone.
        const isExplained = error.code === KEY_NOT_FOUND && selected.error?.code === KEY_NOT_FOUND;
        return { node: null, error: isExplained ? selected.error : error, index: error.index };
      },
    );
    if (this.selected === selected) this.selected = { ...selected, ...found };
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

  /** Loads and opens all directories above a key, and the key itself if it is a directory. */
  async #reveal(key) {
    const { root } = this;
    let dir = root;
    for (const name of namesBelow(root, key) ?? []) {
      while (!isLoaded(dir, name)) {
        if ((await this.load(dir)) || root !== this.root) return;
      }
      const child = childOf(dir, name);
      if (!child?.isDir) return;
      dir.openDirs.add(child);
      dir = child;
    }
    if (!dir.children) await this.load(dir);
  }

  /** Shows a key in the tree and in the detail view. */
  select(key) {
    if (this.selected?.key !== key) this.selected = { key, node: null, error: null, index: Infinity };
    this.changed();
    if (!this.showsHidden && namesBelow(this.root, key)?.some((name) => name.startsWith("_"))) this.setShowsHidden(true);
    else this.#show(key);
  }

  async #show(key) {
    await this.#readSelected();
    // A missing key is no reason to load a large directory.
    await this.#reveal(this.selected?.error?.code === KEY_NOT_FOUND ? key.slice(0, key.lastIndexOf("/")) : key);
    if (this.selected?.key === key) this.revealed = { key };
    this.changed();
  }

  deselect() {
    this.selected = null;
    this.changed();
  }

  /** Returns the keys that begin with a text, for suggestions. */
  async search(text, signal) {
    const dir = text.slice(0, text.lastIndexOf("/"));
    const parameters = { start: text, limit: 20, keysOnly: true, hidden: this.showsHidden };
    const { json } = await this.client.getKeys(directoryPath(dir), parameters, signal);
    return (json.node.nodes ?? []).map((node) => node.key).filter((key) => key.startsWith(text));
  }

  #onEvents(events) {
    for (const event of events) {
      applyEvent(this.root, event);
      for (const missed of this.#missed) missed.push(event);
      this.#updateSelected(event);
    }
    this.changed();
  }

  #updateSelected({ action, node }) {
    const { selected } = this;
    const index = node.modifiedIndex;
    if (!selected || index <= selected.index) return;
    const removes = ["delete", "expire", "compareAndDelete"].includes(action);
    if (removes && contains(node.key, selected.key)) {
      const reason = action === "expire" ? "It has expired." : "It was deleted.";
      this.selected = { key: selected.key, node: null, error: new RequestError(reason, 404, { errorCode: KEY_NOT_FOUND }), index };
    } else if (!removes && node.key === selected.key) {
      this.selected = { key: selected.key, node: new Node(node.key).update(node), error: null, index };
    }
  }
}

/** The name at which the next page starts, from the header `Link`. */
function nextName(headers) {
  const url = headers.get("Link")?.match(/<(.*)>/)?.[1];
  return url ? nameOf(new URL(url, "http://member").searchParams.get("start")) : null;
}

/** The loaded directories whose children the rows show, each with the first and the last name. */
function visibleRanges(root, rows) {
  // An empty directory has no rows.
  const ranges = new Map(root.children?.length === 0 ? [[root, ["", ""]]] : []);
  for (const { dir, node, position } of rows.filter((row) => row.node)) {
    ranges.set(dir, [ranges.get(dir)?.[0] ?? (position === 1 ? "" : node.name), node.name]);
    if (dir.openDirs.has(node) && node.children?.length === 0) ranges.set(node, ["", ""]);
  }
  return [...ranges];
}

/** The keys of all open directories that contain no other open directory. */
function openKeys(dir) {
  return [...dir.openDirs].flatMap((open) => (open.openDirs.size > 0 ? openKeys(open) : [open.key]));
}
