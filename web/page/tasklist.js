// The tasks of a run, shown as a timeline or as a graph.

import { html, useEffect, useMemo, useState } from './base.js';
import { describeHit } from './cacheuse.js';
import { Duration } from './clocks.js';
import { pluralize, sanitize } from './format.js';
import { TaskGraph } from './graph.js';
import { useShortcuts } from './keys.js';
import { buildPath, currentRoute, navigate } from './route.js';
import { StatusBadge, isFinished, statusLabel } from './states.js';
import { findAttempt, isKeptFailure, isReused, matrixLabel, taskSortKey, taskStatus, taskUrlName, timelineSegments } from './tasks.js';

/** @typedef {import('./tasks.js').RunTasks} RunTasks */
/** @typedef {import('./tasks.js').Task} Task */
/** @typedef {import('./tasks.js').TaskRun} TaskRun */

const FAILED_STATUSES = ['failed', 'timeout', 'infrafailed'];

/** @param {{ view: RunTasks, selection: any }} props */
export function TaskList({ view, selection }) {
  const isGraph = currentRoute.use().query.get('view') === 'graph';
  useShortcuts([
    { keys: 'j', description: 'Next task', action: () => moveSelection(1) },
    { keys: 'k', description: 'Previous task', action: () => moveSelection(-1) },
  ]);
  const counts = ['failed', 'running', 'waiting', 'succeeded']
    .map((status) => [status, view.tasks.filter((task) => taskStatus(task) === status).length]);
  const currentPath = location.pathname;
  return html`<section class="tasks" aria-label="Tasks">
    <div class="bar">
      <h2>Tasks</h2>
      <span class="muted">${counts.filter(([, taskCount]) => taskCount).map(([status, taskCount]) => `${taskCount} ${statusLabel(String(status)).toLowerCase()}`).join(', ')}</span>
      ${view.tasks.length > 1 && html`<span class="switch">
        <a href=${currentPath} aria-current=${isGraph ? undefined : 'true'}>Timeline</a>
        <a href="${currentPath}?view=graph" aria-current=${isGraph ? 'true' : undefined}>Graph</a></span>`}
    </div>
    <${isGraph ? TaskGraph : Timeline} view=${view} selection=${selection} />
  </section>`;
}

/**
 * Selects the next task (1) or the previous task (-1).
 * @param {number} direction
 */
function moveSelection(direction) {
  const rows = /** @type {HTMLAnchorElement[]} */ ([...document.querySelectorAll('.tasks a.task')]);
  const index = rows.findIndex((row) => row.getAttribute('aria-current'));
  const next = rows[Math.min(rows.length - 1, Math.max(0, index + direction))];
  next?.focus();
  if (next) navigate(next.pathname, { replace: true });
}

/** @param {{ view: RunTasks, selection: any }} props */
function Timeline({ view, selection }) {
  const isLive = !isFinished(view.run.status);
  // If the run was in progress when the list opened, the rows keep their order, so that they do not move under the
  // pointer.
  const [keepsOrder] = useState(() => isLive);
  const sorted = keepsOrder ? view.tasks : view.tasks.map((task, index) => ({ task, index }))
    .sort((a, b) => taskSortKey(a.task) - taskSortKey(b.task) || a.index - b.index).map(({ task }) => task);
  const [now, setNow] = useState(Date.now);
  useEffect(() => {
    if (!isLive) return undefined;
    const timer = setInterval(() => setNow(Date.now), 5000);
    return () => clearInterval(timer);
  }, [isLive]);
  const from = Date.parse(view.run.startedAt ?? view.run.createdAt);
  const span = { from, to: view.run.endedAt ? Date.parse(view.run.endedAt) : now };
  return html`<ul>${sorted.map((task) => html`<${TaskRow} key=${task.name} view=${view} task=${task} span=${span} selection=${selection} sortsFailedFirst=${!keepsOrder} />`)}</ul>`;
}

/**
 * Returns the reason why a task has not started, or '' if there is none.
 * @param {RunTasks} view
 * @param {Task} task
 */
export function notStartedReason(view, task) {
  if (isReused(task)) return 'Succeeded in the earlier run';
  if (isKeptFailure(task)) return 'Its failure in the earlier run was ignored';
  if (task.status === 'not-run') {
    const failedTask = view.tasks.find((candidate) => FAILED_STATUSES.includes(taskStatus(candidate)));
    if (failedTask) return `not run because ${failedTask.name} failed`;
  }
  if (task.status) return task.why ?? '';
  const run = task.runs?.[0];
  if (run) return run.status === 'waiting' ? run.why || 'waiting for an agent' : '';
  if (isFinished(view.run.status)) return 'the run ended before this task started';
  if (task.finally) return 'runs after all other tasks';
  const unfinished = (task.after ?? []).filter((name) => {
    const dependency = view.tasks.find((candidate) => candidate.name === name);
    return dependency && !isFinished(taskStatus(dependency));
  });
  return unfinished.length ? `waiting for ${unfinished.join(', ')}` : task.why ?? '';
}

