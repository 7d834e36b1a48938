// The log viewer. It shows the steps of a task as sections of one log. It renders a sliding window of rows, so it can
// show logs of any length, and keeps the visible rows in place when rows are added or removed.

import { stripAnsi } from './ansi.js';
import { POLL_INTERVAL, connectionLeaseSignal, isTabVisible, sleep } from './api.js';
import { createElement, createLineRow, highlightMatches, renderHeading } from './logrow.js';
import { TaskLog, lineAt } from './sections.js';
import { isFinished } from './states.js';

/** @typedef {import('./sections.js').Section} Section */
/** @typedef {import('./tasks.js').Step} Step */
/** @typedef {[first: number, last: number]} LineRange */
/**
 * @typedef {object} ViewportState
 * @property {number} lineCount the number of lines in the open sections
 * @property {number} errorCount
 * @property {number} top the position of the first visible row
 * @property {number} bottom the position of the last visible row
 * @property {number} unread the number of lines that have arrived since the user scrolled up
 * @property {boolean} atEnd
 * @property {Error} [failure]
 */

/** Maximum number of rendered rows. */
const MAX_ROWS = 800;
/** Number of rows that are added at a time. */
const BATCH_SIZE = 150;
/** The sections of this many steps before and after the selected one are open at first. Each costs two requests. */
const OPEN_NEIGHBOURS = 8;
/** More rows are loaded when the viewport is this close to the first or last rendered row, in pixels. */
const LOAD_DISTANCE = 1200;
/** Maximum distance from the bottom that still counts as the end, in pixels. It allows for a scrollbar that appears. */
const END_TOLERANCE = 30;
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
 * @returns {LineRange | undefined}
 */
export function parseLineRange(hash) {
  const match = /^#L(\d{1,9})(?:-L?(\d{1,9}))?$/.exec(hash);
  if (!match) return undefined;
  const [from, to] = [Number(match[1]), Number(match[2] ?? match[1])];
  return from <= to ? [from, to] : [to, from];
}

/** @param {Element | null | undefined} row */
const positionOf = (row) => Number(/** @type {HTMLElement | null | undefined} */ (row)?.dataset.position ?? 0);

/** @param {Step} step */
const hasFailed = (step) => Boolean(step.startedAt) && isFinished(step.status) && !['succeeded', 'skipped'].includes(step.status);

