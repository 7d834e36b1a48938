// The log viewer. It renders a sliding window of rows, so it can show logs of any length, and keeps the visible rows in
// place when rows are added or removed.

import { stripAnsi } from './ansi.js';
import { POLL_INTERVAL, connectionLeaseSignal, isTabVisible, sleep } from './api.js';
import { formatCount, formatDuration } from './format.js';
import { LogBuffer } from './lines.js';
import { createElement, createLineText, formatTimestamp, highlightMatches } from './logrow.js';

/** @typedef {{ total: number, live: boolean, top: number, bottom: number, unread: number, isFollowing: boolean, atEnd: boolean, errors: import('./lines.js').ErrorLine[], failure?: Error }} ViewportState */

/** Maximum number of rendered rows. */
const MAX_ROWS = 800;
/** Maximum number of rendered rows while following a live log. Fewer rows make each update faster. */
const MAX_FOLLOWED_ROWS = 300;
/** Number of rows that are added at a time. */
const BATCH_SIZE = 150;
/** More rows are loaded when the viewport is this close to the first or last rendered row, in pixels. */
const LOAD_DISTANCE = 1200;
/** Maximum distance from the bottom that still counts as the end, in pixels. It allows for a scrollbar that appears. */
const END_TOLERANCE = 30;
/** A pause between two lines is labelled if it is longer than this, in milliseconds. */
const PAUSE_THRESHOLD = 10_000;
/** Maximum time to wait for groups and error lines before the first rows are shown, in milliseconds. */
const MARKS_TIMEOUT = 400;
/** Minimum delay between two requests for new lines, in milliseconds. */
const MIN_UPDATE_DELAY = 120;
/** The delay between updates is at least this multiple of the last render time, so that the page stays responsive. */
const RENDER_TIME_FACTOR = 4;

export const TIMESTAMP_MODES = ['off', 'elapsed', 'clock', 'utc'];

/**
 * Parses a URL fragment such as `#L12` or `#L12-L34` into the first and last line number.
 * @param {string} hash
 * @returns {[number, number] | undefined}
 */
export function parseLineRange(hash) {
  const match = /^#L(\d+)(?:-L?(\d+))?$/.exec(hash);
  if (!match) return undefined;
  const [from, to] = [Number(match[1]), Number(match[2] ?? match[1])];
  return from <= to ? [from, to] : [to, from];
}

export class LogViewer {
  /**
   * @param {HTMLElement} scroller
   * @param {import('./lines.js').LogSource & { startedAt?: string }} source
   * @param {{ onChange: (state: ViewportState) => void, onSelect: (from: number, to: number) => void }} callbacks
   */
  constructor(scroller, source, { onChange, onSelect }) {
    this.scroller = scroller;
    this.container = createElement('div', 'lines');
    this.scroller.replaceChildren(this.container);
    this.buffer = new LogBuffer(source);
    this.stepStart = source.startedAt ? Date.parse(source.startedAt) : undefined;
    this.onChange = onChange;
    this.onSelect = onSelect;
    this.controller = new AbortController();
    /** @type {[number, number] | undefined} */
    this.selectedLines = undefined;
    this.unread = 0;
    /** The last line that was appended or counted as unread. The buffer may already contain later lines. */
    this.lastReportedLine = 0;
    this.timestampMode = 'off';
    this.searchTerm = '';
    this.isFilling = false;
    /**
     * The state that was last passed to `onChange`.
     * @type {ViewportState | undefined}
     */
    this.reportedState = undefined;
    const { signal } = this.controller;
    this.scroller.addEventListener('scroll', () => this.onScroll(), { passive: true, signal });
    this.container.addEventListener('click', (event) => this.onClick(event), { signal });
  }

  stop() {
    this.controller.abort();
    globalThis.CSS?.highlights?.delete('hit');
  }

  // Scrolling and the window of rendered rows.

  /** The line numbers of the first and last rendered row. */
  get renderedRange() {
    const lineNumber = (/** @type {Element | null} */ row) => Number(/** @type {HTMLElement | null} */ (row)?.dataset.line ?? 0);
    return [lineNumber(this.container.firstElementChild), lineNumber(this.container.lastElementChild)];
  }

