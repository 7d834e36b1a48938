// The page of one run: its status, the cause of a failure, its tasks, and the log of the selected task. On narrow
// screens, the log is shown as a separate page.

import { createStore, html, useEffect, useLayoutEffect, useRef, useState } from './base.js';
import { confirmCancel, confirmDecision, confirmRelease, confirmRerun, describeWaitingRun } from './actions.js';
import { RunActivity } from './activity.js';
import { POLL_INTERVAL, buildQuery, get, getShared, isTabVisible, sleep, subscribeToEvents, toApiError } from './api.js';
import { CommitFacts } from './approval.js';
import { RunArtifacts } from './artifacts.js';
import { Duration, RelativeTime, RemainingTime } from './clocks.js';
import { ActionButton, DenialReasons, ErrorNotice, Loading, useApi, useDenialReason } from './components.js';
import { ClaimWait, CriticalPath } from './criticalpath.js';
import { RunCancellation, RunSummary } from './excerpt.js';
import { OriginFacts } from './facts.js';
import { Workspaces } from './files.js';
import { formatBytes, formatCount, formatValue, pluralize, sanitize, sanitizeLines, shortenWaitReason } from './format.js';
import { useShortcuts } from './keys.js';
import { LogPane, logScrollState } from './pane.js';
import { repositoryUrl, runLabel, runTitle } from './pipeline.js';
import { ReproduceCommand } from './reproduce.js';
import { buildPath, currentRoute, navigate } from './route.js';
import { StatusBadge, isFinished, runStatus, statusLabel } from './states.js';
import { TaskList } from './tasklist.js';
import { EVENT_KINDS, applyEvent, defaultStep, findAttempt, findFailedStep, findTask, taskStatus, taskUrlName } from './tasks.js';

/** @typedef {import('./tasks.js').RunTasks} RunTasks */
/** @typedef {import('./api.js').Run} Run */

/** Minimum interval between two renders that are caused by events, in milliseconds. */
const MIN_RENDER_INTERVAL = 250;
/** Minimum time for which a task's log is shown before the page advances to another task, in milliseconds. */
const MIN_TASK_DISPLAY_TIME = 1500;
/** Interval at which a hidden tab polls the run to update its title, in milliseconds. */
const HIDDEN_POLL_INTERVAL = 15_000;

/**
 * Fetches a run with its tasks, and applies its events until the run finishes.
 * @param {string} id
 */
function useRun(id) {
  const [state, setState] = useState(/** @type {{ id: string, view?: RunTasks, error?: import('./api.js').ApiError }} */ ({ id }));
  const [reloadCount, setReloadCount] = useState(0);
  useLayoutEffect(() => {
    const controller = new AbortController();
    let unsubscribe = () => {};
    /** @type {ReturnType<typeof setTimeout> | undefined} */
    let timer;
    /** @type {RunTasks | undefined} */
    let view;
    let renderedAt = 0;
    const publish = () => {
      timer = undefined;
      renderedAt = Date.now();
      setState({ id, view });
    };
    /**
     * Fetches the finished run again, because the events do not contain all results, test reports and resource usage.
     */
    const refetch = async () => {
      const finalView = await get(`/v1/runs/${id}/tasks`, { signal: controller.signal }).catch(() => undefined);
      if (!finalView) return;
      view = finalView;
      publish();
    };
    // The readers of a public repository have no event stream.
    const poll = async () => {
      while (view && !isFinished(view.run.status) && !controller.signal.aborted) {
        await sleep(POLL_INTERVAL, controller.signal);
        if (isTabVisible.get()) await refetch();
      }
    };
    const load = async () => {
      try {
        const response = await (reloadCount ? get : getShared)(`/v1/runs/${id}/tasks`);
        if (controller.signal.aborted) return;
        view = response;
        publish();
        if (!view || isFinished(view.run.status)) return;
        if (view.isPublic) return void poll();
        unsubscribe = subscribeToEvents(`/v1/runs/${id}/events?kind=${EVENT_KINDS}`, view.seq, (events) => {
          view = events.reduce(applyEvent, /** @type {RunTasks} */ (view));
          timer ??= setTimeout(publish, Math.max(0, renderedAt + MIN_RENDER_INTERVAL - Date.now()));
          if (isFinished(view.run.status)) refetch();
        });
      } catch (cause) {
        if (!controller.signal.aborted) setState({ id, view, error: toApiError(cause) });
      }
    };
    load();
    const hiddenPollTimer = setInterval(async () => {
      if (isTabVisible.get() || !view || isFinished(view.run.status)) return;
      const run = await get(`/v1/runs/${id}`).catch(() => undefined);
      if (run) updateTab(run, runStatus(run));
    }, HIDDEN_POLL_INTERVAL);
    return () => {
      controller.abort();
      unsubscribe();
      clearTimeout(timer);
      clearInterval(hiddenPollTimer);
    };
  }, [id, reloadCount]);
  const current = state.id === id ? state : { id };
  return { view: current.view, error: current.error, reload: () => setReloadCount(reloadCount + 1) };
}

