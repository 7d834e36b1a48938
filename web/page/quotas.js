// The quotas page: each limit of each namespace with its usage, and the time on agents by day or week.

import { html } from './base.js';
import { buildQuery } from './api.js';
import { formatWeek } from './chart.js';
import { Command, Pending, useApi, useDenialReason, useTitle } from './components.js';
import { formatCount, pluralize, sanitize } from './format.js';
import { currentRoute } from './route.js';

/** @typedef {import('api').components['schemas']['Quota']} Quota */
/** @typedef {import('api').components['schemas']['NamespaceUsage']} Usage */

/** The periods that the user can choose from. */
const PERIODS = [{ period: 'day', count: 14 }, { period: 'week', count: 12 }];

/**
 * The display names of the resources that a quota can limit.
 * @type {Record<string, string>}
 */
const RESOURCE_LABELS = { pods: 'Running tasks', 'requests.cpu': 'CPU', 'requests.memory': 'Memory', 'count/pipelineruns.tekton.dev': 'Unfinished runs', 'requests.storage': 'Storage' };

export default function QuotasPage() {
  const response = useApi('/v1/quotas', { interval: 5000 });
  const canSet = !useDenialReason()('setQuota');
  useTitle('Quotas');
  if (!response.data) return html`<${Pending} ...${response} />`;
  /** @type {Quota[]} */
  const quotas = response.data.quotas;
  const rows = quotas.flatMap(({ namespace, name, limits }) => limits.map((limit) => html`<li key="${namespace}/${name}/${limit.resource}">
    <a><span></span><span class="name"><span class="muted">${sanitize(namespace)} / </span>${RESOURCE_LABELS[limit.resource] ?? limit.resource}</span>
      <span class="muted wide">${limit.holders && `Used by ${sanitize(limit.holders)}`}</span>
      <span class="load"><i style=${{ width: `${Math.min(100, limit.percent)}%` }} /></span>
      <span class="when figure">${limit.summary}</span></a></li>`));
  const warnings = quotas.flatMap(({ limits }) => limits.flatMap((limit) => limit.warning || []));
  return html`<h1>Quotas</h1>
    ${warnings.map((warning) => html`<div class="notice is-wait" key=${warning}><p>Warning: ${sanitize(warning)}.</p></div>`)}
    ${rows.length > 0 && html`<ul class="table">${rows}</ul>`}
    <div class="notice"><p>${!rows.length && html`<b>No quotas yet.</b> `}A quota limits the resources that the runs of a namespace can use at the same time.</p>
      ${canSet ? html`<${Command} text="tenon quotas set NAMESPACE --tasks 10" />` : html`<p>An operator of the cluster can change quotas.</p>`}</div>
    <${UsageOverTime} />`;
}

/** @param {number} ms */
const formatMinutes = (ms) => `${ms < 600_000 ? (ms / 60_000).toFixed(ms < 60_000 ? 2 : 1) : formatCount(Math.round(ms / 60_000))} min`;

/** @param {Usage[]} entries @param {'agentMs' | 'runs' | 'unmeasuredRuns'} key */
const addUp = (entries, key) => entries.reduce((sum, entry) => sum + (entry[key] ?? 0), 0);

/**
 * Formats the time of some runs on agents, and shows whether it is incomplete.
 * @param {Usage[]} entries
 */
function describeTime(entries) {
  const unmeasured = addUp(entries, 'unmeasuredRuns');
  if (unmeasured === addUp(entries, 'runs')) return 'unknown';
  return `${unmeasured ? 'at least ' : ''}${formatMinutes(addUp(entries, 'agentMs'))}`;
}

function UsageOverTime() {
  const { query } = currentRoute.use();
  const selected = PERIODS.find(({ period }) => period === query.get('period')) ?? PERIODS[0];
  const response = useApi(`/v1/usage${buildQuery(selected)}`, { interval: 30_000 });
  return html`<section class="usage" aria-labelledby="usage"><div class="bar"><h2 id="usage">Time on agents</h2>
      <span class="switch" role="group" aria-label="Period">${PERIODS.map(({ period, count }) => html`
        <a href="/quotas?period=${period}" aria-current=${period === selected.period ? 'true' : undefined}>${count} ${period}s</a>`)}</span></div>
    ${response.data ? html`<${UsageList} ...${response.data} period=${selected.period} />` : html`<${Pending} ...${response} />`}</section>`;
}

/** @param {{ starts: string[], usage: Usage[], period: string }} props */
function UsageList({ starts, usage, period }) {
  if (!usage.length) return html`<p class="muted foot">No run has ended in this period.</p>`;
  /** @type {Map<string, Usage[]>} */
  const byNamespace = new Map();
  for (const entry of usage) byNamespace.set(entry.namespace, [...(byNamespace.get(entry.namespace) ?? []), entry]);
  const largestFirst = [...byNamespace].sort(([, a], [, b]) => addUp(b, 'agentMs') - addUp(a, 'agentMs'));
  const top = usage.reduce((largest, entry) => Math.max(largest, entry.agentMs ?? 0), 1);
  const unmeasured = addUp(usage, 'unmeasuredRuns');
  return html`${largestFirst.map(([namespace, entries]) => html`<${NamespaceUsage} key=${namespace} ...${{ namespace, entries, starts, top, period }} />`)}
    <p class="muted foot">Parallel tasks add up; queues and approvals do not count. A run counts for the ${period} of its end (UTC), until it is removed.
      ${unmeasured > 0 && ` The time of ${pluralize(unmeasured, 'run')} from an earlier release was not measured.`}</p>`;
}

/** @param {{ namespace: string, entries: Usage[], starts: string[], top: number, period: string }} props `top` is the time of the highest bar */
function NamespaceUsage({ namespace, entries, starts, top, period }) {
  const bars = starts.map((start) => {
    const ms = entries.find((entry) => entry.start === start)?.agentMs;
    return html`<i class=${ms == null ? 'is-idle' : ''} style=${{ height: `${(100 * (ms ?? 0)) / top}%` }} />`;
  });
  return html`<details><summary><span class="name">${sanitize(namespace)} <small class="muted">${pluralize(addUp(entries, 'runs'), 'run')}</small></span>
      <span class="periods" aria-hidden="true">${bars}</span><span class="figure">${describeTime(entries)}</span></summary>
    <div class="analysis"><table><thead><tr><th>${period === 'day' ? 'Day' : 'Week of'}</th><th>Runs</th><th>Time on agents</th></tr></thead>
      <tbody>${[...entries].reverse().map((entry) => html`<tr key=${entry.start}><th scope="row">${formatWeek(entry.start)}</th>
        <td>${formatCount(entry.runs)}${entry.unmeasuredRuns > 0 && ` (${formatCount(entry.unmeasuredRuns)} not measured)`}</td><td>${describeTime([entry])}</td></tr>`)}</tbody></table></div>
  </details>`;
}