  /**
   * Opens the log at the selected lines, at the first error of a failed step, or otherwise at the end.
   * @param {[number, number] | undefined} selectedLines
   * @param {boolean} hasFailed
   */
  async open(selectedLines, hasFailed) {
    const { signal } = this.controller;
    try {
      const marksLoaded = this.buffer.fetchMarks().then(() => true, () => false);
      const initialQuery = selectedLines ? { around: selectedLines[0], lines: 2 * BATCH_SIZE } : { tail: BATCH_SIZE };
      await this.buffer.fetchLines(initialQuery, signal);
      const hasMarks = await Promise.race([marksLoaded, sleep(MARKS_TIMEOUT, signal).then(() => false)]);
      const errorLine = hasFailed ? this.buffer.errors[0]?.number : undefined;
      this.selectedLines = selectedLines;
      const target = selectedLines?.[0] ?? errorLine;
      if (hasMarks && !this.buffer.live) this.buffer.collapseGroups([...(selectedLines ?? []), ...this.buffer.errors.slice(0, 1).map((entry) => entry.number)]);
      await (target ? this.showLine(target) : this.showEnd());
      const row = selectedLines && this.findRow(selectedLines[0]);
      if (row) {
        row.tabIndex = -1;
        row.focus({ preventScroll: true });
      }
      if (!hasMarks) marksLoaded.then((succeeded) => succeeded && !signal.aborted && this.reportState());
      if (this.buffer.live) this.follow();
    } catch (errorLine) {
      if (!signal.aborted) this.reportState(/** @type {Error} */ (errorLine));
    }
  }

  /**
   * Scrolls a line to the centre of the viewport, and loads the rows around it if necessary.
   * @param {number} line
   */
  async showLine(line) {
    const { signal } = this.controller;
    const target = Math.min(Math.max(1, line), Math.max(1, this.buffer.total));
    if (!this.findRow(target)) {
      const group = this.buffer.collapsedGroupAt(target);
      if (group && group.first !== target) this.buffer.collapsedGroups = this.buffer.collapsedGroups.filter((candidate) => candidate !== group);
      const rows = [...this.buffer.rowNumbers(target - 1, BATCH_SIZE, -1), ...this.buffer.rowNumbers(target, BATCH_SIZE, 1)];
      await this.buffer.ensureCached(rows, signal);
      if (signal.aborted) return;
      this.container.replaceChildren(...rows.map((row) => this.createRow(row)));
    }
    const row = this.findRow(target);
    if (row) {
      const middle = (this.scroller.clientHeight - row.offsetHeight) / 2;
      this.scroller.scrollTop += row.getBoundingClientRect().top - this.scroller.getBoundingClientRect().top - middle;
    }
    this.highlightSelection();
    await this.fillWindow();
  }

  async showEnd() {
    const { signal } = this.controller;
    const rows = this.buffer.rowNumbers(this.buffer.total, BATCH_SIZE, -1);
    await this.buffer.ensureCached(rows, signal);
    if (signal.aborted) return;
    if (this.renderedRange[1] !== rows[rows.length - 1] || !rows.length) {
      this.container.replaceChildren(...rows.map((row) => this.createRow(row)));
    }
    this.scrollToBottom();
    this.highlightSelection();
    await this.fillWindow();
  }

  scrollToBottom() {
    this.unread = 0;
    this.scroller.scrollTop = this.scroller.scrollHeight;
    this.reportState();
  }

  get isAtEnd() {
    const { scrollTop, scrollHeight, clientHeight } = this.scroller;
    const last = this.renderedRange[1];
    const end = this.lastReportedLine || this.buffer.total;
    return scrollHeight - scrollTop - clientHeight < END_TOLERANCE && (last === 0 || this.buffer.rowNumbers(end, 1, -1)[0] <= last);
  }

  /** Adds rows until there are enough above and below the viewport. */
  async fillWindow() {
    if (this.isFilling) return;
    this.isFilling = true;
    try {
      while (!this.controller.signal.aborted && await this.addBatch()) { /* Each call adds one batch. */ }
    } catch (error) {
      if (!this.controller.signal.aborted) this.reportState(/** @type {Error} */ (error));
    }
    this.isFilling = false;
    if (!this.controller.signal.aborted) this.reportState();
  }

