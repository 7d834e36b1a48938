// The data model of the run page. Applies events to the response of `GET /v1/runs/{id}/tasks`, and derives statuses and
// timelines from it. This module does not use the DOM.

/** @typedef {import('api').components['schemas']} Schemas */
/** @typedef {Schemas['RunTasks']} RunTasks */
/** @typedef {Schemas['TaskView']} Task */
/** @typedef {Schemas['TaskRunView']} TaskRun */
/** @typedef {Schemas['AttemptView']} Attempt */
/** @typedef {Schemas['StepView']} Step */
/** @typedef {import('./api.js').RunEvent} RunEvent */

/** The event kinds that `applyEvent` handles, as a comma-separated filter for the event stream. */
export const EVENT_KINDS = [
  'run-queued', 'run-start', 'run-end', 'task-queued', 'task-message', 'task-start', 'task-retry', 'task-lost', 'task-end',
  'task-skip', 'step-start', 'step-end', 'sidecar-start', 'sidecar-end',
].join(',');

/** The reason why a rerun skips a task that succeeded earlier. The event's message ends with the ID of that run. */
const REUSED_REASON = 'rerun/kept';
/** The reason why a rerun skips a task whose ignored failure it keeps. */
const KEPT_FAILURE_REASON = 'rerun/kept-failure';

/** @param {Task} task */
export const isKeptFailure = (task) => task.why === KEPT_FAILURE_REASON;

/** @param {Task} task */
export const isReused = (task) => task.why === REUSED_REASON;

/**
 * Returns the state of the run after an event. Unchanged tasks keep their object identity, so that their rows are not
 * rendered again.
 * @param {RunTasks} view
 * @param {RunEvent} event
 * @returns {RunTasks}
 */
export function applyEvent(view, event) {
  const { kind, seq, time } = event;
  if (seq <= view.seq) return view;
  if (kind === 'run-queued') return { ...view, seq, held: event.reason, why: event.message };
  if (kind === 'run-start') {
    return { ...view, seq, held: '', run: { ...view.run, status: 'running', startedAt: time } };
  }
  if (kind === 'run-end') {
    const { status, reason = '', message = '', durationMs, results = {} } = event;
    return { ...view, seq, results, run: { ...view.run, status, reason, message, durationMs, endedAt: time } };
  }
  const isKnownTask = view.tasks.some((task) => task.name === event.task);
  const tasks = isKnownTask ? view.tasks : [...view.tasks, { name: event.task }];
  return { ...view, seq, tasks: tasks.map((task) => (task.name === event.task ? updateTask(task, event) : task)) };
}

/** @param {Task} task @param {RunEvent} event @returns {Task} */
function updateTask(task, event) {
  if (event.kind === 'task-skip' && !event.taskRun) {
    const isKept = event.reason === REUSED_REASON || event.reason === KEPT_FAILURE_REASON;
    const reusedFrom = isKept ? event.message?.split(' ').pop() : undefined;
    const statedReason = event.display_name?.match(/^Skipped: (.+)/)?.[1];
    return { ...task, status: event.status, why: statedReason ?? event.reason, reusedFrom };
  }
  const runs = task.runs ?? [];
  const index = runs.findIndex((run) => run.name === event.taskRun);
  const position = index < 0 ? runs.length : index;
  /** @type {TaskRun} */
  const previous = runs[position] ?? { name: event.taskRun, status: 'waiting' };
  const described = {
    ...previous, displayName: event.display_name ?? previous.displayName, params: event.matrix?.params ?? previous.params,
  };
  return { ...task, why: '', runs: [...runs.slice(0, position), updateTaskRun(described, event), ...runs.slice(position + 1)] };
}

/** The reasons of the events whose message is a warning about a task. */
const WARNING_REASONS = ['agent/warning', 'claim/lost', 'claim/missing', 'service-account/missing'];

