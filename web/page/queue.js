// The queue page: tasks and runs that wait for an agent, a quota or other runs. Decisions are in the inbox.

import { html, useEffect } from './base.js';
import { RelativeTime } from './clocks.js';
import { ErrorNotice, Loading, useApi } from './components.js';
import { formatCount, sanitize, shortenWaitReason } from './format.js';
import { qualifiedRunLabel } from './pipeline.js';
import { buildPath } from './route.js';
import { StatusIcon } from './states.js';

/** @typedef {import('api').components['schemas']['WaitingView']} WaitingItem */

/** Maximum number of rows in each section. */
const MAX_ROWS = 300;
/** The priority of a run that does not specify one. */
const DEFAULT_PRIORITY = 50;

const SECTIONS = [
  { waitsFor: 'agent', title: 'Waiting for an agent' },
  { waitsFor: 'quota', title: 'Waiting for a quota' },
  { waitsFor: 'storage', title: 'Waiting for the file store' },
  { waitsFor: 'runs', title: 'Waiting for other runs' },
];

export default function QueuePage() {
  const { data, error, reload } = useApi('/v1/queue', { interval: 3000 });
  useEffect(() => { document.title = 'Queue · Tenon'; }, []);
  if (!data) return error ? html`<${ErrorNotice} error=${error} reload=${reload} />` : html`<${Loading} />`;
  /** @type {WaitingItem[]} */
  const waiting = data.waiting.filter((/** @type {WaitingItem} */ item) => SECTIONS.some((section) => section.waitsFor === item.waitsFor));
  return html`<h1>Queue</h1>
    ${!waiting.length && html`<div class="notice"><p>The queue is empty. Every task that is ready to run has an agent.</p>
      <p>Approvals wait in <a href="/inbox">the inbox</a>.</p></div>`}
    ${SECTIONS.map((section) => {
      const rows = waiting.filter((item) => item.waitsFor === section.waitsFor);
      const isRanked = section.waitsFor === 'agent';
      return rows.length > 0 && html`<section key=${section.title} aria-label=${section.title}>
        <h2>${section.title} <span class="muted">${rows.length}</span></h2>
        <ul class="table">${rows.slice(0, MAX_ROWS).map((item, index) => html`
          <${QueueRow} key=${item.runId + item.taskRun} item=${item} rank=${isRanked ? index + 1 : 0} />`)}</ul>
        ${rows.length > MAX_ROWS && html`<p class="muted foot">${formatCount(rows.length - MAX_ROWS)} more not shown</p>`}
        ${isRanked && rows.length > 1 && html`<p class="muted foot">Tasks start in this order. A task that fits on no agent does not block the tasks after it.</p>`}
      </section>`;
    })}
    ${data.more && html`<p class="muted">This list is incomplete, because too many runs are in progress.</p>`}`;
}

/** @param {{ item: WaitingItem, rank: number }} props */
function QueueRow({ item, rank }) {
  const url = item.task ? buildPath('runs', item.runId, item.task, '-') : buildPath('runs', item.runId);
  const reason = shortenWaitReason(item.why);
  const priority = item.priority ?? DEFAULT_PRIORITY;
  return html`<li>
    <a href=${url}>${rank ? html`<span class="rank figure">${rank}</span>` : html`<${StatusIcon} status="waiting" />`}
      <span class="name">${qualifiedRunLabel({ name: item.run, displayName: item.runDisplayName, namespace: item.namespace })}${item.task && html` › ${sanitize(item.task)}`}</span>
      <span class="muted wide">${reason}${priority !== DEFAULT_PRIORITY && ` · priority ${priority}`}</span>
      <span class="when"><${RelativeTime} time=${item.since} /></span></a>
  </li>`;
}
