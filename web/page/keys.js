// Keyboard shortcuts. Components register their own shortcuts, and the help dialog lists them. Users can disable
// single-key shortcuts, which interfere with screen readers and voice control.

import { createPersistentStore, useLayoutEffect } from './base.js';

/** @typedef {{ keys: string, description: string, action: () => void }} Shortcut */

export const shortcutsSetting = createPersistentStore('keys', 'on');

/** @type {Set<Shortcut[]>} */
const registrations = new Set();
let previousKey = '';
let previousKeyTime = 0;

/** Returns the shortcuts that are currently registered. */
export const activeShortcuts = () => [...registrations].flat();

/**
 * Registers shortcuts for as long as the calling component is mounted.
 * @param {Shortcut[]} shortcuts
 */
export function useShortcuts(shortcuts) {
  useLayoutEffect(() => {
    registrations.add(shortcuts);
    return () => void registrations.delete(shortcuts);
  });
}

/** @param {EventTarget | null} target */
const isTyping = (target) => target instanceof HTMLElement
  && (target.isContentEditable || ['INPUT', 'TEXTAREA', 'SELECT'].includes(target.tagName));

document.addEventListener('keydown', (event) => {
  const isUnmodified = !(event.ctrlKey || event.metaKey || event.altKey);
  if (!isUnmodified || event.defaultPrevented || isTyping(event.target) || document.querySelector('dialog[open]')) return;
  // Keys such as Escape and End stay enabled, because they do not conflict with assistive technology.
  if (shortcutsSetting.get() === 'off' && event.key.length === 1) return;
  const sequence = event.timeStamp - previousKeyTime < 1000 ? `${previousKey} ${event.key}` : '';
  const candidates = activeShortcuts().reverse();
  const match = candidates.find((shortcut) => shortcut.keys === sequence) ?? candidates.find((shortcut) => shortcut.keys === event.key);
  [previousKey, previousKeyTime] = match ? ['', 0] : [event.key, event.timeStamp];
  if (!match) return;
  event.preventDefault();
  match.action();
});