/** Matches if the window is wide enough to show the tasks and the log side by side. */
const wideScreenQuery = matchMedia('(min-width: 901px)');
const isWideScreen = createStore(wideScreenQuery.matches);
wideScreenQuery.addEventListener('change', () => isWideScreen.set(wideScreenQuery.matches));

/**
 * Shows the status of the run in the title and icon of the browser tab.
 * @param {Run} run
 * @param {string} status
 */
function updateTab(run, status) {
  const tone = run.status === 'succeeded' ? 'good' : ['failed', 'timeout', 'infrafailed'].includes(run.status) ? 'bad' : 'idle';
  document.title = `${statusLabel(status)}: ${[...new Set([runTitle(run), runLabel(run)])].join(' · ')} · Tenon`;
  const icon = /** @type {HTMLLinkElement | null} */ (document.querySelector('link[rel=icon]'));
  const iconUrl = icon?.href.replace(/[a-z]+\.svg$/, `${tone}.svg`);
  if (icon && iconUrl && icon.href !== iconUrl) icon.href = iconUrl;
}

/** Redirects `/runs/latest` to the newest run. */
function LatestRunRedirect() {
  const [error, setError] = useState(/** @type {any} */ (undefined));
  useEffect(() => {
    get('/v1/runs?pageSize=1').then(({ runs }) => navigate(runs.length ? buildPath('runs', runs[0].id) : '/runs', { replace: true }), (error) => setError(toApiError(error)));
  }, []);
  return error ? html`<${ErrorNotice} error=${error} />` : html`<${Loading} />`;
}

export default function RunPage() {
  const { parts } = currentRoute.use();
  return parts[0] === 'latest' ? html`<${LatestRunRedirect} />` : html`<${RunLoader} id=${parts[0]} />`;
}

/** @param {{ id: string }} props */
function RunLoader({ id }) {
  const { view, error, reload } = useRun(id);
  const { parts, query } = currentRoute.use();
  useEffect(() => {
    if (view) updateTab(view.run, displayedStatus(view));
    return () => {
      const icon = /** @type {HTMLLinkElement | null} */ (document.querySelector('link[rel=icon]'));
      if (icon) icon.href = icon.href.replace(/[a-z]+\.svg$/, 'idle.svg');
    };
  }, [view?.run.id, view && displayedStatus(view)]);
  if (!view) return error ? html`<${ErrorNotice} error=${error} reload=${reload} /><p><a href="/">Go to the first page</a></p>` : html`<${Loading} />`;
  const selection = resolveSelection(view, parts[1], parts[2], Number(query.get('attempt')) || undefined);
  return html`<${RunLayout} view=${view} selection=${selection} isExplicit=${parts.length > 1} />`;
}

