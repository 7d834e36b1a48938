// Creates the rows of the log viewer, and highlights search matches in them.

import { html, render } from './base.js';
import { ensureContrast, parseAnsi } from './ansi.js';
import { formatCount, formatDuration, pluralize, sanitize } from './format.js';
import { StatusBadge, statusLabel } from './states.js';

/** @typedef {import('./lines.js').Line} Line */
/** @typedef {import('./sections.js').Section} Section */

/** Maximum number of search matches that are highlighted at the same time. */
const MAX_HIGHLIGHTS = 2000;
/** A pause between two lines is labelled if it is longer than this, in milliseconds. */
const PAUSE_THRESHOLD = 10_000;

/** @param {string} tag @param {string} classes @param {string} [text] */
export function createElement(tag, classes, text) {
  const element = document.createElement(tag);
  if (classes) element.className = classes;
  if (text !== undefined) element.textContent = text;
  return element;
}

/**
 * Fills or updates the heading of a step's section. Its button opens and closes the section.
 * @param {HTMLElement} row
 * @param {Section} section
 */
export function renderHeading(row, { step, isOpen, length, buffer }) {
  const { name, status, startedAt, endedAt, sidecar } = step;
  const hasRun = Boolean(startedAt) && status !== 'skipped';
  const size = length ? pluralize(length, 'line') : `no output${buffer.live ? ' yet' : ''}`;
  const facts = hasRun
    ? [sidecar && 'sidecar', startedAt && endedAt && formatDuration(Date.parse(endedAt) - Date.parse(startedAt)), isOpen && size]
    : [statusLabel(status).toLowerCase()];
  render(html`<button aria-expanded=${startedAt ? String(isOpen) : undefined} disabled=${!startedAt}>
    <${StatusBadge} status=${status} short=${true} /><b>${sanitize(name)}</b> <span class="muted">${facts.filter(Boolean).join(' · ')}</span></button>`, row);
}

/**
 * Creates the row of a line, or of a collapsed group that starts at this line.
 * @param {Section} section
 * @param {number} number
 * @param {string} timestampMode
 */
export function createLineRow({ step, buffer }, number, timestampMode) {
  const line = buffer.cache.get(number) ?? { number, time: '', stream: '', text: '', more: 0 };
  const group = buffer.collapsedGroupAt(number);
  const foldableGroup = group ?? buffer.collapsibleGroups.get(number);
  const row = createElement('div', 'row');
  row.dataset.line = String(number);
  row.append(createElement('span', 'number', String(number)));
  if (timestampMode !== 'off') row.append(createElement('span', 'at', formatTimestamp(line, timestampMode, Date.parse(step.startedAt ?? line.time))));
  if (foldableGroup) {
    const lineCount = formatCount(foldableGroup.last - foldableGroup.first - 1);
    const fold = createElement('button', 'fold', `${group ? '▸' : '▾'} ${foldableGroup.title || 'Group'}${group ? ` (${lineCount} lines)` : ''}`);
    fold.setAttribute('aria-expanded', String(!group));
    row.append(fold);
  } else {
    row.append(createLineText(line));
  }
  const previousLine = buffer.cache.get(number - 1);
  const gap = previousLine?.time && line.time ? Date.parse(line.time) - Date.parse(previousLine.time) : 0;
  if (gap > PAUSE_THRESHOLD) {
    row.classList.add('late');
    row.append(createElement('span', 'gap', `after a pause of ${formatDuration(gap)}`));
  }
  return row;
}

/**
 * Creates the element with the coloured text of a log line. A truncated line ends with a button that loads the rest.
 * @param {Line} line
 */
function createLineText(line) {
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
 * @param {number} stepStart in milliseconds since the Unix epoch
 */
function formatTimestamp(line, mode, stepStart) {
  if (!line.time) return '';
  const time = Date.parse(line.time);
  if (mode === 'utc') return new Date(time).toISOString().slice(11, 23);
  if (mode === 'clock') return new Date(time).toTimeString().slice(0, 8);
  const seconds = Math.max(0, time - stepStart) / 1000;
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
