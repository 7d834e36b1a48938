// Joins the logs of the steps of one attempt into a single sequence of rows. Each step is a section with a heading,
// followed by its lines. This module does not use the DOM.
//
// A position identifies a row. It combines the index of a section with a line number, which is 0 for the heading.
// Positions therefore stay valid while an earlier section grows.

import { LogBuffer } from './lines.js';

/** @typedef {import('./tasks.js').Step} Step */

/** The distance between the positions of two headings. It exceeds the number of lines of any step. */
const SECTION_SPAN = 2 ** 32;

/**
 * Returns the line number of a position within its step, or 0 for a heading.
 * @param {number} position
 */
export const lineAt = (position) => position % SECTION_SPAN;

export class Section {
  /** @param {number} index @param {Step} step @param {LogBuffer} buffer */
  constructor(index, step, buffer) {
    /** The position of the heading. Adding a line number gives the position of that line. */
    this.start = index * SECTION_SPAN;
    this.step = step;
    this.buffer = buffer;
    /** A sidecar prints while the steps run, so its section is closed until the user opens it. */
    this.isOpen = !step.sidecar;
    this.isFollowed = false;
    /** The number of lines below the heading. The buffer may already know later lines. */
    this.length = 0;
  }

  /** The position of the last line, or of the heading if no line is shown. */
  get end() {
    return this.start + this.length;
  }
}

export class TaskLog {
  /** @param {{ run: string, task: string, attempt: number }} source */
  constructor(source) {
    this.source = source;
    /** @type {Section[]} */
    this.sections = [];
  }

  /**
   * Updates the steps, and adds a section for each new one.
   * @param {Step[]} steps
   */
  setSteps(steps) {
    for (const step of steps) {
      const known = this.findSection(step.name);
      if (known) known.step = step;
      else this.sections.push(new Section(this.sections.length, step, new LogBuffer({ ...this.source, step: step.name })));
    }
  }

  /** Makes the lines that have arrived part of their sections, and returns the number of added lines. */
  includeNewLines() {
    let added = 0;
    for (const section of this.sections) {
      const length = section.isOpen ? section.buffer.total : 0;
      added += Math.max(0, length - section.length);
      section.length = length;
    }
    return added;
  }

  /** @param {string | undefined} name the name of a step */
  findSection(name) {
    return this.sections.find((section) => section.step.name === name);
  }

  /** @param {number} position */
  sectionAt(position) {
    return this.sections[Math.floor(position / SECTION_SPAN)];
  }

  /** The position of the last row. */
  get lastRow() {
    return this.rows(this.sections[this.sections.length - 1].end, 1, -1)[0];
  }

  /** The number of headings and lines, including the lines in collapsed groups. */
  get size() {
    return this.sections.reduce((sum, section) => sum + section.length + 1, 0);
  }

  /** The positions of the lines that look like errors, in ascending order. */
  get errors() {
    return this.sections.flatMap(({ start, isOpen, buffer }) => (isOpen ? buffer.errors.map((error) => start + error.number) : []));
  }

  /**
   * Returns the number of headings and lines before a position.
   * @param {number} position
   */
  offsetOf(position) {
    return this.sections.reduce((sum, section) => sum + Math.max(0, Math.min(position, section.end + 1) - section.start), 0);
  }

  /**
   * Returns the position that has `offset` headings and lines before it, or the last one.
   * @param {number} offset
   */
  positionAt(offset) {
    let remaining = Math.max(0, offset);
    for (const section of this.sections) {
      if (remaining <= section.length) return section.start + remaining;
      remaining -= section.length + 1;
    }
    return this.lastRow;
  }

  /**
   * Returns the positions of up to `count` rows in ascending order, starting with the row of `from` and going forward
   * (1) or backward (-1).
   * @param {number} from
   * @param {number} count
   * @param {1 | -1} direction
   */
  rows(from, count, direction) {
    /** @type {number[]} */
    const found = [];
    const first = this.sections.indexOf(this.sectionAt(from));
    for (let index = first; this.sections[index] && found.length < count; index += direction) {
      const { start, length, buffer } = this.sections[index];
      const edge = direction > 0 ? 0 : length;
      const line = index === first ? Math.min(lineAt(from), length) : edge;
      if (direction > 0) {
        if (line === 0) found.push(start);
        found.push(...buffer.rowNumbers(Math.max(1, line), count - found.length, 1).filter((number) => number <= length).map((number) => start + number));
      } else {
        found.unshift(...buffer.rowNumbers(line, count - found.length, -1).map((number) => start + number));
        if (found.length < count) found.unshift(start);
      }
    }
    return found;
  }

  /**
   * Returns the row of a position, with up to `before` rows above it and `after` rows below it.
   * @param {number} position
   * @param {number} before
   * @param {number} after
   */
  rowsAround(position, before, after) {
    return [...this.rows(position, before + 1, -1).slice(0, -1), ...this.rows(position, after + 1, 1)];
  }

  /**
   * Fetches those of the given rows that are not cached.
   * @param {number[]} positions in ascending order
   * @param {AbortSignal} signal
   */
  async ensureCached(positions, signal) {
    const sections = new Set(positions.map((position) => this.sectionAt(position)));
    await Promise.all([...sections].map(({ start, end, buffer }) => buffer.ensureCached(positions.filter((position) => position > start && position <= end).map(lineAt), signal)));
  }
}