export class LogViewer {
  /**
   * @param {HTMLElement} scroller
   * @param {TaskLog['source']} source
   * @param {{ onChange: (state: ViewportState) => void, onSelect: (step: string, lines: LineRange) => void }} callbacks
   */
  constructor(scroller, source, { onChange, onSelect }) {
    this.scroller = scroller;
    this.container = createElement('div', 'lines');
    this.scroller.replaceChildren(this.container);
    this.log = new TaskLog(source);
    this.onChange = onChange;
    this.onSelect = onSelect;
    this.controller = new AbortController();
    /**
     * The positions of the first and last selected line.
     * @type {LineRange | undefined}
     */
    this.selection = undefined;
    this.unread = 0;
    this.timestampMode = 'off';
    this.searchTerm = '';
    /** Resolves when all requested changes of the rows are done. */
    this.changes = Promise.resolve();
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

  /**
   * Runs a function that changes the rows, after all earlier ones have finished. Such functions wait for lines from the
   * server, and would otherwise overwrite each other's rows.
   * @param {() => Promise<void>} change
   */
  enqueue(change) {
    const { signal } = this.controller;
    this.changes = this.changes.then(async () => {
      if (signal.aborted) return;
      await change();
      while (!signal.aborted && await this.addBatch()) { /* Each call adds one batch. */ }
      this.reportState();
    }).catch((error) => this.reportState(error));
    return this.changes;
  }

  // Opening the log, and moving in it.

  /**
   * Opens the log at a step. Without selected lines, the log of the latest step opens at the end, unless it has failed.
   * @param {Step[]} steps
   * @param {string} name
   * @param {LineRange} [lines]
   */
  open(steps, name, lines) {
    this.log.setSteps(steps);
    const { sections } = this.log;
    const target = this.log.findSection(name) ?? sections[0];
    const targetIndex = sections.indexOf(target);
    for (const [index, section] of sections.entries()) {
      const isNear = Math.abs(index - targetIndex) <= OPEN_NEIGHBOURS || !isFinished(section.step.status);
      section.isOpen = section === target || (section.isOpen && isNear);
    }
    return this.enqueue(async () => {
      await Promise.all(sections.filter((section) => section.isOpen).map((section) => this.load(section, section === target ? lines : undefined)));
      this.log.includeNewLines();
      const isLatest = !sections.slice(targetIndex + 1).some(({ step }) => step.startedAt && !step.sidecar);
      await (isLatest && !lines && !hasFailed(target.step) ? this.renderEnd() : this.renderStep(target, lines));
      const row = lines && this.findRow(target.start + lines[0]);
      if (row) {
        row.tabIndex = -1;
        row.focus({ preventScroll: true });
      }
      this.followOpenSections();
    });
  }

  /**
   * Fetches the first lines to show of a section, and collapses its groups.
   * @param {Section} section
   * @param {LineRange} [lines] the lines to show, instead of the last ones
   */
  async load({ step, buffer }, lines) {
    if (!step.startedAt) return;
    const { signal } = this.controller;
    const marksLoaded = buffer.fetchMarks().then(() => true, () => false);
    await buffer.fetchLines(lines ? { around: lines[0], lines: 2 * BATCH_SIZE } : { tail: BATCH_SIZE }, signal);
    const hasMarks = await Promise.race([marksLoaded, sleep(MARKS_TIMEOUT, signal).then(() => false)]);
    if (!hasMarks) marksLoaded.then(() => this.enqueue(async () => this.highlightRows()));
    else if (!buffer.live) buffer.collapseGroups([...(lines ?? []), buffer.causeLine ?? 0]);
  }

  /**
   * Shows the given lines of a step and selects them. Without lines, it shows the cause of a failed step, the latest
   * output of a running step, or else the step's heading.
   * @param {string} name
   * @param {LineRange} [lines]
   */
  showStep(name, lines) {
    return this.enqueue(async () => {
      const section = this.log.findSection(name);
      if (!section) return;
      if (!section.isOpen) await this.setOpen(section, true);
      await this.renderStep(section, lines);
    });
  }

  /** @param {number} position */
  showPosition(position) {
    return this.enqueue(() => this.renderPosition(position));
  }

  showEnd() {
    return this.enqueue(() => this.renderEnd());
  }

  /** @param {Section} section @param {LineRange} [lines] */
  async renderStep({ start, end, step, buffer }, lines) {
    this.selection = lines && [start + Math.max(1, lines[0]), start + lines[1]];
    if (this.selection) {
      if (!this.isInView(this.selection[0])) await this.renderPosition(Math.min(this.selection[0], end));
    } else if (hasFailed(step)) {
      await this.renderPosition(buffer.causeLine ? start + buffer.causeLine : end);
    } else if (step.status === 'running' && !step.sidecar) {
      await this.renderEnd();
    } else {
      await this.renderPosition(start);
    }
    this.highlightRows();
  }

  /**
   * Scrolls a line to the centre of the viewport, or a heading to its top.
   * @param {number} position
   */
  async renderPosition(position) {
    const { buffer, start } = this.log.sectionAt(position);
    const group = buffer.collapsedGroupAt(lineAt(position));
    if (group && group.first !== lineAt(position)) {
      buffer.toggleGroup(group.first);
      this.findRow(start + group.first)?.remove();
    }
    await this.renderRows(this.log.rowsAround(position, BATCH_SIZE, BATCH_SIZE));
    const row = this.findRow(position);
    if (!row) return;
    const distance = lineAt(position) ? (this.scroller.clientHeight - row.offsetHeight) / 2 : 0;
    this.scroller.scrollTop += row.getBoundingClientRect().top - this.scroller.getBoundingClientRect().top - distance;
  }

  async renderEnd() {
    await this.renderRows(this.log.rows(this.log.lastRow, BATCH_SIZE, -1));
    this.unread = 0;
    this.scroller.scrollTop = this.scroller.scrollHeight;
  }

  // The window of rendered rows.

  /**
   * Replaces the rendered rows. It reuses the existing elements, so that selected text and the focus are kept, and
   * holds a row at its place on the screen.
   * @param {number[]} positions
   * @param {{ anchor?: number, stale?: number[] }} [options] `anchor` is the row to hold, by default the first visible
   *   one. The rows in `stale` are created again.
   */
  async renderRows(positions, { anchor, stale = [] } = {}) {
    const elements = new Map([...this.container.children].map((row) => [positionOf(row), /** @type {HTMLElement} */ (row)]));
    for (const position of stale) elements.delete(position);
    await this.log.ensureCached(positions.filter((position) => !elements.has(position)), this.controller.signal);
    const held = anchor ?? positionOf(this.rowAt(0));
    const previousTop = this.findRow(held)?.getBoundingClientRect().top;
    const rows = positions.map((position) => elements.get(position) ?? this.createRow(position));
    const kept = new Set(/** @type {Element[]} */ (rows));
    for (const row of [...this.container.children]) if (!kept.has(row)) row.remove();
    let next = this.container.firstElementChild;
    for (const [index, row] of rows.entries()) {
      if (!lineAt(positions[index])) renderHeading(row, this.log.sectionAt(positions[index]));
      if (row === next) next = row.nextElementSibling;
      else this.container.insertBefore(row, next);
    }
    const top = this.findRow(held)?.getBoundingClientRect().top;
    if (top !== undefined && previousTop !== undefined && top !== previousTop) this.scroller.scrollTop += top - previousTop;
  }

  get renderedPositions() {
    return [...this.container.children].map(positionOf);
  }

  /** Adds one batch of rows above or below the window. Returns false if no more rows are needed. */
  async addBatch() {
    const { scrollTop, scrollHeight, clientHeight } = this.scroller;
    const { firstElementChild: first, lastElementChild: last } = this.container;
    // An empty or hidden log has no space to fill.
    if (!first || !clientHeight) return false;
    const above = scrollTop < LOAD_DISTANCE ? this.log.rows(positionOf(first), BATCH_SIZE + 1, -1).slice(0, -1) : [];
    const isShort = scrollHeight - scrollTop - clientHeight < LOAD_DISTANCE;
    const below = !above.length && isShort ? this.log.rows(positionOf(last), BATCH_SIZE + 1, 1).slice(1) : [];
    if (!above.length && !below.length) return false;
    const positions = [...above, ...this.renderedPositions, ...below];
    await this.renderRows(above.length ? positions.slice(0, MAX_ROWS) : positions.slice(-MAX_ROWS));
    return true;
  }

  /** @param {number} position */
  createRow(position) {
    const row = lineAt(position) ? createLineRow(this.log.sectionAt(position), lineAt(position), this.timestampMode) : createElement('div', 'section');
    row.dataset.position = String(position);
    this.highlightRow(row);
    return row;
  }

  highlightRows() {
    for (const row of this.container.children) this.highlightRow(row);
  }

  /** @param {Element} row */
  highlightRow(row) {
    const position = positionOf(row);
    const [from, to] = this.selection ?? [0, -1];
    row.classList.toggle('marked', position >= from && position <= to);
    row.classList.toggle('bad', this.log.sectionAt(position).buffer.errors.some((error) => error.number === lineAt(position)));
  }

  /** @param {number} position */
  findRow(position) {
    return /** @type {HTMLElement | null} */ (this.container.querySelector(`[data-position="${position}"]`));
  }

  /**
   * Returns the first row that extends below a distance from the top of the viewport, using a binary search.
   * @param {number} distance in pixels
   * @returns {Element | undefined}
   */
  rowAt(distance) {
    const top = this.scroller.getBoundingClientRect().top + distance;
    const rows = this.container.children;
    let [low, high] = [0, rows.length - 1];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (rows[middle].getBoundingClientRect().bottom > top) high = middle;
      else low = middle + 1;
    }
    return rows[low];
  }

