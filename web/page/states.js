// The label, icon and colour of each status of a run, task, step or commit.

import { html } from './base.js';
import { sanitize } from './format.js';

/** @type {Record<string, [label: string, tone: string, icon: string]>} */
const STATUS_STYLES = {
  succeeded: ['Succeeded', 'good', 'check'],
  passed: ['Passed', 'good', 'check'],
  failed: ['Failed', 'bad', 'cross'],
  timeout: ['Timed out', 'bad', 'timeout'],
  infrafailed: ['Agent lost', 'bad', 'bolt'],
  lost: ['Agent lost', 'bad', 'bolt'],
  running: ['Running', 'live', 'play'],
  waiting: ['Waiting', 'wait', 'clock'],
  pending: ['Waiting', 'wait', 'clock'],
  held: ['Held', 'wait', 'pause'],
  approval: ['Needs approval', 'wait', 'pause'],
  cancelled: ['Cancelled', 'off', 'slash'],
  skipped: ['Skipped', 'off', 'dash'],
  'not-run': ['Not run', 'off', 'dash'],
  unchecked: ['Not checked', 'wait', 'dash'],
};

const ICONS = {
  check: html`<circle class="fill" cx="8" cy="8" r="7" /><path class="cut" d="M4.6 8.3l2.4 2.4 4.4-4.8" />`,
  cross: html`<rect class="fill" x="1" y="1" width="14" height="14" rx="2" /><path class="cut" d="M5 5l6 6m0-6l-6 6" />`,
  timeout: html`<rect class="fill" x="1" y="1" width="14" height="14" rx="2" /><path class="cut" d="M8 4.2V8l2.6 2" />`,
  bolt: html`<rect class="fill" x="1" y="1" width="14" height="14" rx="2" /><path class="cut" d="M9 3.5L5.8 8.4h4.4L7 12.5" />`,
  play: html`<path class="line" d="M8 1.2a6.8 6.8 0 0 1 0 13.6" /><path class="fill" d="M4 4.2L10.6 8 4 11.8z" />`,
  clock: html`<circle class="dash" cx="8" cy="8" r="6.6" /><path class="line" d="M8 4.8V8l2.2 1.6" />`,
  pause: html`<circle class="dash" cx="8" cy="8" r="6.6" /><path class="line" d="M6.4 5.4v5.2m3.2-5.2v5.2" />`,
  slash: html`<circle class="line" cx="8" cy="8" r="5" /><path class="line" d="M4.6 11.4l6.8-6.8" />`,
  dash: html`<path class="line" d="M4 8h8" />`,
};

/** @param {string} status */
const statusStyle = (status) => STATUS_STYLES[status] ?? [status, 'off', 'dash'];

/** @param {string} status */
export const statusLabel = (status) => statusStyle(status)[0];
/**
 * Returns the colour category of a status: `good`, `bad`, `live`, `wait` or `off`.
 * @param {string} status
 */
export const statusTone = (status) => statusStyle(status)[1];

/**
 * The icon of a status, without a label. Screen readers ignore it.
 * @param {{ status: string }} props
 */
export function StatusIcon({ status }) {
  const [, tone, icon] = statusStyle(status);
  return html`<svg class="shape is-${tone}" viewBox="0 0 16 16" aria-hidden="true">
    ${ICONS[/** @type {keyof typeof ICONS} */ (icon)]}
  </svg>`;
}

/**
 * The icon and label of a status. With `short`, the label is only available as a tooltip and to screen readers.
 * @param {{ status: string, short?: boolean, label?: string }} props
 */
export function StatusBadge({ status, short, label = statusLabel(status) }) {
  return html`<span class="state is-${statusTone(status)}" title=${short ? label : undefined}>
    <${StatusIcon} status=${status} /><span class=${short ? 'visually-hidden' : ''}>${label}</span>
  </span>`;
}

/**
 * Returns the first line of a verdict's description, without the words that its badge repeats.
 * @param {string} description
 */
export const shortenVerdict = (description) => sanitize(description.split('\n')[0].replace(/^Not checked, because /, ''));

/**
 * Returns the status to display for a run.
 * @param {import('./api.js').Run} run
 */
export const runStatus = (run) => (run.needsApproval ? 'approval' : run.status);

/**
 * Whether the status is final.
 * @param {string} status
 */
export const isFinished = (status) => !['running', 'waiting', 'pending', 'held'].includes(status);
