// The user interface library (preact with htm), and how components show a store.

import htm from "htm";
import { h } from "preact";
import { useEffect, useState } from "preact/hooks";

export { render } from "preact";
export { useCallback, useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";

export const html = htm.bind(h);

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
  useEffect(() => store.subscribe(() => setVersion((version) => version + 1)), [store]);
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