/**
 * Returns the task, attempt and step that the URL names, or the default step if the URL names no known task.
 * @param {RunTasks} view
 * @param {string} [taskName]
 * @param {string} [stepName]
 * @param {number} [attemptNumber]
 */
function resolveSelection(view, taskName, stepName, attemptNumber) {
  const match = taskName ? findTask(view, taskName) : undefined;
  if (!match) return defaultStep(view);
  const attempt = findAttempt(match.run, attemptNumber);
  const step = attempt?.steps?.find((candidate) => candidate.name === stepName) ?? attempt?.steps?.findLast((candidate) => candidate.startedAt && !candidate.sidecar);
  return { ...match, attempt, step };
}

/** @param {{ view: RunTasks, selection: any, isExplicit: boolean }} props */
function RunLayout({ view, selection, isExplicit }) {
  const { run } = view;
  const isLive = !isFinished(run.status);
  const isMember = !view.isPublic;
  const canChange = !useDenialReason(run.namespace)('rerunRun') && isMember;
  const isSideBySide = isWideScreen.use();
  const displayed = useDisplayedTask(view, selection, isExplicit);
  useShortcuts([
    { keys: 'R', description: 'Rerun', action: () => canChange && !isLive && confirmRerun(run) },
    { keys: 'X', description: 'Cancel the run', action: () => canChange && isLive && confirmCancel(run) },
    { keys: 'v', description: 'Toggle timeline or graph', action: () => navigate(`${location.pathname}${currentRoute.get().query.get('view') === 'graph' ? '' : '?view=graph'}`, { replace: true }) },
  ]);
  return html`<div class="run ${isExplicit ? 'is-named' : ''}">
    <${RunHeader} view=${view} isLive=${isLive} />
    ${isMember && html`<${RunActions} run=${run} isLive=${isLive} held=${view.held} />`}
    <div class="side"><div class="about">
      ${isMember && view.tasks.some(isWaitingForApproval) && html`<${PendingApprovals} view=${view} />`}
      ${isMember && html`<${RunActivity} view=${view} />`}
      <${RunCancellation} run=${run} />
      <${RunSummary} view=${view} failedStep=${findFailedStep(view)} />
      <${FailedTests} run=${run} />
      <${ClaimWait} run=${run} />
      ${isMember && html`<${ReproduceCommand} view=${view} />`}
    </div>
    <div class="left"><${TaskList} view=${view} selection=${displayed} />${isMember && html`<${RunArtifacts} run=${run} isLive=${isLive} />`}<${CriticalPath} segments=${view.criticalPath} /><${RunDetails} view=${view} /></div></div>
    ${(isExplicit || isSideBySide) && html`<${LogPane} view=${view} selection=${displayed} />`}
  </div>`;
}

/**
 * Returns the task whose log is shown. When it finishes or another task fails, the page advances to the failed task or
 * the latest one, unless the user has selected a task or scrolled up in the log.
 * @param {RunTasks} view
 * @param {any} selection
 * @param {boolean} isExplicit
 */
function useDisplayedTask(view, selection, isExplicit) {
  const [, rerender] = useState(0);
  const last = useRef({ selected: selection, shownAt: 0 });
  const previous = refreshSelection(view, last.current.selected);
  const isDone = !previous?.step || ((previous.run?.status !== 'running' || Boolean(findFailedStep(view))) && !logScrollState.isScrolledUp);
  // Without a minimum time, short tasks would replace each other too quickly to be read.
  const isTooRecent = Boolean(previous?.step) && !isFinished(view.run.status) && Date.now() < last.current.shownAt + MIN_TASK_DISPLAY_TIME;
  const advances = isExplicit || (isDone && !isTooRecent);
  useEffect(() => {
    if (advances || !isDone) return undefined;
    const timer = setTimeout(() => rerender((renderCount) => renderCount + 1), MIN_TASK_DISPLAY_TIME);
    return () => clearTimeout(timer);
  });
  if (!advances) return previous;
  const isDifferentTask = selection?.run?.name !== previous?.run?.name;
  last.current = { selected: selection, shownAt: isDifferentTask ? Date.now() : last.current.shownAt };
  return selection;
}

