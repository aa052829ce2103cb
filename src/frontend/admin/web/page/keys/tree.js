// The loaded part of the keys, as a tree whose visible rows can be found quickly.
//
// A directory may contain a million keys. So its children are one sorted array, and no list of all
// visible rows exists: only the open directories are visited to find a row.
//
// Events and pages may arrive in any order. `modifiedIndex` tells which is newer.

/** A key or directory. */
export class Node {
  constructor(key) {
    this.key = key;
    this.name = nameOf(key);
    this.isDir = false;
    this.value = "";
    this.modifiedIndex = 0;
    this.createdIndex = 0;
    /** When the key expires, in milliseconds since 1970; `null` without a TTL. */
    this.expiresAt = null;
    /** The loaded children in the order of the server; `null` if nothing was loaded. */
    this.children = null;
    /** The name at which the next page starts; `null` if all children are loaded. */
    this.next = null;
    /** The index of the cluster at the first page. Older events are a part of that page. */
    this.loadedAt = 0;
    /** The open directories among the children. */
    this.openDirs = new Set();
  }

  /** Takes the fields of a node of the API. After a read with `keysOnly`, the value stays. */
  update(json) {
    this.isDir = json.dir === true;
    this.value = json.value ?? this.value;
    this.modifiedIndex = json.modifiedIndex ?? 0;
    this.createdIndex = json.createdIndex ?? 0;
    this.expiresAt = json.ttl === undefined ? null : Date.now() + json.ttl * 1000;
    return this;
  }
}

export function nameOf(key) {
  return key.slice(key.lastIndexOf("/") + 1);
}

/** Compares names by their UTF-8 bytes, like the server. */
export function compareNames(a, b) {
  const length = Math.min(a.length, b.length);
  for (let at = 0; at < length; at++) {
    const [x, y] = [a.charCodeAt(at), b.charCodeAt(at)];
    if (x !== y) return byCodePoint(x) - byCodePoint(y);
  }
  return a.length - b.length;
}

/** Surrogates stand for code points above all other UTF-16 units. */
function byCodePoint(unit) {
  return unit >= 0xd800 && unit <= 0xdfff ? unit + 0x10000 : unit;
}

/** The position of a name among sorted nodes, and whether it is there. */
function search(nodes, name) {
  let [from, to] = [0, nodes.length];
  while (from < to) {
    const middle = (from + to) >> 1;
    if (compareNames(nodes[middle].name, name) < 0) from = middle + 1;
    else to = middle;
  }
  return { at: from, found: nodes[from]?.name === name };
}

export function childOf(dir, name) {
  const { at, found } = search(dir.children ?? [], name);
  return found ? dir.children[at] : undefined;
}

/** The names below the root that lead to a key; `null` if it is elsewhere. */
export function namesBelow(root, key) {
  return `${key}/`.startsWith(`${root.key}/`) ? key.slice(root.key.length).split("/").filter(Boolean) : null;
}

/** The directories from the root to a key, as far as they are loaded, and the key itself. */
export function findPath(root, key) {
  const path = [root];
  const names = namesBelow(root, key);
  if (!names) return { path, isComplete: false };
  for (const name of names) {
    const child = childOf(path.at(-1), name);
    if (!child) return { path, isComplete: false };
    path.push(child);
  }
  return { path, isComplete: true };
}

/** Number of rows below an open directory. One more row stands for children that are not loaded. */
export function rowCount(dir) {
  let rows = (dir.children?.length ?? 0) + (dir.children && dir.next === null ? 0 : 1);
  for (const open of dir.openDirs) rows += rowCount(open);
  return rows;
}

/** The open directories among the children, with their positions, in order. */
function openPositions(dir) {
  const positions = [...dir.openDirs].map((open) => ({ open, at: search(dir.children, open.name).at }));
  return positions.sort((a, b) => a.at - b.at);
}

/** The row at a position below an open directory. `node` is `null` for the row that loads more. */
export function rowAt(dir, row, level = 1) {
  for (const { open, at } of openPositions(dir)) {
    if (row <= at) break;
    const rows = rowCount(open);
    if (row <= at + rows) return rowAt(open, row - at - 1, level + 1);
    row -= rows;
  }
  return { node: dir.children?.[row] ?? null, dir, level, position: row + 1 };
}

/** The position of a key; -1 if it is not loaded, or below a closed directory. */
export function rowOf(root, key) {
  const { path, isComplete } = findPath(root, key);
  let row = -1;
  if (!isComplete || !path.slice(1, -1).every((dir, at) => path[at].openDirs.has(dir))) return row;
  for (let depth = 1; depth < path.length; depth++) {
    const { at } = search(path[depth - 1].children, path[depth].name);
    row += at + 1;
    for (const position of openPositions(path[depth - 1])) {
      if (position.at < at) row += rowCount(position.open);
    }
  }
  return row;
}

/**
 * Replaces the children from the name `start` to the name `next` with a page. `next` is `null` on the last page.
 * The page must begin within the loaded part, or at its end.
 */
export function setPage(dir, { start, nodes, next, index }) {
  if (next === null || !isLoaded(dir, next)) dir.next = next;
  dir.loadedAt ||= index;
  dir.children ??= [];
  const [from, to] = [search(dir.children, start).at, next === null ? dir.children.length : search(dir.children, next).at];
  const known = new Map(dir.children.slice(from, to).map((node) => [node.key, node]));
  dir.children.splice(from, to - from, ...nodes.map((json) => (known.get(json.key) ?? new Node(json.key)).update(json)));
  for (const open of dir.openDirs) {
    if (!open.isDir || childOf(dir, open.name) !== open) dir.openDirs.delete(open);
  }
}

/** Whether a name belongs to the part of the directory that was loaded. */
export function isLoaded(dir, name) {
  if (!dir.children) return false;
  return dir.next === null || compareNames(name, dir.next) < 0;
}

/** Applies an event of a watch. Returns whether the loaded part has changed. */
export function applyEvent(root, { action, node: json }) {
  const removes = ["delete", "expire", "compareAndDelete"].includes(action);
  const names = namesBelow(root, json.key) ?? [];
  let dir = root;
  for (const [at, name] of names.entries()) {
    const isTarget = at === names.length - 1;
    const child = childOf(dir, name);
    if (child && !isTarget) {
      dir = child;
      continue;
    }
    if (removes) return child !== undefined && remove(dir, child, json.modifiedIndex);
    if (child) {
      if (child.modifiedIndex < json.modifiedIndex) child.update(json);
      if (!child.isDir) dir.openDirs.delete(child);
      return true;
    }
    if (!isLoaded(dir, name) || json.modifiedIndex <= dir.loadedAt) return false;
    // A write also creates the missing directories above its key.
    const key = `${dir.key}/${name}`;
    const fields = isTarget ? json : { dir: true, modifiedIndex: json.modifiedIndex, createdIndex: json.modifiedIndex };
    dir.children.splice(search(dir.children, name).at, 0, new Node(key).update(fields));
    return true;
  }
  return false;
}

function remove(dir, node, index) {
  if (node.modifiedIndex > index) return false;
  dir.children.splice(search(dir.children, node.name).at, 1);
  dir.openDirs.delete(node);
  return true;
}