/** @param {TaskRun} run @param {RunEvent} event @returns {TaskRun} */
function updateTaskRun(run, event) {
  const { kind, status, message = '', time } = event;
  if (WARNING_REASONS.includes(event.reason ?? '') && (kind === 'task-message' || kind === 'task-queued')) {
    const warning = kind === 'task-queued' ? `warning: ${message}` : message;
    return { ...run, warnings: [...new Set([...(run.warnings ?? []), warning])] };
  }
  switch (kind) {
    case 'task-queued':
    case 'task-message': return { ...run, why: message };
    case 'task-skip': return { ...run, status, why: event.reason === REUSED_REASON ? event.message : event.reason };
    case 'task-start': return { ...updateAttempt(run, event, (attempt) => attempt), status: 'running', why: '' };
    case 'task-end':
    case 'task-retry':
    case 'task-lost': {
      const attemptStatus = kind === 'task-lost' ? 'lost' : status;
      const { cache, directoryCaches, directoryCachesSavedMs, hosts } = event;
      const finishAttempt = (/** @type {Attempt} */ attempt) => ({ ...attempt, status: attemptStatus, endedAt: time, message, cache, directoryCaches, directoryCachesSavedMs, hosts });
      return { ...updateAttempt(run, event, finishAttempt), status: kind === 'task-end' ? status : 'waiting', why: message };
    }
    default: return { ...updateAttempt(run, event, (attempt) => updateStep(attempt, event)), status: 'running' };
  }
}

/** @param {TaskRun} run @param {RunEvent} event @param {(attempt: Attempt) => Attempt} change @returns {TaskRun} */
function updateAttempt(run, event, change) {
  const attempts = run.attempts ?? [];
  const { attempt, placement = 0, agent = '', time } = event;
  // Sidecar events have no attempt number, so they apply to the latest attempt.
  const index = attempts.findLastIndex((candidate) => !attempt || (candidate.attempt === attempt && candidate.placement === placement));
  const position = index < 0 ? attempts.length : index;
  const previous = attempts[position] ?? { attempt: attempt ?? 1, placement, agent, status: 'running', startedAt: time };
  return { ...run, attempts: [...attempts.slice(0, position), change(previous), ...attempts.slice(position + 1)] };
}

/** @param {Attempt} attempt @param {RunEvent} event @returns {Attempt} */
function updateStep(attempt, event) {
  const steps = attempt.steps ?? [];
  const index = steps.findIndex((step) => step.name === event.step);
  const position = index < 0 ? steps.length : index;
  const sidecar = event.kind.startsWith('sidecar');
  const previous = steps[position] ?? { name: event.step, sidecar, status: 'running' };
  /** @type {Step} */
  const step = event.kind.endsWith('-start')
    ? { ...previous, status: 'running', startedAt: event.time }
    : { ...previous, status: event.status, endedAt: event.time, exitCode: event.exitCode };
  return { ...attempt, steps: [...steps.slice(0, position), step, ...steps.slice(position + 1)] };
}

const STATUS_PRECEDENCE = ['failed', 'timeout', 'infrafailed', 'running', 'approval', 'waiting', 'cancelled', 'succeeded', 'skipped', 'not-run'];

/**
 * Returns the status of a task. If it has several TaskRuns, the status that comes first in `STATUS_PRECEDENCE` is used.
 * @param {Task} task
 * @returns {string}
 */
export function taskStatus(task) {
  if (isReused(task)) return 'succeeded';
  if (task.status) return task.status;
  const runs = task.runs ?? [];
  if (!runs.length) return 'waiting';
  if (task.kind === 'Approval' && runs.some((run) => run.status === 'running')) return 'approval';
  return STATUS_PRECEDENCE.find((status) => runs.some((run) => run.status === status)) ?? runs[0].status;
}

const SORT_ORDER = ['failed', 'timeout', 'infrafailed', 'approval', 'running'];

/**
 * Returns the sort key of a task: failed tasks first, then approvals, running tasks, queued tasks, and all others.
 * @param {Task} task
 */
export function taskSortKey(task) {
  const status = taskStatus(task);
  const index = SORT_ORDER.indexOf(status);
  if (index >= 0) return index;
  return status === 'waiting' && task.runs?.length ? SORT_ORDER.length : SORT_ORDER.length + 1;
}

/**
 * Returns the attempt with the given number, or the latest attempt if no number is given.
 * @param {TaskRun | undefined} run
 * @param {number} [attempt]
 */
export const findAttempt = (run, attempt) =>
  run?.attempts?.findLast((candidate) => !attempt || candidate.attempt === attempt);

/** @typedef {{ task: Task, run: TaskRun, attempt: Attempt, step: Step }} StepContext */

/**
 * Returns the started steps of the latest attempt of each TaskRun, in task order.
 * @param {RunTasks} view
 * @returns {StepContext[]}
 */