/**
 * Looks up a previously selected step in the current state of the run.
 * @param {RunTasks} view
 * @param {any} previous
 */
function refreshSelection(view, previous) {
  if (!previous) return undefined;
  return resolveSelection(view, taskUrlName(previous.task, previous.run), previous.step?.name);
}

/**
 * Shows the remaining time, estimated from recent successful runs of the same Pipeline.
 * @param {{ run: Run }} props
 */
function TimeEstimate({ run }) {
  const { data } = useApi(`/v1/pipelines?run=${run.id}`);
  const usual = data?.pipelines[0]?.usualMs;
  return usual && run.startedAt ? html`<span><${RemainingTime} from=${run.startedAt} usual=${usual} /></span>` : null;
}

/**
 * Returns the status to display for a run. It comes from the tasks, which the events keep up to date.
 * @param {RunTasks} view
 */
function displayedStatus({ run, held, tasks }) {
  if (run.status === 'pending' && held) return 'held';
  return run.status === 'running' && tasks.some(isWaitingForApproval) ? 'approval' : run.status;
}

/** @param {{ view: RunTasks, isLive: boolean }} props */
function RunHeader({ view, isLive }) {
  const { run, annotations = {} } = view;
  return html`<div class="head">
    <a class="back" href=${run.repository ? repositoryUrl(run.repository) : '/runs'}>Runs</a>
    <h1><${StatusBadge} status=${displayedStatus(view)} /> <span class="name">${runTitle(run)}</span></h1>
    <p class="muted facts">
      <${OriginFacts} run=${run} annotations=${annotations} />
      ${run.startedAt && html`<span>${isLive ? 'running for' : 'took'} <${Duration} from=${run.startedAt} to=${run.endedAt} ms=${run.durationMs} /></span>`}
      ${run.status === 'running' && !view.isPublic && html`<${TimeEstimate} run=${run} />`}
      <span><${RelativeTime} time=${run.createdAt} /></span>
      ${!view.isPublic && html`<span><a href=${`/trends?run=${run.id}`}>Trends</a></span>`}
      ${!isLive && !view.isPublic && html`<span><a href=${`/compare?run=${run.id}`}>Compare</a></span>`}
      ${run.rerunOf && html`<span>rerun of <a href=${buildPath('runs', run.rerunOf)}>an earlier run</a></span>`}
    </p>
  </div>`;
}

/**
 * Lists the failed tests from the run's test reports.
 * @param {{ run: Run }} props
 */
function FailedTests({ run }) {
  const reports = run.tests?.tasks ?? [];
  const failed = reports.reduce((sum, report) => sum + report.failed, 0);
  if (!failed) return null;
  const total = reports.reduce((sum, report) => sum + report.passed + report.failed, 0);
  return html`<section class="failures" aria-label="Failed tests">
    <p><b>${formatCount(failed)} of ${pluralize(total, 'test')} failed</b></p>
    <ul tabindex="0">${reports.flatMap((report) => report.failures.filter((test) => !test.flaky).map((test) => html`<li>
      <b>${sanitize(test.name)}</b> ${test.knownFlaky && html`<a class="tag" href="/tests?branches=all">known to be flaky</a> `}<span class="muted">${test.file ? sanitize(`${test.file}${test.line ? `:${test.line}` : ''}`) : sanitize(report.task)}</span>
      ${test.message && html`<p>${sanitizeLines(test.message)}</p>`}</li>`))}</ul></section>`;
}

/** @param {import('./tasks.js').Task} task */
const isWaitingForApproval = (task) => taskStatus(task) === 'approval';

/**
 * Shows a notice with Approve and Reject buttons for each task that is waiting for approval.
 * @param {{ view: RunTasks }} props
 */
