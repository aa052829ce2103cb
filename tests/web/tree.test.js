// The tree of loaded keys, without a browser.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Node, applyEvent, childOf, compareNames, rowAt, rowCount, rowOf, setPage } from "../../src/frontend/admin/web/page/keys/tree.js";

const file = (key, modifiedIndex = 1) => ({ key, value: "v", modifiedIndex, createdIndex: 1 });
const dir = (key) => ({ key, dir: true, modifiedIndex: 1, createdIndex: 1 });

/** `/a/` (open, with two keys), `/b` and `/d/`. More keys follow from `/e` on. */
function tree() {
  const root = new Node("");
  setPage(root, { start: "", nodes: [dir("/a"), file("/b"), dir("/d")], next: "e", index: 5 });
  setPage(childOf(root, "a"), { start: "", nodes: [file("/a/x"), file("/a/y")], next: null, index: 5 });
  root.openDirs.add(childOf(root, "a"));
  return root;
}

function rows(root) {
  return Array.from({ length: rowCount(root) }, (_, row) => rowAt(root, row).node?.key ?? "more");
}

test("rows are found without a list of all rows", () => {
  const root = tree();
  assert.deepEqual(rows(root), ["/a", "/a/x", "/a/y", "/b", "/d", "more"]);
  for (const [row, key] of rows(root).slice(0, -1).entries()) {
    assert.equal(rowOf(root, key), row, key);
  }
});

test("events change the loaded part only", () => {
  const root = tree();
  for (const [action, node] of [
    ["set", file("/a/w/new", 9)], // also creates the directory
    ["create", file("/c", 10)],
    ["set", file("/f", 11)], // not loaded yet
    ["set", file("/d/x", 12)], // below a closed directory
    ["delete", file("/b", 13)],
    ["expire", file("/unknown/key", 14)],
  ]) applyEvent(root, { action, node });
  assert.deepEqual(rows(root), ["/a", "/a/w", "/a/x", "/a/y", "/c", "/d", "more"]);
});

test("an event that is older than the page changes nothing", () => {
  const root = tree();
  setPage(root, { start: "e", nodes: [file("/e", 20)], next: null, index: 20 });
  applyEvent(root, { action: "set", node: { ...file("/e", 15), value: "old" } });
  applyEvent(root, { action: "delete", node: file("/e", 16) });
  applyEvent(root, { action: "set", node: file("/gone/key", 4) });
  assert.equal(childOf(root, "e").value, "v");
  assert.equal(childOf(root, "gone"), undefined);
});

test("a page that is read again replaces only its own part", () => {
  const root = tree();
  setPage(root, { start: "", nodes: [dir("/a"), file("/aa")], next: "c", index: 9 });
  assert.deepEqual(rows(root), ["/a", "/a/x", "/a/y", "/aa", "/d", "more"]);
  setPage(root, { start: "a", nodes: [file("/a"), file("/f")], next: null, index: 10 });
  assert.deepEqual(rows(root), ["/a", "/f"]);
});

test("names are sorted by their UTF-8 bytes", () => {
  const names = ["a", "a b", "a-b", "ab", "é", "\uffee", "😀"];
  const bytes = (a, b) => Buffer.compare(Buffer.from(a), Buffer.from(b));
  assert.deepEqual([...names].reverse().sort(compareNames), [...names].sort(bytes));
});
