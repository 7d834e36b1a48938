// The trends of a pipeline: weekly success rate, duration and waiting time, slower tasks, and the status badge. Without
// a pipeline, the page lists those to choose from.

import { html, useState } from './base.js';
import { buildQuery, post, request } from './api.js';
import { WeeklyChart, formatWeek } from './chart.js';
import { ActionButton, DenialReasons, ErrorNotice, Pending, SearchField, activeDialog, copyToClipboard, useApi, useTitle } from './components.js';
import { formatCount, formatDuration, formatDurationChange, sanitize } from './format.js';
import { NextSteps } from './home.js';
import { pipelineSource, repositoryUrl, trendsUrl } from './pipeline.js';
import { currentRoute } from './route.js';
import { StatusIcon } from './states.js';

/** @typedef {import('api').components['schemas']} Schemas */
/** @typedef {Schemas['PipelineSelector']} Pipeline */

/** The numbers of weeks that the user can choose from. */
const PERIODS = [4, 8, 26, 52];

/**
 * Formats a share as a percentage. It is rounded down, so that a week with a failure never shows 100%.
 * @param {number} share
 */
const formatPercent = (share) => `${Math.floor(share * 100 + 1e-9)}%`;
/** @param {number | null | undefined} ms */
const formatOptionalDuration = (ms) => (ms == null ? '–' : formatDuration(ms));

/** @param {{ repository?: Schemas['RepositorySummary'] }} props */
export default function TrendsPage({ repository }) {
  const { query } = currentRoute.use();
  useTitle(repository ? '' : 'Trends');
  if (repository) return html`<${RepositoryTrends} repository=${repository} query=${query} />`;
  return query.has('pipeline') || query.has('run') ? html`<${Trends} query="?${query}" />` : html`<h1>Trends</h1><${PipelineList} />`;
}

/** @param {{ repository: Schemas['RepositorySummary'], query: URLSearchParams }} props */
function RepositoryTrends({ repository: { name, namespace, pipelines }, query }) {
  if (!pipelines.length) {
    return html`<div class="notice"><p>Trends appear after the first run on the main branch. <a href=${repositoryUrl(name, 'pipelines')}>View the pipelines</a></p></div>`;
  }
  const selected = pipelines.find((pipeline) => pipeline.name === query.get('pipeline')) ?? pipelines[0];
  const urlOf = (/** @type {string} */ pipeline) => repositoryUrl(name, 'trends') + buildQuery({ pipeline });
  return html`${pipelines.length > 1 && html`<p class="chips">${pipelines.map((pipeline) => html`
      <a href=${urlOf(pipeline.name)} aria-current=${pipeline === selected ? 'true' : undefined}>${sanitize(pipeline.name)}</a>`)}</p>`}
    <${Trends} query=${buildQuery({ namespace, repository: name, pipeline: selected.name, weeks: query.get('weeks') ?? '' })} tabUrl=${urlOf(selected.name)} />`;
}

function PipelineList() {
  const response = useApi('/v1/pipelines');
  const [filter, setFilter] = useState('');
  if (!response.data) return html`<${Pending} ...${response} />`;
  /** @type {Schemas['PipelineView'][]} */
  const pipelines = response.data.pipelines;
  if (!pipelines.length) return html`<${NextSteps} text="Trends appear after the first run on a main branch." />`;
  const matches = pipelines.filter((pipeline) => `${pipelineSource(pipeline)} ${pipeline.name}`.toLowerCase().includes(filter.toLowerCase()));
  return html`<${SearchField} label="Filter by repository or pipeline" value=${filter} onInput=${setFilter} />
    <ul class="table">${matches.map((pipeline) => html`<li key=${trendsUrl(pipeline, pipeline.name)}><a href=${trendsUrl(pipeline, pipeline.name)}>
      <${StatusIcon} status=${pipeline.runs[0]?.status ?? 'skipped'} />
      <span class="name">${pipeline.repository && `${sanitize(pipeline.repository)} / `}${sanitize(pipeline.name)}</span>
      <span class="muted wide">${pipelineSource(pipeline)}</span>
      <span class="when">${pipeline.usualMs ? `usually ${formatDuration(pipeline.usualMs)}` : ''}</span></a></li>`)}</ul>`;
}

/** @param {{ query: string, tabUrl?: string }} props `tabUrl` is the address of the repository's tab that shows the trends */
function Trends({ query, tabUrl }) {
  const { data, error, reload } = useApi(`/v1/trends${query}`);
  if (!data && !tabUrl && ['invalid/ambiguous-pipeline', 'not-found/pipeline'].includes(error?.code ?? '')) {
    return html`<h1>Trends</h1><p>This address does not identify one pipeline. Choose one from the list.</p><${PipelineList} />`;
  }
  if (!data) return html`<${Pending} error=${error} reload=${reload} />`;
  /** @type {{ pipeline: Pipeline, weeks: Schemas['WeekStatistics'][], tasks: Schemas['TaskTrend'][] }} */
  const { pipeline, weeks, tasks } = data;
  const url = tabUrl ?? trendsUrl(pipeline, pipeline.name);
  const heading = tabUrl ? 'h2' : 'h1';
  const hasRuns = weeks.some((week) => week.succeeded + week.failed + week.cancelled > 0);
  return html`<${heading}>Trends of ${sanitize(pipeline.name)}<//>
    <div class="bar"><span>${pipelineSource(pipeline)}</span>
      <span class="switch" role="group" aria-label="Period">${PERIODS.map((count) => html`
        <a href="${url}&weeks=${count}" aria-current=${count === weeks.length ? 'true' : undefined}>${count} weeks</a>`)}</span></div>
    ${hasRuns ? html`<${Charts} weeks=${weeks} /><${TaskTrends} tasks=${tasks} /><${WeekTable} weeks=${weeks} />`
      : html`<div class="notice"><p>This pipeline has no ended runs in this period.</p></div>`}
    <${BadgeSection} pipeline=${pipeline} />`;
}