function PendingApprovals({ view }) {
  /** @type {import('api').components['schemas']['WaitingItem'][]} */
  const items = useApi(`/v1/waiting${buildQuery({ namespace: view.run.namespace })}`, { interval: 5000 }).data?.items ?? [];
  return view.tasks.filter(isWaitingForApproval).map((task) => {
    const item = items.find((candidate) => candidate.runId === view.run.id && candidate.task === task.name);
    const reason = task.runs?.find((run) => run.status === 'running')?.why ?? '';
    const prompt = shortenWaitReason(reason);
    return html`<div class="notice is-wait">
      <p><b>${sanitize(task.name)}</b> needs approval${prompt ? `: ${prompt}` : '.'}</p>
      ${item && html`<p class="muted">${describeWaitingRun(item)}${item.refusal && html`<br />You cannot decide: ${sanitize(item.refusal)}.`}</p><${CommitFacts} item=${item} />`}
      <p class="buttons start">
        <${ActionButton} for="decideRun" namespace=${view.run.namespace} refusal=${item?.refusal} kind="strong" onClick=${() => confirmDecision(view.run, task.name, true, prompt, item)}>Approve<//>
        <${ActionButton} for="decideRun" namespace=${view.run.namespace} refusal=${item?.refusal} onClick=${() => confirmDecision(view.run, task.name, false, prompt, item)}>Reject<//>
      </p></div>`;
  });
}

/** @param {{ run: Run, isLive: boolean, held?: string }} props */
function RunActions({ run, isLive, held }) {
  const isHeld = held?.endsWith('Pending');
  return html`<div class="buttons actions">
    ${isHeld && html`<${ActionButton} for="releaseRun" namespace=${run.namespace} kind="strong" onClick=${() => confirmRelease(run)}>Release<//>`}
    ${isLive && html`<${ActionButton} for="cancelRun" namespace=${run.namespace} onClick=${() => confirmCancel(run)}>Cancel<//>`}
    ${!isLive && html`<${ActionButton} for="rerunRun" namespace=${run.namespace} onClick=${() => confirmRerun(run)}>Rerun<//>`}
    <${DenialReasons} namespace=${run.namespace} operations=${[isHeld ? 'releaseRun' : '', isLive ? 'cancelRun' : 'rerunRun'].filter(Boolean)} />
  </div>`;
}

/** @param {{ view: RunTasks }} props */
function RunDetails({ view }) {
  const { run, params = {}, results = {} } = view;
  const usage = run.usage;
  const details = [
    typeof usage?.cpuSeconds === 'number' && ['CPU', `${usage.cpuSeconds.toFixed(1)} s`],
    typeof usage?.memoryPeakBytes === 'number' && ['Peak memory', formatBytes(usage.memoryPeakBytes)],
    run.pipeline && ['Pipeline', run.pipeline],
    ['Name', `${run.namespace} / ${run.name}`],
    ['ID', run.id],
  ].filter(Boolean);
  const table = (/** @type {string} */ title, /** @type {any[]} */ rows) => rows.length > 0 && html`
    <h3>${title}</h3><dl class="values">${rows.map(([name, value]) => html`<div><dt>${sanitize(name)}</dt><dd>${sanitize(formatValue(value))}</dd></div>`)}</dl>`;
  const [isOpen, setOpen] = useState(false);
  return html`<details class="run-details" onToggle=${(/** @type {any} */ event) => event.target === event.currentTarget && setOpen(event.target.open)}>
    <summary>Params, results and files</summary>
    ${isOpen && !view.isPublic && html`<${Workspaces} run=${run} />`}
    ${table('Params', Object.entries(params))}
    ${table('Results', Object.entries(results))}
    ${table('Labels', Object.entries(run.labels ?? {}))}
    ${table('Details', details)}
    ${!view.isPublic && html`<p><a href="/v1/runs/${run.id}/objects" download="${run.name}.yaml">Download the run and its tasks as YAML</a></p>`}
  </details>`;
}
