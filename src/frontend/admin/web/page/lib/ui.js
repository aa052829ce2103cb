// The user interface library (preact with htm), and how components show a store.

import htm from "htm";
import { h } from "preact";
import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { printableLines } from "./format.js";

export { render } from "preact";
export { useCallback, useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";

/** All text passes here, so no view can show a control or direction character of a key, value or name. */
export const html = htm.bind((type, props, ...children) => h(type, props, ...children.map(escapeText)));

function escapeText(child) {
  if (Array.isArray(child)) return child.map(escapeText);
  return typeof child === "string" ? printableLines(child) : child;
}

/** State that changes over time. Components show it with `useStore`. */
export class Store {
  #listeners = new Set();

  /** Calls `listener` after each change. Returns a function that ends this. */
  subscribe(listener) {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Tells all listeners that the state has changed. */
  changed() {
    for (const listener of this.#listeners) listener();
  }
}

/** Renders the component again whenever the store changes. */
export function useStore(store) {
  const [, setVersion] = useState(0);
  // `useEffect` would run only after the next paint, and miss a change before that.
  useLayoutEffect(() => store.subscribe(() => setVersion((version) => version + 1)), [store]);
  return store;
}

/** Returns the time in milliseconds, and renders the component again every second. */
export function useNow() {
  const [now, setNow] = useState(Date.now);
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), 1000);
    return () => clearInterval(timer);
  }, []);
  return now;
}