  /** @param {number} position */
  isInView(position) {
    const row = this.findRow(position)?.getBoundingClientRect();
    const bounds = this.scroller.getBoundingClientRect();
    return Boolean(row && row.top >= bounds.top && row.bottom <= bounds.bottom);
  }

  get isAtEnd() {
    const { scrollTop, scrollHeight, clientHeight } = this.scroller;
    const last = this.container.lastElementChild;
    return scrollHeight - scrollTop - clientHeight < END_TOLERANCE && (!last || positionOf(last) >= this.log.lastRow);
  }

  onScroll() {
    if (this.isFramePending) return;
    this.isFramePending = true;
    requestAnimationFrame(() => this.enqueue(async () => {
      this.isFramePending = false;
      if (this.isAtEnd) this.unread = 0;
    }));
  }

  /**
   * Reports the viewport state to `onChange` if it has changed, and updates the search highlights.
   * @param {Error} [failure]
   */
  reportState(failure) {
    if (this.controller.signal.aborted) return;
    const { size, sections, errors } = this.log;
    const [top, bottom] = [this.rowAt(1), this.rowAt(this.scroller.clientHeight - 4)].map(positionOf);
    /** @type {ViewportState} */
    const state = { lineCount: size - sections.length, errorCount: errors.length, failure, top, bottom, unread: this.unread, atEnd: this.isAtEnd };
    const hasChanged = Object.entries(state).some(([name, value]) => value !== this.reportedState?.[/** @type {keyof ViewportState} */ (name)]);
    this.reportedState = state;
    if (hasChanged) this.onChange(state);
    if (this.searchTerm) highlightMatches(this.container, this.searchTerm);
  }

  // Following a live log.

