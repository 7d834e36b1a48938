// A bar chart in SVG with one bar for each week.

import { html } from './base.js';
import { formatDay } from './format.js';

/** The size of the chart in SVG units. */
const [WIDTH, HEIGHT] = [360, 150];
/** The edges of the area that contains the bars. The space around it is for labels. */
const [LEFT, TOP, BOTTOM] = [56, 10, 126];
/** Maximum number of dates on the horizontal axis. */
const MAX_DATE_LABELS = 4;

/** @typedef {{ start: string, value?: number | null, mark?: number | null }} Point */

/**
 * Formats the first day of a week, such as `21 Dec`.
 * @param {string} start a date in the form `2026-12-21`
 */
export const formatWeek = (start) => formatDay(new Date(`${start}T12:00:00`));

/**
 * Draws a bar for the `value` of each point, and a horizontal line for its `mark`. Screen readers announce the values
 * as text. The vertical axis ends at `limit`, or at the largest value.
 * @param {{ title: string, note: string, points: Point[], format: (value: number) => string, tone: string, limit?: number }} props
 */
export function WeeklyChart({ title, note, points, format, tone, limit }) {
  const top = limit ?? Math.max(1000, ...points.flatMap((point) => [point.value ?? 0, point.mark ?? 0]));
  const slot = (WIDTH - LEFT) / points.length;
  const barWidth = Math.min(32, slot * 0.7);
  const toY = (/** @type {number} */ value) => BOTTOM - (BOTTOM - TOP) * (value / top);
  const describe = (/** @type {Point} */ point) => `week of ${formatWeek(point.start)}: ${point.value == null ? 'no data' : format(point.value)}`;
  const labelStep = Math.ceil(points.length / MAX_DATE_LABELS);
  const latest = points.findLast((point) => point.value != null);
  return html`<figure class="chart is-${tone}">
    <figcaption><h2>${title}</h2><b>${latest?.value == null ? '–' : format(latest.value)}</b>
      <small class="muted">${note}${latest && `, week of ${formatWeek(latest.start)}`}</small></figcaption>
    <svg viewBox="0 0 ${WIDTH} ${HEIGHT}" role="img" aria-label="${title}. ${points.map(describe).join('; ')}">
      ${[0, top / 2, top].map((value) => html`<line class="grid" x1=${LEFT} x2=${WIDTH} y1=${toY(value)} y2=${toY(value)} />
        <text x=${LEFT - 6} y=${toY(value) + 4} text-anchor="end">${value ? format(value) : '0'}</text>`)}
      ${points.map((point, index) => {
        const centre = LEFT + slot * (index + 0.5);
        const left = centre - barWidth / 2;
        // A value of zero gets a thin bar, which distinguishes it from a week without data.
        const height = Math.max(2, BOTTOM - toY(point.value ?? 0));
        return html`<g key=${point.start}><title>${describe(point)}</title>
          ${point.value != null && html`<rect x=${left} y=${BOTTOM - height} width=${barWidth} height=${height} rx="1" />`}
          ${point.mark != null && html`<line class="mark" x1=${left} x2=${left + barWidth} y1=${toY(point.mark)} y2=${toY(point.mark)} />`}
          ${(points.length - 1 - index) % labelStep === 0 && html`<text x=${Math.min(centre, WIDTH - 22)} y=${HEIGHT - 6} text-anchor="middle">${formatWeek(point.start)}</text>`}</g>`;
      })}
    </svg>
  </figure>`;
}
