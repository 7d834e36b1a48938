// The queue page: waiting tasks and runs, grouped by what they are waiting for, and the usage of quotas.

import { html, useEffect } from './base.js';
import { confirmDecision, confirmRelease } from './actions.js';
import { RelativeTime } from './clocks.js';
import { ActionButton, DenialReasons, ErrorNotice, Loading, useApi } from './components.js';
import { formatClockTime, formatCount, sanitize, shortenWaitReason } from './format.js';
import { buildPath } from './route.js';
import { StatusIcon } from './states.js';

/** @typedef {import('api').components['schemas']['WaitingView']} WaitingItem */
/** @typedef {import('api').components['schemas']['Quota']} Quota */

/** Maximum number of rows in each section. */
const MAX_ROWS = 300;
/** The priority of a run that does not specify one. */
const DEFAULT_PRIORITY = 50;

const SECTIONS = [
  { waitsFor: ['approval', 'release'], title: 'Waiting for approval or release', iconStatus: 'held' },
  { waitsFor: ['agent'], title: 'Waiting for an agent', iconStatus: 'waiting' },
  { waitsFor: ['quota'], title: 'Waiting for a quota', iconStatus: 'waiting' },
  { waitsFor: ['runs'], title: 'Waiting for other runs', iconStatus: 'waiting' },
];

/**
 * The display names of the resources that a quota can limit.
 * @type {Record<string, string>}
 */
const QUOTA_LABELS = { pods: 'Running tasks', 'requests.cpu': 'CPU', 'requests.memory': 'Memory', 'count/pipelineruns.tekton.dev': 'Unfinished runs', 'requests.storage': 'Storage' };

export default function QueuePage() {
  const { data, error, reload } = useApi('/v1/queue', { interval: 3000 });
  useEffect(() => { document.title = 'Queue · Tenon'; }, []);
  if (!data) return error ? html`<${ErrorNotice} error=${error} reload=${reload} />` : html`<${Loading} />`;
  /** @type {WaitingItem[]} */
  const waiting = data.waiting;
  return html`<h1>Queue</h1>
    ${!waiting.length && html`<div class="notice"><p>The queue is empty. Every task that is ready to run has an agent.</p></div>`}
    ${SECTIONS.map((section) => {
      const rows = waiting.filter((item) => section.waitsFor.includes(item.waitsFor));
      const isRanked = section.waitsFor.includes('agent');
      return rows.length > 0 && html`<section key=${section.title} aria-label=${section.title}>
        <h2>${section.title} <span class="muted">${rows.length}</span></h2>
        <ul class="table">${rows.slice(0, MAX_ROWS).map((item, index) => html`
          <${QueueRow} key=${item.runId + item.taskRun} item=${item} iconStatus=${section.iconStatus} rank=${isRanked ? index + 1 : 0} />`)}</ul>
        ${rows.length > MAX_ROWS && html`<p class="muted foot">${formatCount(rows.length - MAX_ROWS)} more not shown</p>`}
        ${isRanked && rows.length > 1 && html`<p class="muted foot">Tasks start in this order. A task that fits on no agent does not block the tasks after it.</p>`}
      </section>`;
    })}
    ${data.more && html`<p class="muted">This list is incomplete, because too many runs are in progress.</p>`}
    <${QuotaSection} />
    <${DenialReasons} operations=${['decideRun', 'releaseRun']} />`;
}

/** @param {{ item: WaitingItem, iconStatus: string, rank: number }} props */
function QueueRow({ item, iconStatus, rank }) {
  const run = /** @type {any} */ ({ id: item.runId, name: item.run, namespace: item.namespace });
  const url = item.task ? buildPath('runs', item.runId, item.task, '-') : buildPath('runs', item.runId);
  const reason = shortenWaitReason(item.why);
  const priority = item.priority ?? DEFAULT_PRIORITY;
  return html`<li>
    <a href=${url}>${rank ? html`<span class="rank figure">${rank}</span>` : html`<${StatusIcon} status=${iconStatus} />`}
      <span class="name"><span class="muted">${sanitize(item.namespace)} / </span>${sanitize(item.run)}${item.task && html` › ${sanitize(item.task)}`}</span>
      <span class="muted wide">${reason}${priority !== DEFAULT_PRIORITY && ` · priority ${priority}`}${item.expiresAt && ` · expires ${formatClockTime(item.expiresAt)}`}</span>
      <span class="when"><${RelativeTime} time=${item.since} /></span></a>
    <span class="buttons">
      ${item.waitsFor === 'approval' && html`<${ActionButton} for="decideRun" refusal=${item.refusal} kind="strong" onClick=${() => confirmDecision(run, item.task ?? '', true, reason)}>Approve<//>
        <${ActionButton} for="decideRun" refusal=${item.refusal} onClick=${() => confirmDecision(run, item.task ?? '', false, reason)}>Reject<//>`}
      ${item.waitsFor === 'release' && html`<${ActionButton} for="releaseRun" kind="strong" onClick=${() => confirmRelease(run)}>Release<//>`}
    </span>
  </li>`;
}

/** Shows each limit of each quota with its usage. Renders nothing if there are no quotas. */
function QuotaSection() {
  /** @type {Quota[]} */
  const quotas = useApi('/v1/quotas', { interval: 5000 }).data?.quotas ?? [];
  const rows = quotas.flatMap(({ namespace, name, limits = [] }) => limits.map((limit) => html`<li key=${`${namespace}/${name}/${limit.resource}`}>
    <a><span></span><span class="name"><span class="muted">${sanitize(namespace)} / </span>${QUOTA_LABELS[limit.resource ?? ''] ?? limit.resource}</span>
      <span class="muted wide">${limit.holders && `Used by ${sanitize(limit.holders)}`}</span>
      <span class="load"><i style=${{ width: `${Math.min(100, limit.percent ?? 0)}%` }} /></span>
      <span class="when figure">${limit.summary}</span></a></li>`));
  const warnings = quotas.flatMap(({ limits = [] }) => limits.flatMap((limit) => limit.warning || []));
  return rows.length > 0 && html`<section aria-label="Quotas"><h2>Quotas</h2>
    ${warnings.map((warning) => html`<div class="notice is-wait" key=${warning}><p>Warning: ${sanitize(warning)}.</p></div>`)}
    <ul class="table">${rows}</ul></section>`;
}