  /**
   * Shows new steps and lines. They scroll into view if the viewport is at the end, and otherwise count as unread.
   * @param {Step[]} [steps]
   */
  update(steps = []) {
    return this.enqueue(async () => {
      const wasAtEnd = this.isAtEnd;
      const previousSize = this.log.size;
      this.log.setSteps(steps);
      this.unread += this.log.includeNewLines();
      this.followOpenSections();
      if (wasAtEnd && this.log.size > previousSize) return this.renderEnd();
      const rendered = this.renderedPositions;
      const anchor = positionOf(this.rowAt(0));
      const before = Math.max(0, rendered.indexOf(anchor));
      return this.renderRows(this.log.rowsAround(anchor, before, Math.max(0, rendered.length - before - 1)));
    });
  }

  followOpenSections() {
    for (const section of this.log.sections) {
      if (section.isOpen && section.step.startedAt && section.buffer.live && !section.isFollowed) this.follow(section);
    }
  }

  /**
   * Fetches the new lines of a section until its step ends, or until the user closes it.
   * @param {Section} section
   */
  async follow(section) {
    const { signal } = this.controller;
    const { buffer } = section;
    section.isFollowed = true;
    while (section.isOpen && (buffer.live || section.length < buffer.total) && !signal.aborted) {
      try {
        if (!isTabVisible.get()) {
          await sleep(1000, signal);
          continue;
        }
        const lease = connectionLeaseSignal();
        // Several sidecars run at the same time, and could occupy all connections of the browser.
        const isLongPoll = !lease.aborted && !section.step.sidecar;
        const tail = this.isAtEnd ? BATCH_SIZE : 1;
        await buffer.fetchLines({ from: section.length + 1, wait: isLongPoll, tail }, isLongPoll ? AbortSignal.any([signal, lease]) : signal);
        const renderStart = performance.now();
        await this.update();
        if (buffer.live) await sleep(isLongPoll ? Math.max(MIN_UPDATE_DELAY, RENDER_TIME_FACTOR * (performance.now() - renderStart)) : POLL_INTERVAL, signal);
      } catch {
        // The connection banner already reports the outage, so retry silently.
        await sleep(2000, signal);
      }
    }
    section.isFollowed = false;
    if (signal.aborted || buffer.live) return;
    await buffer.fetchMarks().catch(() => {});
    this.enqueue(async () => this.highlightRows());
  }

  // User actions.

  /** @param {MouseEvent} event */
  onClick(event) {
    const target = /** @type {HTMLElement} */ (event.target);
    const position = positionOf(target.closest('[data-position]'));
    const section = this.log.sectionAt(position);
    if (target.matches('.number')) {
      event.preventDefault();
      // A link names one step, so a selection cannot span several.
      const from = event.shiftKey && this.selection && this.log.sectionAt(this.selection[0]) === section ? this.selection[0] : position;
      this.onSelect(section.step.name, [lineAt(Math.min(from, position)), lineAt(Math.max(from, position))]);
    } else if (target.closest('.section button')) {
      this.enqueue(async () => {
        await this.setOpen(section, !section.isOpen);
        await this.renderRows(this.log.rowsAround(position, BATCH_SIZE, BATCH_SIZE), { anchor: position });
      });
    } else if (target.matches('.fold')) {
      this.enqueue(async () => {
        section.buffer.toggleGroup(lineAt(position));
        await this.renderRows(this.log.rowsAround(position, BATCH_SIZE, BATCH_SIZE), { anchor: position, stale: [position] });
        this.findRow(position)?.querySelector('button')?.focus({ preventScroll: true });
      });
    } else if (target.matches('.more')) {
      this.enqueue(async () => {
        await section.buffer.fetchLines({ from: lineAt(position), lines: 1, width: 200_000 }, this.controller.signal);
        await this.renderRows(this.renderedPositions, { stale: [position] });
      });
    }
  }

  /**
   * Opens or closes a section. The caller must render the rows afterwards.
   * @param {Section} section
   * @param {boolean} isOpen
   */
  async setOpen(section, isOpen) {
    if (isOpen && section.buffer.live) await this.load(section);
    section.isOpen = isOpen;
    this.log.includeNewLines();
    this.followOpenSections();
  }

  /** @param {string} mode */
  setTimestampMode(mode) {
    this.timestampMode = mode;
    return this.enqueue(() => this.renderRows(this.renderedPositions, { stale: this.renderedPositions }));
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
    if (!this.selection) return '';
    const [from, to] = this.selection;
    const { buffer, end } = this.log.sectionAt(from);
    const lines = [];
    for (let position = from; position <= Math.min(to, end); position += 1) lines.push(stripAnsi(buffer.cache.get(lineAt(position))?.text ?? ''));
    return lines.join('\n');
  }
}
