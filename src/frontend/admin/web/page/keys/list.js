// The tree of keys. Only the visible rows exist in the page, so a million keys are no problem.

import { duration, printable } from "../lib/format.js";
import { html, useEffect, useLayoutEffect, useNow, useRef, useState, useStore } from "../lib/ui.js";
import { rowAt, rowCount, rowOf } from "./tree.js";
import { kindOf } from "./value.js";

/** Height of a row in pixels. `views.css` uses the same. */
const ROW = 28;
/** Browsers limit the height of an element. A longer list scrolls faster than the mouse wheel. */
const HEIGHT_MAX = 10_000_000;
/** Characters of a value that a row shows. */
const PREVIEW = 120;

export function KeyList({ browser, selected, onSelect }) {
  useStore(browser);
  const box = useRef();
  const [view, setView] = useState({ top: 0, height: 600 });
  const [cursor, setCursor] = useState(0);
  const rows = rowCount(browser.root);
  const height = Math.min(rows * ROW, HEIGHT_MAX);
  // The share of the list above the first visible row is the same as that of the scroll bar.
  const scale = height > view.height ? (rows * ROW - view.height) / (height - view.height) : 1;
  const first = Math.max(0, Math.floor((view.top * scale) / ROW));
  const shown = Math.min(rows - first, Math.ceil(view.height / ROW) + 1);
  const visible = Array.from({ length: Math.max(0, shown) }, (_, at) => rowAt(browser.root, first + at));
  const offset = view.top - ((view.top * scale) % ROW);

  const measure = () => setView({ top: box.current.scrollTop, height: box.current.clientHeight });
  useLayoutEffect(() => {
    measure();
    const observer = new ResizeObserver(measure);
    observer.observe(box.current);
    return () => observer.disconnect();
  }, []);

  const scrollTo = (row) => {
    const top = row * ROW;
    const [from, to] = [view.top * scale, view.top * scale + view.height - ROW];
    if (top < from) box.current.scrollTop = top / scale;
    else if (top > to) box.current.scrollTop = Math.ceil((top - view.height + ROW) / scale);
  };
  const move = (row) => {
    const to = Math.max(0, Math.min(rows - 1, row));
    setCursor(to);
    scrollTo(to);
  };

  // The visible rows stay in place while other clients add and remove keys above them.
  const anchor = useRef({ key: "", row: -1 });
  useLayoutEffect(() => {
    const row = rowOf(browser.root, anchor.current.key);
    const shift = row < 0 ? 0 : row - anchor.current.row;
    if (shift === 0) {
      const at = Math.max(0, visible.findIndex(({ node }) => node?.key === selected));
      anchor.current = { key: (first > 0 && visible[at]?.node?.key) || "", row: first + at };
      return;
    }
    anchor.current.row = row;
    box.current.scrollTop += (shift * ROW) / scale;
    setCursor(Math.max(0, cursor + shift));
    measure();
  });

  // Shows the selected key, for example after a search.
  useLayoutEffect(() => {
    const row = rowOf(browser.root, browser.revealed?.key ?? "");
    if (row < 0) return;
    setCursor(row);
    const top = row * ROW - box.current.scrollTop * scale;
    if (top < 0 || top > view.height - ROW) box.current.scrollTop = (row * ROW - view.height / 2) / scale;
    measure();
  }, [browser.revealed]);

  browser.visibleRows = visible;
  const missing = visible.find((row) => row.node === null);
  useEffect(() => {
    if (missing && !browser.error) browser.load(missing.dir);
  }, [missing?.dir, missing?.dir.next]);

  const activate = ({ node }) => {
    if (!node) return;
    if (node.isDir) browser[browser.isOpen(node) ? "close" : "open"](node);
    onSelect(node.key);
  };
  const loadEnd = useRef(new AbortController());
  const onKeyDown = async (event) => {
    if (event.ctrlKey || event.altKey || event.metaKey) return;
    loadEnd.current.abort();
    const row = rowAt(browser.root, cursor);
    const { node, dir } = row;
    const page = Math.floor(view.height / ROW) - 1;
    const actions = {
      ArrowDown: () => move(cursor + 1),
      ArrowUp: () => move(cursor - 1),
      PageDown: () => move(cursor + page),
      PageUp: () => move(cursor - page),
      Home: () => move(0),
      End: async () => {
        loadEnd.current = new AbortController();
        const { signal } = loadEnd.current;
        await browser.loadEnd(signal);
        if (signal.aborted) return;
        setCursor(rowCount(browser.root) - 1);
        requestAnimationFrame(() => {
          box.current.scrollTop = box.current.scrollHeight;
        });
      },
      ArrowRight: () => (node?.isDir && !browser.isOpen(node) ? browser.open(node) : move(cursor + 1)),
      ArrowLeft: () => {
        if (node?.isDir && browser.isOpen(node)) browser.close(node);
        else if (dir !== browser.root) move(rowOf(browser.root, dir.key));
      },
      Enter: () => activate(row),
      " ": () => activate(row),
    };
    if (!actions[event.key]) return;
    event.preventDefault();
    actions[event.key]();
  };

  return html`<div class="tree" role="tree" aria-label="Keys" tabindex="0" ref=${box} onScroll=${measure}
      onKeyDown=${onKeyDown} aria-activedescendant=${`row-${cursor}`}>
    <div class="tree-space" style=${{ height: `${height}px` }}>
      <div class="tree-rows" style=${{ transform: `translateY(${offset}px)` }}>
        ${visible.map((row, at) => html`<${Row} key=${row.node?.key ?? `more ${row.dir.key}`} row=${row}
          id=${`row-${first + at}`} isOpen=${row.node?.isDir && browser.isOpen(row.node)}
          hasFailed=${browser.error !== null} isCurrent=${first + at === cursor} isSelected=${row.node?.key === selected}
          onClick=${() => { setCursor(first + at); activate(row); }} />`)}
      </div>
    </div>
  </div>`;
}

function Row({ row, id, isOpen, hasFailed, isCurrent, isSelected, onClick }) {
  const { node, level, position, dir } = row;
  const indent = { paddingLeft: `${level * 16 - 8}px` };
  if (!node) return html`<div class="row note" style=${indent} id=${id}>${hasFailed ? "Not loaded" : "Loading…"}</div>`;
  const size = dir.next === null ? dir.children.length : -1;
  return html`<div class="row ${isCurrent ? "current" : ""}" role="treeitem" id=${id} style=${indent}
      aria-level=${level} aria-posinset=${position} aria-setsize=${size} aria-selected=${isSelected}
      aria-expanded=${node.isDir ? Boolean(isOpen) : undefined} onClick=${onClick} title=${printable(node.key)}>
    <span class="arrow" aria-hidden="true">${node.isDir ? (isOpen ? "▾" : "▸") : ""}</span>
    <span class="name">${printable(node.name)}${node.isDir ? "/" : ""}</span>
    <span class="preview">${node.isDir ? "" : preview(node.value)}</span>
    ${node.expiresAt !== null && html`<${TimeToLive} expiresAt=${node.expiresAt} />`}
  </div>`;
}

function preview(value) {
  return kindOf(value.slice(0, PREVIEW)) === "binary" ? "binary" : value.slice(0, PREVIEW).replace(/\s+/g, " ");
}

/** The time until a key expires, which counts down. */
export function TimeToLive({ expiresAt }) {
  useNow();
  const seconds = Math.ceil((expiresAt - Date.now()) / 1000);
  return html`<span class="ttl ${seconds <= 10 ? "ending" : ""}" title="Time until the key expires">${duration(seconds)}</span>`;
}