/** @param {{ weeks: Schemas['WeekStatistics'][] }} props */
function Charts({ weeks }) {
  return html`<div class="charts">
    <${WeeklyChart} title="Success rate" note="Without cancelled runs" tone="good" limit=${1} format=${formatPercent}
      points=${weeks.map((week) => ({ start: week.start, value: week.successRate }))} />
    <${WeeklyChart} title="Duration" note="Median and 90th percentile (line)" tone="live" format=${formatDuration}
      points=${weeks.map((week) => ({ start: week.start, value: week.medianDurationMs, mark: week.p90DurationMs }))} />
    <${WeeklyChart} title="Waiting time" note="Median" tone="off" format=${formatDuration}
      points=${weeks.map((week) => ({ start: week.start, value: week.medianWaitMs }))} />
  </div>`;
}

/** @param {{ tasks: Schemas['TaskTrend'][] }} props */
function TaskTrends({ tasks }) {
  if (!tasks.length) return null;
  const canCompare = tasks.some((task) => task.earlierMs != null);
  return html`<section class="analysis" aria-labelledby="tasks"><h2 id="tasks">Tasks</h2>
    <p class="muted">${canCompare ? 'Median durations at the beginning and at the end of the period.' : 'Changes are shown after a task has succeeded four times.'}</p>
    <table><thead><tr><th>Task</th><th>Earlier</th><th>Recent</th><th>Change</th></tr></thead>
      <tbody>${tasks.map((task) => html`<tr key=${task.name}>
        <th scope="row">${sanitize(task.name)}</th><td>${formatOptionalDuration(task.earlierMs)}</td><td>${formatDuration(task.recentMs)}</td>
        <td>${task.slower ? html`<b class="worse">Slower: ${formatDurationChange(task.earlierMs, task.recentMs)}</b>${' '}
          <a href="/compare${buildQuery({ run: task.recentRun, baseline: task.earlierRun ?? '' })}">Compare runs</a>` : formatDurationChange(task.earlierMs, task.recentMs)}</td>
      </tr>`)}</tbody></table>
  </section>`;
}

/** @param {{ weeks: Schemas['WeekStatistics'][] }} props */
function WeekTable({ weeks }) {
  const rows = weeks.filter((week) => week.succeeded + week.failed > 0).reverse();
  return html`<section class="analysis" aria-labelledby="weeks"><h2 id="weeks">Weeks</h2>
    <table><thead><tr><th>Week of</th><th>Succeeded</th><th>Duration</th><th>Waiting</th></tr></thead>
      <tbody>${rows.map((week) => html`<tr key=${week.start}>
        <th scope="row">${formatWeek(week.start)}</th>
        <td>${formatCount(week.succeeded)} of ${formatCount(week.succeeded + week.failed)}</td>
        <td>${formatOptionalDuration(week.medianDurationMs)}${week.p90DurationMs != null && html` <small class="muted">P90 ${formatDuration(week.p90DurationMs)}</small>`}</td>
        <td>${formatOptionalDuration(week.medianWaitMs)}</td>
      </tr>`)}</tbody></table>
  </section>`;
}

/** @param {{ pipeline: Pipeline }} props */
function BadgeSection({ pipeline }) {
  const { data, error, reload } = useApi(`/v1/badges${buildQuery({ namespace: pipeline.namespace })}`);
  if (!data) return error ? html`<${ErrorNotice} error=${error} reload=${reload} />` : null;
  const key = trendsUrl(pipeline, pipeline.name);
  /** @type {Schemas['Badge'] | undefined} */
  const badge = data.badges.find((/** @type {{ pipeline: Pipeline }} */ other) => trendsUrl(other.pipeline, other.pipeline.name) === key);
  const confirmAdd = () => activeDialog.set({
    title: `Publish the status of ${sanitize(pipeline.name)}?`,
    description: 'Anyone who knows the URL of the badge can see whether the latest run succeeded, without signing in. The badge shows nothing else.',
    confirmLabel: 'Publish',
    onConfirm: () => post('/v1/badges', { pipeline }).then(reload),
  });
  const confirmRemove = () => activeDialog.set({
    title: 'Remove the badge?',
    description: 'The URL of the badge stops working. If you add a badge again, it gets a different URL.',
    confirmLabel: 'Remove',
    isDestructive: true,
    onConfirm: () => request(`/v1/badges/${badge?.id}`, { method: 'DELETE' }).then(reload),
  });
  return html`<section class="analysis" aria-labelledby="badge"><h2 id="badge">Badge for a README</h2>
    ${badge ? html`<p><img src=${badge.path} alt="Preview of the badge" width="100" height="20" /></p>
      <p><code>${badge.markdown}</code></p>
      <div class="buttons start"><button onClick=${() => copyToClipboard(badge.markdown)}>Copy Markdown</button>
        <${ActionButton} for="removeBadge" namespace=${pipeline.namespace} onClick=${confirmRemove}>Remove badge<//></div>`
      : html`<p class="muted">A badge is a public image that shows whether the latest run succeeded.</p>
      <div class="buttons start"><${ActionButton} for="addBadge" namespace=${pipeline.namespace} onClick=${confirmAdd}>Add badge<//><${DenialReasons} namespace=${pipeline.namespace} operations=${['addBadge']} /></div>`}
  </section>`;
}