/** @param {{ view: RunTasks, task: Task, span: { from: number, to: number }, selection: any, sortsFailedFirst: boolean }} props */
function TaskRow({ view, task, span, selection, sortsFailedFirst }) {
  const [isOpen, setOpen] = useState(/** @type {boolean | undefined} */ (undefined));
  const isSelected = selection?.task.name === task.name;
  const waitReason = notStartedReason(view, task);
  // An event usually changes one of possibly hundreds of rows, so each row is memoized.
  return useMemo(() => {
    const runs = task.runs ?? [];
    const renderLink = (/** @type {TaskRun | undefined} */ run, /** @type {boolean} */ isCurrent) =>
      html`<${TaskLink} view=${view} task=${task} run=${run} waitReason=${waitReason} span=${span} isSelected=${isCurrent} />`;
    if (!task.matrix || runs.length < 2) return html`<li>${renderLink(runs[0], isSelected)}</li>`;
    const hasFailed = FAILED_STATUSES.includes(taskStatus(task));
    const isExpanded = isOpen ?? (hasFailed || isSelected);
    const done = runs.filter((run) => isFinished(run.status)).length;
    const failed = sortsFailedFirst ? runs.filter((run) => FAILED_STATUSES.includes(run.status)) : [];
    const sorted = [...failed, ...runs.filter((run) => !failed.includes(run))];
    return html`<li>
      <button class="task group" aria-expanded=${String(isExpanded)} onClick=${() => setOpen(!isExpanded)}>
        <${StatusBadge} status=${taskStatus(task)} short=${true} />
        <span class="name">${isExpanded ? '▾' : '▸'} ${sanitize(task.name)} <span class="muted">×${runs.length}</span></span>
        ${done < runs.length ? html`<span class="muted wide">${done} of ${runs.length} done</span>` : html`<${MatrixTiming} view=${view} task=${task} span=${span} />`}
      </button>
      ${isExpanded && html`<ul>${sorted.map((run) => html`<li key=${run.name}>${renderLink(run, isSelected && selection.run?.name === run.name)}</li>`)}</ul>`}
    </li>`;
  }, [task, waitReason, span.from, span.to, isSelected && selection.run?.name, isSelected, isOpen]);
}

/** @param {{ view: RunTasks, task: Task, run?: TaskRun, waitReason: string, span: { from: number, to: number }, isSelected: boolean }} props */
function TaskLink({ view, task, run, waitReason, span, isSelected }) {
  const attempt = findAttempt(run);
  const step = attempt?.steps?.find((candidate) => !['succeeded', 'running'].includes(candidate.status) && candidate.startedAt)
    ?? attempt?.steps?.findLast((candidate) => candidate.startedAt && !candidate.sidecar);
  const url = buildPath('runs', view.run.id, taskUrlName(task, run), step?.name ?? '-');
  const status = run && task.matrix ? run.status : taskStatus(task);
  const bars = timelineSegments(view, task, run, span);
  const note = attempt ? describeHit(attempt) : sanitize(waitReason);
  return html`<a class="task" href=${url} aria-current=${isSelected ? 'true' : undefined}>
    <${StatusBadge} status=${status} short=${true} />
    <span class="name">${sanitize(run && task.matrix ? matrixLabel(run) : task.name)}${(attempt?.attempt ?? 1) > 1 && html` <span class="muted">attempt ${attempt?.attempt}</span>`}
      ${run?.warnings?.length ? html` <span class="tag">${pluralize(run.warnings.length, 'warning')}</span>` : null}</span>
    ${note ? html`<span class="muted wide" title=${note}>${note}</span>` : html`
      <${Timing} bars=${bars} from=${attempt?.startedAt} to=${attempt?.endedAt} />`}
  </a>`;
}

/**
 * Shows the time from the first start to the last end of the combinations of a finished matrix.
 * @param {{ view: RunTasks, task: Task, span: { from: number, to: number } }} props
 */
function MatrixTiming({ view, task, span }) {
  const runs = task.runs ?? [];
  const attempts = runs.flatMap((run) => run.attempts ?? []);
  if (!attempts.length) return null;
  const times = attempts.flatMap((attempt) => [attempt.startedAt, attempt.endedAt ?? attempt.startedAt])
    .sort((a, b) => Date.parse(a) - Date.parse(b));
  const whole = { ...attempts[0], status: taskStatus(task), startedAt: times[0], endedAt: times.at(-1) };
  const bars = timelineSegments(view, task, /** @type {TaskRun} */ ({ ...runs[0], attempts: [whole] }), span);
  return html`<${Timing} bars=${bars} from=${whole.startedAt} to=${whole.endedAt} />`;
}

/** @param {{ bars: ReturnType<typeof timelineSegments>, from?: string, to?: string }} props */
function Timing({ bars, from, to }) {
  return html`<span class="bars" aria-hidden="true">${bars.map((bar) => html`<i class="is-${bar.kind}" style=${{ left: `${bar.left}%`, width: `${bar.width}%` }} />`)}</span>
    <span class="took"><${Duration} from=${from} to=${to} /></span>`;
}
