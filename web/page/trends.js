// The trends page of a pipeline: weekly success rate, duration and waiting time, slower tasks, and the status badge.

import { html, useEffect } from './base.js';
import { buildQuery, post, request } from './api.js';
import { WeeklyChart, formatWeek } from './chart.js';
import { ActionButton, DenialReasons, ErrorNotice, Loading, activeDialog, copyToClipboard, useApi } from './components.js';
import { formatCount, formatDuration, formatDurationChange, sanitize } from './format.js';
import { pipelineSource, trendsUrl } from './pipeline.js';
import { currentRoute } from './route.js';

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

export default function TrendsPage() {
  const { data, error, reload } = useApi(`/v1/trends?${currentRoute.use().query}`);
  useEffect(() => { document.title = 'Trends · Tenon'; }, []);
  if (!data) return error ? html`<h1>Trends</h1><${ErrorNotice} error=${error} reload=${reload} /><p><a href="/wall">Choose a pipeline on the wall</a></p>` : html`<${Loading} />`;
  /** @type {{ pipeline: Pipeline, weeks: Schemas['WeekStatistics'][], tasks: Schemas['TaskTrend'][] }} */
  const { pipeline, weeks, tasks } = data;
  const url = trendsUrl(pipeline, pipeline.name);
  const hasRuns = weeks.some((week) => week.succeeded + week.failed + week.cancelled > 0);
  return html`<h1>Trends of ${sanitize(pipeline.name)}</h1>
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
        <${ActionButton} for="removeBadge" onClick=${confirmRemove}>Remove badge<//></div>`
      : html`<p class="muted">A badge is a public image that shows whether the latest run succeeded.</p>
      <div class="buttons start"><${ActionButton} for="addBadge" onClick=${confirmAdd}>Add badge<//><${DenialReasons} operations=${['addBadge']} /></div>`}
  </section>`;
}
