// Creates the DOM elements inside the rows of the log viewer, and highlights search matches in them.

import { ensureContrast, parseAnsi } from './ansi.js';
import { formatCount } from './format.js';

/** @typedef {import('./lines.js').Line} Line */

/** Maximum number of search matches that are highlighted at the same time. */
const MAX_HIGHLIGHTS = 2000;

/** @param {string} tag @param {string} classes @param {string} [text] */
export function createElement(tag, classes, text) {
  const element = document.createElement(tag);
  if (classes) element.className = classes;
  if (text !== undefined) element.textContent = text;
  return element;
}

/**
 * Creates the element with the coloured text of a log line. A truncated line ends with a button that loads the rest.
 * @param {Line} line
 */
export function createLineText(line) {
  const element = createElement('span', 'text');
  for (const segment of parseAnsi(line.text.replace(/^::error[^:]*::/, 'Error: '))) {
    if (!segment.classes && !segment.colour && !segment.background) {
      element.append(segment.text);
      continue;
    }
    const span = createElement('span', segment.classes, segment.text);
    const pageBackground = matchMedia('(prefers-color-scheme: dark)').matches ? [16, 21, 27] : [255, 255, 255];
    const background = segment.background ?? /** @type {[number, number, number]} */ (pageBackground);
    if (segment.background) span.style.background = `rgb(${segment.background})`;
    if (segment.colour || segment.background) {
      span.style.color = `rgb(${ensureContrast(segment.colour ?? [128, 128, 128], background)})`;
    }
    element.append(span);
  }
  if (line.more > 0) {
    const button = createElement('button', 'more', `Show ${formatCount(line.more)} more`);
    button.dataset.more = String(line.number);
    element.append(button);
  }
  return element;
}

/**
 * Formats the timestamp of a log line as UTC, as local time, or as the time since the step started.
 * @param {Line} line
 * @param {string} mode `utc`, `clock` or `elapsed`
 * @param {number} [stepStart] in milliseconds since the Unix epoch
 */
export function formatTimestamp(line, mode, stepStart) {
  if (!line.time) return '';
  const time = Date.parse(line.time);
  if (mode === 'utc') return new Date(time).toISOString().slice(11, 23);
  if (mode === 'clock') return new Date(time).toTimeString().slice(0, 8);
  const seconds = Math.max(0, time - (stepStart ?? time)) / 1000;
  return `+${Math.floor(seconds / 60)}:${(seconds % 60).toFixed(1).padStart(4, '0')}`;
}

/**
 * Highlights the occurrences of a search term in the rendered rows. The search ignores case unless the term contains
 * an uppercase letter. An empty term removes all highlights.
 * @param {HTMLElement} container
 * @param {string} term
 */
export function highlightMatches(container, term) {
  const highlights = globalThis.CSS?.highlights;
  if (!highlights) return;
  highlights.delete('hit');
  if (!term) return;
  const ignoresCase = term === term.toLowerCase();
  const ranges = [];
  const walker = document.createTreeWalker(container, NodeFilter.SHOW_TEXT);
  for (let node = walker.nextNode(); node && ranges.length < MAX_HIGHLIGHTS; node = walker.nextNode()) {
    if (!node.parentElement?.closest('.text, .fold')) continue;
    const content = node.textContent ?? '';
    const text = ignoresCase ? content.toLowerCase() : content;
    for (let offset = text.indexOf(term); offset >= 0; offset = text.indexOf(term, offset + term.length)) {
      const range = new Range();
      range.setStart(node, offset);
      range.setEnd(node, offset + term.length);
      ranges.push(range);
    }
  }
  highlights.set('hit', new Highlight(...ranges));
}
