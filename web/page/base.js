// Re-exports Preact and htm, and provides observable stores for state that several components share.

import { h } from './vendor/preact.js';
import { useEffect, useState } from './vendor/hooks.js';
import htm from './vendor/htm.js';

export { Component, Fragment, render } from './vendor/preact.js';
export { useCallback, useEffect, useLayoutEffect, useMemo, useRef, useState } from './vendor/hooks.js';

export const html = htm.bind(h);

/**
 * Creates an observable value that components can subscribe to.
 * @template T
 * @param {T} value
 */
export function createStore(value) {
  /** @type {Set<(value: T) => void>} */
  const listeners = new Set();
  return {
    get: () => value,
    /** @param {T} next */
    set(next) {
      if (Object.is(next, value)) return;
      value = next;
      for (const listener of [...listeners]) listener(value);
    },
    /** @param {(value: T) => void} listener */
    watch(listener) {
      listeners.add(listener);
      return () => void listeners.delete(listener);
    },
    /** A hook that returns the current value and re-renders the component when the value changes. */
    use() {
      const [current, setCurrent] = useState(value);
      useEffect(() => {
        setCurrent(() => value);
        return this.watch((next) => setCurrent(() => next));
      }, []);
      return current;
    },
  };
}

/**
 * Creates a store that is persisted in localStorage. The value is read on first use, because the first access to
 * localStorage takes longer than rendering a page.
 * @param {string} name
 * @param {string} defaultValue
 */
export function createPersistentStore(name, defaultValue) {
  const setting = createStore(defaultValue);
  let isLoaded = false;
  const load = () => {
    if (isLoaded) return setting;
    isLoaded = true;
    // localStorage throws an exception if the user has disabled it.
    try { setting.set(localStorage.getItem(`tenon.${name}`) ?? defaultValue); } catch {}
    return setting;
  };
  return {
    get: () => load().get(),
    /** @param {string} next */
    set(next) {
      load().set(next);
      try { localStorage.setItem(`tenon.${name}`, next); } catch {}
    },
    use: () => load().use(),
  };
}