  /** Adds one batch of rows above or below the window. Returns false if no more rows are needed. */
  async addBatch() {
    const { scrollTop, scrollHeight, clientHeight } = this.scroller;
    const [first, last] = this.renderedRange;
    // An empty or hidden log has no space to fill.
    if (!first || !clientHeight) return false;
    const above = scrollTop < LOAD_DISTANCE ? this.buffer.rowNumbers(first - 1, BATCH_SIZE, -1) : [];
    const group = this.buffer.collapsedGroupAt(last);
    const after = (group ? group.last : last) + 1;
    const isShort = scrollHeight - scrollTop - clientHeight < LOAD_DISTANCE;
    const below = !above.length && isShort ? this.buffer.rowNumbers(after, BATCH_SIZE, 1) : [];
    if (!above.length && !below.length) return false;
    await this.buffer.ensureCached([...above, ...below], this.controller.signal);
    // The window may have moved while the lines were being fetched.
    const [firstNow, lastNow] = this.renderedRange;
    if (first !== firstNow || last !== lastNow) return true;
    this.preserveScrollPosition(() => {
      this.container.prepend(...above.map((row) => this.createRow(row)));
      this.container.append(...below.map((row) => this.createRow(row)));
      this.trimRows(above.length > 0);
    });
    return true;
  }

  /**
   * Removes the rows that exceed the limit, from the bottom if `atEnd` is true and otherwise from the top.
   * @param {boolean} atEnd
   * @param {number} [limit]
   */
  trimRows(atEnd, limit = MAX_ROWS) {
    while (this.container.childElementCount > limit) (atEnd ? this.container.lastElementChild : this.container.firstElementChild)?.remove();
  }

  /**
   * Calls a function that changes the rows, and keeps the first visible row at its position on the screen.
   * @param {() => void} change
   */
  preserveScrollPosition(change) {
    const top = this.scroller.getBoundingClientRect().top;
    const anchor = this.rowAt(top);
    const previousTop = anchor?.getBoundingClientRect().top ?? 0;
    change();
    if (anchor?.isConnected) this.scroller.scrollTop += anchor.getBoundingClientRect().top - previousTop;
  }

