// Components for relative times and running durations. They share one timer and update without re-rendering their
// parents.

import { createStore, html, useEffect, useState } from './base.js';
import { formatDuration, formatExactTime, formatRelativeTime, formatRemainingTime } from './format.js';

const now = createStore(Date.now());
let subscriberCount = 0;
/** @type {ReturnType<typeof setInterval> | undefined} */
let timer;

/** Returns the current time and re-renders the component every second. */
function useNow() {
  const [time, setTime] = useState(now.get());
  useEffect(() => {
    const unwatch = now.watch(setTime);
    subscriberCount += 1;
    timer ??= setInterval(() => now.set(Date.now()), 1000);
    return () => {
      unwatch();
      subscriberCount -= 1;
      if (subscriberCount === 0) {
        clearInterval(timer);
        timer = undefined;
      }
    };
  }, []);
  return Math.max(time, now.get());
}

/**
 * Shows a relative time such as "4 min ago", with the exact time as a tooltip.
 * @param {{ time: string }} props
 */
export function RelativeTime({ time }) {
  // The tooltip is computed on hover, because formatting the exact time is slow.
  const setTooltip = (/** @type {PointerEvent} */ event) => { /** @type {HTMLElement} */ (event.currentTarget).title = formatExactTime(time); };
  return html`<time dateTime=${time} onPointerEnter=${setTooltip}>${formatRelativeTime(time, useNow())}</time>`;
}

/**
 * Shows a duration. If neither `to` nor `ms` is given, the duration counts up from `from`.
 * @param {{ from?: string, to?: string, ms?: number }} props
 */
export function Duration({ from, to, ms }) {
  if (ms !== undefined) return html`<span class="figure">${formatDuration(ms)}</span>`;
  if (!from) return null;
  if (to) return html`<span class="figure">${formatDuration(Date.parse(to) - Date.parse(from))}</span>`;
  return html`<${RunningDuration} from=${from} />`;
}

/** @param {{ from: string }} props */
function RunningDuration({ from }) {
  const elapsed = Math.max(0, useNow() - Date.parse(from));
  // Tenths of a second are omitted, because the text only updates once per second.
  return html`<span class="figure">${elapsed < 10_000 ? `${Math.floor(elapsed / 1000)}s` : formatDuration(elapsed)}</span>`;
}

/**
 * Shows the estimated remaining time, based on the start time and the usual duration in milliseconds.
 * @param {{ from: string, usual: number }} props
 */
export function RemainingTime({ from, usual }) {
  return html`<span class="figure">${formatRemainingTime(usual, useNow() - Date.parse(from))}</span>`;
}
