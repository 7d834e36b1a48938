// Fetches and caches the log lines of one step, tracks collapsed groups, and searches logs. This module does not use
// the DOM.

import { buildQuery, getShared, request } from './api.js';

/** @typedef {{ number: number, time: string, stream: string, text: string, more: number }} Line */
/** @typedef {{ title: string, first: number, last: number }} Group */
/** @typedef {{ run: string, task: string, step: string, attempt?: number }} LogSource */
/** @typedef {{ number: number, text: string, said: boolean }} ErrorLine */

/** Maximum number of cached lines. */
const CACHE_CAPACITY = 20_000;
/** Timeout of a long-polling request for new lines, in seconds. */
const LONG_POLL_SECONDS = 25;

/**
 * Returns the number of the line that the server's excerpt presents as the cause of a failure, if there is one.
 * @param {{ errors: { number: number }[], excerpt: { number: number }[] }} marks
 * @returns {number | undefined}
 */
export function findCauseLine({ errors, excerpt }) {
  // An earlier line can look like an error too, such as the output of a test that has passed.
  return (errors.find((error) => excerpt.some((line) => line.number === error.number)) ?? errors[0])?.number;
}

export class LogBuffer {
  /** @param {LogSource} source */
  constructor({ run, task, step, attempt }) {
    this.path = `/v1/runs/${run}/logs`;
    this.stepQuery = { task, step, attempt };
    /** @type {Map<number, Line>} */
    this.cache = new Map();
    this.total = 0;
    this.live = true;
    /**
     * The collapsed groups, sorted by their first line.
     * @type {Group[]}
     */
    this.collapsedGroups = [];
    /** @type {Group[]} */
    this.groups = [];
    /**
     * The groups that can be collapsed, by the number of their first line.
     * @type {Map<number, Group>}
     */
    this.collapsibleGroups = new Map();
    /** @type {ErrorLine[]} */
    this.errors = [];
    /** @type {number | undefined} */
    this.causeLine = undefined;
  }

  /** @param {Record<string, string | number | boolean | undefined>} params @param {AbortSignal} [signal] */
  async fetchLines(params, signal) {
    const isLongPoll = Boolean(params.wait);
    const url = this.path + buildQuery({ ...this.stepQuery, ...params });
    /** @type {Record<string, string>} */
    const headers = isLongPoll ? { 'request-timeout': `${LONG_POLL_SECONDS}s` } : {};
    const timeout = isLongPoll ? (LONG_POLL_SECONDS + 5) * 1000 : undefined;
    const response = await (await request(url, { signal, headers, timeout })).json();
    // Responses can arrive out of order, so the total must never decrease.
    this.total = Math.max(this.total, response.total);
    this.live = response.live;
    for (const oldest of this.cache.keys()) {
      if (this.cache.size <= CACHE_CAPACITY) break;
      this.cache.delete(oldest);
    }
    for (const line of response.lines) this.cache.set(line.number, line);
    return /** @type {Line[]} */ (response.lines);
  }

  /** Fetches the groups and error lines of the log. */
  async fetchMarks() {
    const marks = await getShared(`${this.path}/marks${buildQuery(this.stepQuery)}`);
    this.groups = marks.groups;
    this.collapsibleGroups = new Map(this.groups.filter((group) => group.last > group.first + 1).map((group) => [group.first, group]));
    this.errors = marks.errors;
    this.causeLine = findCauseLine(marks);
    this.total = Math.max(this.total, marks.total);
    return marks;
  }

  /**
   * Collapses all groups except those that contain one of the given lines.
   * @param {number[]} visibleLines
   */
  collapseGroups(visibleLines) {
    let collapsedUntil = 0;
    this.collapsedGroups = this.groups.filter((group) => {
      // Skip groups that are empty, have no end, or are nested in a collapsed group.
      const containsVisibleLine = visibleLines.some((line) => line >= group.first && line <= group.last);
      const collapses = group.last > group.first + 1 && group.first > collapsedUntil && !containsVisibleLine;
      if (collapses) collapsedUntil = group.last;
      return collapses;
    });
  }

  /**
   * Expands or collapses the group that starts at the given line.
   * @param {number} first
   */
  toggleGroup(first) {
    const others = this.collapsedGroups.filter((group) => group.first !== first);
    const group = others.length === this.collapsedGroups.length && this.collapsibleGroups.get(first);
    // The list must not contain a group inside another one.
    this.collapsedGroups = group ? [...others.filter((other) => other.last < first || other.first > group.last), group].sort((a, b) => a.first - b.first) : others;
  }

  /**
   * Returns the collapsed group that contains a line. The title line counts as part of its group.
   * @param {number} line
   */
  collapsedGroupAt(line) {
    let [low, high] = [0, this.collapsedGroups.length - 1];
    while (low <= high) {
      const middle = (low + high) >> 1;
      const group = this.collapsedGroups[middle];
      if (line < group.first) high = middle - 1;
      else if (line > group.last) low = middle + 1;
      else return group;
    }
    return undefined;
  }

  /**
   * Returns the line numbers of up to `count` rows in ascending order, starting at `from` and going forward (1) or
   * backward (-1). A collapsed group is one row, represented by its first line.
   * @param {number} from
   * @param {number} count
   * @param {1 | -1} direction
   */
  rowNumbers(from, count, direction) {
    const numbers = [];
    for (let line = from; line >= 1 && line <= this.total && numbers.length < count; line += direction) {
      const group = this.collapsedGroupAt(line);
      numbers.push(group ? group.first : line);
      if (group) line = direction > 0 ? group.last : group.first;
    }
    return direction > 0 ? numbers : numbers.reverse();
  }

  /**
   * Fetches those of the given lines that are not cached.
   * @param {number[]} numbers in ascending order
   * @param {AbortSignal} signal
   */
  async ensureCached(numbers, signal) {
    for (;;) {
      const missing = numbers.filter((line) => !this.cache.has(line));
      if (!missing.length) return;
      const from = missing[0];
      // Small gaps between missing lines are fetched in the same request. Large gaps, such as collapsed groups, are
      // skipped.
      let to = from;
      for (const line of missing) if (line - to < 200) to = line;
      const lines = await this.fetchLines({ from, lines: Math.min(to - from + 1, 1000) }, signal);
      if (lines[0]?.number !== from) return;
    }
  }
}

/**
 * Searches the logs of a run on the server, and calls `onMatches` for each batch of matches as it arrives.
 * @param {string} run
 * @param {Record<string, string | number | undefined>} params
 * @param {AbortSignal} signal
 * @param {(matches: { place: { task: string, taskRun: string, step: string, attempt: number }, line: Line }[]) => void} onMatches
 */
export async function searchLogs(run, params, signal, onMatches) {
  const response = await request(`/v1/runs/${run}/logs/search${buildQuery(params)}`, { signal, timeout: 30_000 });
  if (!response.body) return { complete: true, reason: '', hits: 0, lines: 0 };
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let buffer = '';
  for (;;) {
    const { done, value } = await reader.read();
    const parts = (buffer + (value ?? '')).split('\n');
    buffer = parts.pop() ?? '';
    const messages = parts.filter(Boolean).map((part) => JSON.parse(part));
    const matches = messages.flatMap((message) => (message.hit ? [message.hit] : []));
    if (matches.length) onMatches(matches);
    const end = messages.find((message) => message.end)?.end;
    if (end || done) return end ?? { complete: false, reason: 'interrupted', hits: 0, lines: 0 };
  }
}