  /**
   * Returns the first row that extends below the given y coordinate, using a binary search.
   * @param {number} top
   */
  rowAt(top) {
    const rows = this.container.children;
    let [low, high] = [0, rows.length - 1];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (rows[middle].getBoundingClientRect().bottom > top) high = middle;
      else low = middle + 1;
    }
    return /** @type {HTMLElement | undefined} */ (rows[low]);
  }

  onScroll() {
    if (this.isFramePending) return;
    this.isFramePending = true;
    requestAnimationFrame(() => {
      this.isFramePending = false;
      if (this.controller.signal.aborted) return;
      if (this.isAtEnd) this.unread = 0;
      this.reportState();
      this.fillWindow();
    });
  }

  /**
   * Reports the viewport state to `onChange` if it has changed, and updates the search highlights.
   * @param {Error} [failure]
   */
  reportState(failure) {
    const top = this.scroller.getBoundingClientRect().top;
    const anchor = this.rowAt(top);
    const last = this.rowAt(top + this.scroller.clientHeight - 4);
    const { total, live, errors } = this.buffer;
    const lineNumber = (/** @type {HTMLElement | undefined} */ row) => Number(row?.dataset.line ?? 0);
    const atEnd = this.isAtEnd;
    /** @type {ViewportState} */
    const state = { total, live, errors, failure, top: lineNumber(anchor), bottom: lineNumber(last), unread: this.unread, isFollowing: live && atEnd, atEnd };
    const hasChanged = Object.entries(state).some(([name, value]) => value !== this.reportedState?.[/** @type {keyof ViewportState} */ (name)]);
    this.reportedState = state;
    if (hasChanged) this.onChange(state);
    if (this.searchTerm) highlightMatches(this.container, this.searchTerm);
  }

  // Following a live log.

  async follow() {
    const { signal } = this.controller;
    this.lastReportedLine = this.isAtEnd ? this.renderedRange[1] : this.buffer.total;
    while ((this.buffer.live || this.lastReportedLine < this.buffer.total) && !signal.aborted) {
      try {
        if (!isTabVisible.get()) {
          await sleep(1000, signal);
          continue;
        }
        const lease = connectionLeaseSignal();
        const isLongPoll = !lease.aborted;
        const tail = this.isAtEnd ? BATCH_SIZE : 1;
        await this.buffer.fetchLines({ from: this.lastReportedLine + 1, wait: isLongPoll, tail }, isLongPoll ? AbortSignal.any([signal, lease]) : signal);
        const renderStart = performance.now();
        await this.handleNewLines();
        await sleep(isLongPoll ? Math.max(MIN_UPDATE_DELAY, RENDER_TIME_FACTOR * (performance.now() - renderStart)) : POLL_INTERVAL, signal);
      } catch {
        // The connection banner already reports the outage, so retry silently.
        await sleep(2000, signal);
      }
    }
    if (signal.aborted) return;
    await this.buffer.fetchMarks().catch(() => {});
    this.reportState();
  }

  /** Appends new lines if the viewport is at the end of the log, and otherwise counts them as unread. */
  async handleNewLines() {
    const [previousTotal, total] = [this.lastReportedLine, this.buffer.total];
    const isAtEnd = this.isAtEnd;
    if (total === previousTotal) return;
    this.lastReportedLine = total;
    if (!isAtEnd) {
      this.unread += total - previousTotal;
      this.reportState();
      return;
    }
    const rows = this.buffer.rowNumbers(total, Math.min(total - previousTotal, BATCH_SIZE), -1);
    await this.buffer.ensureCached(rows, this.controller.signal);
    // Some of these rows may have been rendered while the lines were being fetched.
    const last = this.renderedRange[1];
    if (rows[0] > last + 1) this.container.replaceChildren();
    this.container.append(...rows.filter((row) => row > last).map((row) => this.createRow(row)));
    this.trimRows(false, MAX_FOLLOWED_ROWS);
    this.scrollToBottom();
  }

  // Rendering and selecting rows.

  /** @param {number} line */
  findRow(line) {
    return /** @type {HTMLElement | null} */ (this.container.querySelector(`[data-line="${line}"]`));
  }

  /** @param {number} number */
  createRow(number) {
    const line = this.buffer.cache.get(number) ?? { number, time: '', stream: '', text: '', more: 0 };
    const group = this.buffer.collapsedGroupAt(number);
    const foldableGroup = group ?? this.buffer.collapsibleGroups.get(number);
    const row = createElement('div', 'row');
    row.dataset.line = String(number);
    row.append(createElement('span', 'number', String(number)));
    if (this.timestampMode !== 'off') row.append(createElement('span', 'at', formatTimestamp(line, this.timestampMode, this.stepStart)));
    if (foldableGroup) {
      const lineCount = formatCount(foldableGroup.last - foldableGroup.first - 1);
      const fold = createElement('button', 'fold', `${group ? '▸' : '▾'} ${foldableGroup.title || 'Group'}${group ? ` (${lineCount} lines)` : ''}`);
      fold.setAttribute('aria-expanded', String(!group));
      row.append(fold);
    } else {
      row.append(createLineText(line));
    }
    const previousLine = this.buffer.cache.get(number - 1);
    const gap = previousLine?.time && line.time ? Date.parse(line.time) - Date.parse(previousLine.time) : 0;
    if (gap > PAUSE_THRESHOLD) {
      row.classList.add('late');
      row.append(createElement('span', 'gap', `after a pause of ${formatDuration(gap)}`));
    }
    if (this.buffer.errors.some((error) => error.number === number)) row.classList.add('bad');
    if (this.selectedLines && number >= this.selectedLines[0] && number <= this.selectedLines[1]) row.classList.add('marked');
    return row;
  }

  /** Renders all rows again without changing the scroll position. */
  async redraw() {
    const renderedLines = () => [...this.container.children].map((row) => Number(/** @type {HTMLElement} */ (row).dataset.line));
    // Rendered lines may have been evicted from the cache by newer lines.
    await this.buffer.ensureCached(renderedLines(), this.controller.signal);
    const rows = renderedLines();
    const anchor = this.rowAt(this.scroller.getBoundingClientRect().top);
    const [line, previousTop] = [Number(anchor?.dataset.line), anchor?.getBoundingClientRect().top ?? 0];
    this.container.replaceChildren(...rows.map((row) => this.createRow(row)));
    const newRow = this.findRow(line);
    if (newRow) this.scroller.scrollTop += newRow.getBoundingClientRect().top - previousTop;
    if (this.searchTerm) highlightMatches(this.container, this.searchTerm);
  }

  /** @param {string} mode */
  setTimestampMode(mode) {
    this.timestampMode = mode;
    this.redraw();
  }

  /** @param {[number, number] | undefined} selectedLines */
  async selectLines(selectedLines) {
    this.selectedLines = selectedLines;
    this.highlightSelection();
    if (selectedLines && !this.isInView(selectedLines[0])) await this.showLine(selectedLines[0]);
  }

  /** @param {number} line */
  isInView(line) {
    const row = this.findRow(line)?.getBoundingClientRect();
    const bounds = this.scroller.getBoundingClientRect();
    return Boolean(row && row.top >= bounds.top && row.bottom <= bounds.bottom);
  }

  highlightSelection() {
    const [from, to] = this.selectedLines ?? [0, 0];
    for (const row of this.container.children) {
      const line = Number(/** @type {HTMLElement} */ (row).dataset.line);
      row.classList.toggle('marked', line >= from && line <= to);
    }
  }

  // User actions.

  /** @param {MouseEvent} event */
  onClick(event) {
    const target = /** @type {HTMLElement} */ (event.target);
    const line = Number(target.closest('[data-line]')?.getAttribute('data-line'));
    if (target.matches('.number')) {
      event.preventDefault();
      const from = event.shiftKey && this.selectedLines ? this.selectedLines[0] : line;
      this.onSelect(Math.min(from, line), Math.max(from, line));
    } else if (target.matches('.fold')) {
      this.toggleGroup(line);
    } else if (target.matches('.more')) {
      this.expandLine(line);
    }
  }

  /**
   * Expands or collapses the group that starts at the given line.
   * @param {number} first
   */
  async toggleGroup(first) {
    const group = this.buffer.collapsedGroups.find((candidate) => candidate.first === first);
    const { collapsedGroups, groups } = this.buffer;
    this.buffer.collapsedGroups = group
      ? collapsedGroups.filter((candidate) => candidate !== group)
      : [...collapsedGroups, ...groups.filter((candidate) => candidate.first === first)].sort((a, b) => a.first - b.first);
    const rows = this.buffer.rowNumbers(this.renderedRange[0], MAX_ROWS / 2, 1);
    await this.buffer.ensureCached(rows, this.controller.signal);
    const top = this.findRow(first)?.getBoundingClientRect().top ?? 0;
    this.container.replaceChildren(...rows.map((row) => this.createRow(row)));
    const newRow = this.findRow(first);
    if (newRow) {
      this.scroller.scrollTop += newRow.getBoundingClientRect().top - top;
      newRow.querySelector('button')?.focus({ preventScroll: true });
    }
    this.fillWindow();
  }

  /**
   * Fetches and shows more of a truncated line.
   * @param {number} number
   */
  async expandLine(number) {
    await this.buffer.fetchLines({ from: number, lines: 1, width: 200_000 }, this.controller.signal);
    this.findRow(number)?.replaceWith(this.createRow(number));
  }

  /**
   * Sets the search term to highlight in the rendered rows.
   * @param {string} term
   */
  setSearchTerm(term) {
    this.searchTerm = term;
    highlightMatches(this.container, this.searchTerm);
  }

  /** Returns the text of the selected lines without escape sequences. */
  selectedText() {
    const [from, to] = this.selectedLines ?? [0, -1];
    const lines = [];
    for (let line = from; line <= to; line += 1) lines.push(stripAnsi(this.buffer.cache.get(line)?.text ?? ''));
    return lines.join('\n');
  }
}
