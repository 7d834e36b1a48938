// The summary at the top of the run page: the failed step with an excerpt of its log, or the reason why the run is
// waiting or was cancelled.

import { html, useLayoutEffect, useState } from './base.js';
import { stripAnsi } from './ansi.js';
import { buildQuery, getShared } from './api.js';
import { sanitize } from './format.js';
import { findCauseLine } from './lines.js';
import { buildPath } from './route.js';
import { statusLabel } from './states.js';
import { matrixLabel, taskUrlName } from './tasks.js';

/** @typedef {import('./tasks.js').RunTasks} RunTasks */
/** @typedef {import('./tasks.js').StepContext} StepContext */
/** @typedef {{ key: string, lineNumber: number, hasErrorLine: boolean, lines: import('./lines.js').Line[] }} LogExcerpt */

/** Number of log lines to show if no line looks like an error. */
const TAIL_LINES = 5;

/** @param {RunTasks} view @param {StepContext} failedStep @returns {Promise<LogExcerpt>} */
async function fetchExcerpt(view, { task, run, attempt, step }) {
  const stepQuery = { task: run.name || task.name, step: step.name, attempt: attempt.attempt };
  const marks = await getShared(`/v1/runs/${view.run.id}/logs/marks${buildQuery(stepQuery)}`);
  const causeLine = findCauseLine(marks);
  // If no line looks like an error, show the end of the log.
  const lines = causeLine ? marks.excerpt : marks.excerpt.slice(-TAIL_LINES);
  return { key: '', lineNumber: causeLine ?? lines[lines.length - 1]?.number ?? 0, hasErrorLine: Boolean(causeLine), lines };
}

/** @param {{ view: RunTasks, failedStep?: StepContext }} props */
export function RunSummary({ view, failedStep }) {
  const key = failedStep ? `${failedStep.run.name}/${failedStep.step.name}/${failedStep.attempt.attempt}` : '';
  const [fetched, setFetched] = useState(/** @type {LogExcerpt | undefined} */ (undefined));
  useLayoutEffect(() => {
    if (!failedStep) return;
    // If the log cannot be fetched, the summary still names the failed step.
    fetchExcerpt(view, failedStep).then((result) => setFetched({ ...result, key }), () => setFetched({ key, lineNumber: 0, hasErrorLine: false, lines: [] }));
  }, [key]);
  if (!failedStep) return html`<${RunReason} view=${view} />`;
  const { task, run, attempt, step } = failedStep;
  const logUrl = buildPath('runs', view.run.id, taskUrlName(task, run), step.name) + (attempt.attempt > 1 ? `?attempt=${attempt.attempt}` : '');
  const excerpt = fetched?.key === key ? fetched : undefined;
  // The exit code is not meaningful if the step was stopped from outside, for example by a timeout.
  const hasExitCode = run.status === 'failed' && typeof step.exitCode === 'number';
  const outcome = hasExitCode ? `exited with code ${step.exitCode}` : `(${statusLabel(run.status).toLowerCase()})`;
  return html`<section class="error" aria-label="Cause of the failure">
    <p><b>${sanitize(task.name)}${task.matrix && ` (${sanitize(matrixLabel(run))})`} › ${sanitize(step.name)}</b> ${outcome}</p>
    ${excerpt?.lines.length !== 0 && html`<a class="excerpt" href=${excerpt?.lineNumber ? `${logUrl}#L${excerpt.lineNumber}` : logUrl}><span class="visually-hidden">Log excerpt: </span>
      ${excerpt ? excerpt.lines.map((line) => html`
        <span class=${line.number === excerpt.lineNumber && excerpt.hasErrorLine ? 'line is-error' : 'line'}><i>${line.number}</i><span>${stripAnsi(line.text) || ' '}</span></span>`)
        : Array.from({ length: TAIL_LINES }, () => html`<span class="line"><i /><span> </span></span>`)}
    </a>`}
    ${excerpt && html`<p class="muted">${excerpt.hasErrorLine ? 'The most likely cause is highlighted.' : excerpt.lines.length ? 'These are the last lines of the log.' : 'This step produced no output.'} <a href=${excerpt.lineNumber ? `${logUrl}#L${excerpt.lineNumber}` : logUrl}>Open the log</a></p>`}
  </section>`;
}

/**
 * Says who or what has cancelled a run, and links to the run that has replaced it.
 * @param {{ run: RunTasks['run'] }} props
 */
export function RunCancellation({ run }) {
  if (!run.cancellation) return null;
  const { by, message, replacedBy } = run.cancellation;
  return html`<section class="notice" aria-label="Reason for the cancellation">
    <p><b>Cancelled${by && ` by ${sanitize(by)}`}</b></p><p>${sanitize(message)}</p>
    ${replacedBy && html`<p><a href=${buildPath('runs', replacedBy)}>Open the run that has replaced it</a></p>`}</section>`;
}

/**
 * Explains why a run failed or is waiting, if there is no failed step to show.
 * @param {{ view: RunTasks }} props
 */
function RunReason({ view }) {
  const { run, tasks } = view;
  const runs = tasks.flatMap((task) => (task.runs ?? []).map((taskRun) => ({ task, taskRun })));
  const failure = runs.find(({ taskRun }) => ['failed', 'timeout', 'infrafailed'].includes(taskRun.status));
  if (['failed', 'timeout', 'infrafailed'].includes(run.status)) {
    return html`<section class="error" aria-label="Cause of the failure">
      <p><b>${failure ? sanitize(failure.task.name) : statusLabel(run.status)}</b></p><p>${sanitize(failure?.taskRun.why || run.message)}</p></section>`;
  }
  if (run.status === 'pending') return html`<div class="notice is-wait"><p>${sanitize(view.why)}</p></div>`;
  const waiting = run.status === 'running' ? runs.filter(({ taskRun }) => taskRun.status === 'waiting') : [];
  if (!waiting.length || runs.some(({ taskRun }) => taskRun.status === 'running')) return null;
  return html`<div class="notice is-wait"><p><b>${sanitize(waiting[0].task.name)}</b> is waiting${waiting[0].taskRun.why ? `: ${sanitize(waiting[0].taskRun.why)}` : ' for an agent.'}</p>
    ${!view.isPublic && html`<p><a href="/agents">View the agents</a></p>`}</div>`;
}