function startedSteps(view) {
  return view.tasks.flatMap((task) => (task.runs ?? []).flatMap((run) => {
    const attempt = findAttempt(run);
    const steps = attempt?.steps?.filter((step) => step.startedAt) ?? [];
    return steps.map((step) => ({ task, run, attempt: /** @type {Attempt} */ (attempt), step }));
  }));
}

const FAILED_STATUSES = ['failed', 'timeout', 'infrafailed'];

/**
 * Returns the unsuccessful step that ended first among all failed TaskRuns, ignoring sidecars.
 * @param {RunTasks} view
 */
export function findFailedStep(view) {
  const failed = startedSteps(view).filter((context) => FAILED_STATUSES.includes(context.run.status) && context.step.status !== 'succeeded' && !context.step.sidecar);
  return failed.sort((a, b) => (a.step.endedAt ?? '~').localeCompare(b.step.endedAt ?? '~'))[0];
}

/**
 * Returns the step to show by default: the first failed step, or otherwise the step that started last and was not skipped.
 * @param {RunTasks} view
 * @returns {StepContext | undefined}
 */
export function defaultStep(view) {
  const lastStarted = () => startedSteps(view).filter((context) => !context.step.sidecar && context.step.status !== 'skipped')
    .sort((a, b) => (b.step.startedAt ?? '').localeCompare(a.step.startedAt ?? ''))[0];
  return findFailedStep(view) ?? lastStarted();
}

/**
 * Finds a task and its TaskRun by the name of either one.
 * @param {RunTasks} view
 * @param {string} name
 */
export function findTask(view, name) {
  for (const task of view.tasks) {
    const run = task.runs?.find((candidate) => candidate.name === name) ?? (task.name === name ? task.runs?.[0] : undefined);
    if (run || task.name === name) return { task, run };
  }
  return undefined;
}

/**
 * Returns the name that identifies a TaskRun in URLs: its own name for a matrix task, and otherwise the task's name.
 * @param {Task} task
 * @param {TaskRun} [run]
 */
export const taskUrlName = (task, run) => (run && (task.matrix || (task.runs?.length ?? 0) > 1) ? run.name : task.name);

/**
 * Returns the label of a matrix combination: its display name, its param values, or the name of its TaskRun.
 * @param {TaskRun} run
 */
export const matrixLabel = (run) => run.displayName || Object.values(run.params ?? {}).join(' · ') || run.name;

/**
 * Returns the time at which a task became ready: the end of its last dependency, or the start of the run.
 * @param {RunTasks} view
 * @param {Task} task
 * @returns {string}
 */
export function readyTime(view, task) {
  const runStart = view.run.startedAt ?? view.run.createdAt;
  const dependencies = task.finally
    ? view.tasks.filter((candidate) => !candidate.finally)
    : view.tasks.filter((candidate) => task.after?.includes(candidate.name));
  const ends = dependencies.flatMap((candidate) => (candidate.runs ?? []).map((run) => findAttempt(run)?.endedAt ?? ''));
  return [runStart, ...ends].reduce((latest, time) => (time > latest ? time : latest), '');
}

/**
 * Returns the waiting and running periods of a TaskRun. Positions and widths are percentages of the time span.
 * @param {RunTasks} view
 * @param {Task} task
 * @param {TaskRun | undefined} run
 * @param {{ from: number, to: number }} span
 * @returns {{ kind: string, left: number, width: number }[]}
 */
export function timelineSegments(view, task, run, span) {
  const duration = Math.max(1, span.to - span.from);
  const toPercent = (/** @type {number} */ time) => Math.min(100, Math.max(0, (100 * (time - span.from)) / duration));
  const createSegment = (/** @type {string} */ kind, /** @type {number} */ from, /** @type {number} */ to) =>
    ({ kind, left: toPercent(from), width: Math.max(0, toPercent(to) - toPercent(from)) });
  if (!run) return [];
  const segments = [];
  let waitStart = Date.parse(readyTime(view, task));
  for (const attempt of run.attempts ?? []) {
    const from = Date.parse(attempt.startedAt);
    const to = attempt.endedAt ? Date.parse(attempt.endedAt) : span.to;
    segments.push(createSegment('waited', waitStart, from), createSegment(attempt.status, from, to));
    waitStart = to;
  }
  if (run.status === 'waiting') segments.push(createSegment('waited', waitStart, span.to));
  return segments.filter((segment) => segment.width > 0 || segment.kind !== 'waited');
}
