// The log pane of the run page: attempt and step selectors, the toolbar, log search and the overview bar.

import { createPersistentStore, createStore, html, useEffect, useLayoutEffect, useRef, useState } from './base.js';
import { buildQuery, toApiError } from './api.js';
import { CacheNotes, OriginalRunLink, describeHit } from './cacheuse.js';
import { Duration } from './clocks.js';
import { ErrorNotice, WithCode, copyToClipboard } from './components.js';
import { formatCount, pluralize, sanitize } from './format.js';
import { useShortcuts } from './keys.js';
import { searchLogs } from './lines.js';
import { LogViewer, TIMESTAMP_MODES, parseLineRange } from './log.js';
import { runLabel } from './pipeline.js';
import { buildPath, currentRoute, navigate } from './route.js';
import { StatusBadge, StatusIcon, isFinished } from './states.js';
import { notStartedReason } from './tasklist.js';
import { matrixLabel, taskStatus, taskUrlName } from './tasks.js';

/** @typedef {import('./tasks.js').RunTasks} RunTasks */

const timestampSetting = createPersistentStore('times', 'off');
const wrapSetting = createPersistentStore('wrap', matchMedia('(max-width: 700px)').matches ? 'on' : 'off');
/** Whether the log fills the window. */
const isExpanded = createStore(false);
const toggleExpanded = () => isExpanded.set(!isExpanded.get());

/** Whether the user has scrolled up in the log. If so, the run page does not advance to another step automatically. */
export const logScrollState = { isScrolledUp: false };

/** @param {{ view: RunTasks, selection: any }} props */
export function LogPane({ view, selection }) {
  const fillsWindow = isExpanded.use();
  useShortcuts([{ keys: 'f', description: 'Fill the window with the log', action: () => selection && toggleExpanded() }]);
  useEffect(() => {
    // This listener runs before the keyboard shortcuts, for which Escape would leave the page.
    const onKeyDown = (/** @type {KeyboardEvent} */ event) => {
      if (event.key !== 'Escape' || event.defaultPrevented || !isExpanded.get() || document.querySelector('dialog[open], .search')) return;
      event.preventDefault();
      isExpanded.set(false);
    };
    addEventListener('keydown', onKeyDown, { capture: true });
    return () => {
      removeEventListener('keydown', onKeyDown, { capture: true });
      isExpanded.set(false);
    };
  }, []);
  if (!selection) return html`<section class="pane is-empty"><p class="muted">No step has started yet.</p></section>`;
  const { task, run, attempt, step } = selection;
  const taskUrl = buildPath('runs', view.run.id, taskUrlName(task, run));
  const attemptNumber = attempt?.attempt ?? 1;
  const attempts = [...new Set((run?.attempts ?? []).map((/** @type {any} */ entry) => entry.attempt))];
  return html`<section class="pane ${fillsWindow ? 'is-expanded' : ''}" aria-label="Log">
    <div class="bar">
      <a class="back" href=${buildPath('runs', view.run.id)}>${runLabel(view.run)}</a>
      <h2>${sanitize(task.name)}${task.matrix && run ? html` <span class="muted">${sanitize(matrixLabel(run))}</span>` : ''}</h2>
      ${attempts.length > 1 && html`<span class="switch">${attempts.map((option) => html`
        <a href="${taskUrl}/${encodeURIComponent(step?.name ?? '-')}?attempt=${option}" aria-current=${option === attemptNumber ? 'true' : undefined}>Attempt ${option}</a>`)}</span>`}
      ${attempt?.agent && html`<span class="muted">on ${view.isPublic ? sanitize(attempt.agent) : html`<a href=${buildPath('agents', attempt.agent)}>${sanitize(attempt.agent)}</a>`}</span>`}
      <button class="expand" onClick=${toggleExpanded}>${fillsWindow ? 'Show the run' : 'Fill the window'}</button>
    </div>
    ${attempt?.steps?.length > 0 && html`<ul class="steps">${attempt.steps.map((/** @type {any} */ entry) => html`<li key=${entry.name}>
      <a href="${taskUrl}/${encodeURIComponent(entry.name)}${attemptNumber < attempts.length ? `?attempt=${attemptNumber}` : ''}" aria-current=${entry === step ? 'true' : undefined}>
        <${StatusBadge} status=${entry.status} short=${true} />${sanitize(entry.name)} ${entry.startedAt && html`<small><${Duration} from=${entry.startedAt} to=${entry.endedAt} /></small>`}</a></li>`)}</ul>`}
    ${run?.warnings && html`<ul class="caches warnings" aria-label="Warnings">${run.warnings.map((/** @type {string} */ warning) => html`<li key=${warning}><b>Warning:</b> <${WithCode} text=${sanitize(warning.replace(/^warning: /, ''))} /></li>`)}</ul>`}
    <${CacheNotes} attempt=${attempt} />
    ${step?.startedAt
      ? html`<${StepLog} key=${`${view.run.id} ${run.name} ${step.name} ${attemptNumber}`} view=${view} task=${task} run=${run} step=${step} attempt=${attemptNumber} />`
      : html`<div class="why"><${StatusIcon} status=${taskStatus(task)} /><p>${sanitize(describeHit(attempt) || notStartedReason(view, task) || run?.why || attempt?.message || 'This task has not started yet.')}
        <${OriginalRunLink} attempt=${attempt} />
        ${task.reusedFrom && html`<br /><a href=${buildPath('runs', task.reusedFrom, task.name, '-')}>Open its log in that run</a>`}</p></div>`}
  </section>`;
}

/** @param {{ view: RunTasks, task: any, run: any, step: any, attempt: number }} props */
function StepLog({ view, task, run, step, attempt }) {
  const scroller = useRef(/** @type {HTMLElement | null} */ (null));
  const log = useRef(/** @type {LogViewer | undefined} */ (undefined));
  const [viewport, setViewport] = useState(/** @type {import('./log.js').ViewportState | undefined} */ (undefined));
  const [isSearching, setSearching] = useState(false);
  const { hash } = currentRoute.use();
  const wrap = wrapSetting.use();
  const fillsWindow = isExpanded.use();
  const timestampMode = timestampSetting.use();
  const id = view.run.id;
  const stepUrl = buildPath('runs', id, taskUrlName(task, run), step.name) + (attempt > 1 ? `?attempt=${attempt}` : '');
  const hasFailed = isFinished(step.status) && !['succeeded', 'skipped'].includes(step.status);

  useLayoutEffect(() => {
    const element = /** @type {HTMLElement} */ (scroller.current);
    const onSelect = (/** @type {number} */ from, /** @type {number} */ to) =>
      navigate(`${stepUrl}#L${from}${to > from ? `-L${to}` : ''}`, { replace: true });
    const viewer = new LogViewer(element, { run: id, task: run.name || task.name, step: step.name, attempt, startedAt: step.startedAt }, { onChange: (state) => { logScrollState.isScrolledUp = !state.atEnd; setViewport(state); }, onSelect });
    viewer.timestampMode = timestampSetting.get();
    log.current = viewer;
    viewer.open(parseLineRange(location.hash), hasFailed);
    return () => {
      logScrollState.isScrolledUp = false;
      viewer.stop();
    };
  }, []);
  useEffect(() => { if (viewport) log.current?.selectLines(parseLineRange(hash)); }, [hash]);
  useEffect(() => {
    // Below a long summary, linked lines can be outside the window. Lines that the user clicks must not move.
    if (parseLineRange(hash) && !scroller.current?.matches(':hover')) scroller.current?.scrollIntoView({ block: 'nearest' });
  }, [hash]);
  useEffect(() => { if (viewport) log.current?.setTimestampMode(timestampMode); }, [timestampMode]);
  useEffect(() => { if (viewport?.isFollowing) log.current?.scrollToBottom(); }, [wrap, fillsWindow]);

  const goToError = (/** @type {number} */ direction) => {
    const currentLine = log.current?.selectedLines?.[0] ?? (direction > 0 ? 0 : Infinity);
    const errorLines = viewport?.errors ?? [];
    const next = direction > 0 ? errorLines.find((candidate) => candidate.number > currentLine) ?? errorLines[0] : errorLines.findLast((candidate) => candidate.number < currentLine) ?? errorLines[errorLines.length - 1];
    if (next) navigate(`${stepUrl}#L${next.number}`, { replace: true });
  };
  const goToEnd = () => log.current?.showEnd();
  const goToStart = () => log.current?.showLine(1);
  const cycleTimestamps = () => timestampSetting.set(TIMESTAMP_MODES[(TIMESTAMP_MODES.indexOf(timestampMode) + 1) % TIMESTAMP_MODES.length]);
  const command = `tenon logs ${id} --task ${task.name} --step ${step.name}`;
  const copyLines = () => copyToClipboard(log.current?.selectedText() ?? '');
  const goToStep = (/** @type {number} */ direction) => {
    const steps = run.attempts.findLast((/** @type {any} */ candidate) => candidate.attempt === attempt)?.steps ?? [];
    const next = steps[steps.findIndex((/** @type {any} */ candidate) => candidate.name === step.name) + direction];
    if (next) navigate(buildPath('runs', id, taskUrlName(task, run), next.name), { replace: true });
  };
  useShortcuts([
    { keys: '/', description: 'Search the log', action: () => setSearching(true) },
    { keys: 'e', description: 'Next error', action: () => goToError(1) },
    { keys: 'E', description: 'Previous error', action: () => goToError(-1) },
    { keys: '[', description: 'Previous step', action: () => goToStep(-1) },
    { keys: ']', description: 'Next step', action: () => goToStep(1) },
    { keys: 'g g', description: 'Go to the first line', action: goToStart },
    { keys: 'G', description: 'Follow the end of the log', action: goToEnd },
    { keys: 'End', description: 'Follow the end of the log', action: goToEnd },
    { keys: 't', description: 'Change timestamps', action: cycleTimestamps },
    { keys: 'w', description: 'Wrap long lines', action: () => wrapSetting.set(wrap === 'on' ? 'off' : 'on') },
    { keys: 'l', description: 'Copy the link', action: () => copyToClipboard(location.href) },
    { keys: 'y', description: 'Copy the CLI command', action: () => copyToClipboard(command) },
  ]);
  useEffect(() => {
    // The browser's search only finds rendered lines, so Ctrl+F opens the server-side search. Pressing Ctrl+F again
    // opens the browser's search.
    const onKeyDown = (/** @type {KeyboardEvent} */ event) => {
      if (event.key !== 'f' || !(event.ctrlKey || event.metaKey) || document.activeElement?.closest('.search')) return;
      event.preventDefault();
      setSearching(true);
      /** @type {HTMLInputElement | null} */ (document.querySelector('.search input'))?.focus();
    };
    addEventListener('keydown', onKeyDown);
    return () => removeEventListener('keydown', onKeyDown);
  }, []);

  const downloadUrl = `/v1/runs/${id}/logs${buildQuery({ task: run.name || task.name, step: step.name, attempt, format: 'text' })}`;
  const errorCount = viewport?.errors.length ?? 0;
  const selectedLines = parseLineRange(hash);
  return html`
    <div class="tools">
      <button onClick=${() => setSearching(!isSearching)} aria-expanded=${String(isSearching)}>Search</button>
      ${errorCount > 0 && html`<button onClick=${() => goToError(1)}>${pluralize(errorCount, 'error')}</button>`}
      <button onClick=${cycleTimestamps} title="Change timestamps" aria-pressed=${String(timestampMode !== 'off')}>${{ off: 'Time', elapsed: 'Elapsed', clock: 'Local', utc: 'UTC' }[timestampMode] ?? 'Time'}</button>
      <button onClick=${() => wrapSetting.set(wrap === 'on' ? 'off' : 'on')} aria-pressed=${String(wrap === 'on')}>Wrap</button>
      <details class="menu"><summary>More</summary><div>
        <button onClick=${() => copyToClipboard(location.href)}>Copy the link</button>
        <button onClick=${() => copyToClipboard(command)}>Copy the CLI command</button>
        ${selectedLines && html`<button onClick=${copyLines}>Copy the selected lines</button>`}
        <a href=${downloadUrl} download="${run.name || task.name}-${step.name}.log">Download</a>
      </div></details>
      <span class="muted total">${viewport ? pluralize(viewport.total, 'line') : ''}</span>
    </div>
    ${isSearching && html`<${LogSearch} id=${id} stepQuery=${{ task: run.name || task.name, step: step.name, attempt }} stepUrl=${stepUrl} log=${log} close=${() => setSearching(false)} />`}
    ${viewport?.failure && html`<${ErrorNotice} error=${toApiError(viewport.failure)} />`}
    <div class="log">
      <div class="scroller ${wrap === 'on' ? 'wraps' : ''}" ref=${scroller} tabindex="0" role="region" aria-label="Log of ${sanitize(step.name)}" />
      <${OverviewBar} viewport=${viewport} log=${log} />
      ${viewport && !viewport.isFollowing && (viewport.unread > 0 || viewport.live) && html`<button class="newer" onClick=${goToEnd}>${viewport.unread > 0 ? `${pluralize(viewport.unread, 'new line')} ↓` : 'Follow ↓'}</button>`}
      ${viewport && viewport.total === 0 && html`<p class="nothing muted">${viewport.live ? 'No output yet.' : 'This step produced no output.'}</p>`}
    </div>`;
}

/**
 * A bar beside the log that shows the position of the viewport and of errors. A click jumps to that position.
 * @param {{ viewport: any, log: { current?: LogViewer } }} props
 */
function OverviewBar({ viewport, log }) {
  if (!viewport || viewport.total < 100) return null;
  const toPercent = (/** @type {number} */ line) => `${(100 * (line - 1)) / viewport.total}%`;
  const jump = (/** @type {PointerEvent} */ event) => {
    const box = /** @type {HTMLElement} */ (event.currentTarget).getBoundingClientRect();
    log.current?.showLine(Math.ceil(((event.clientY - box.top) / box.height) * viewport.total));
  };
  return html`<div class="overview" aria-hidden="true" onPointerDown=${jump}>
    <i class="seen" style=${{ top: toPercent(viewport.top), height: `max(4px, ${(100 * (viewport.bottom - viewport.top + 1)) / viewport.total}%)` }} />
    ${viewport.errors.slice(0, 200).map((/** @type {any} */ errorLine) => html`<i class="bad" style=${{ top: toPercent(errorLine.number) }} />`)}
  </div>`;
}

/** @param {{ id: string, stepQuery: any, stepUrl: string, log: { current?: LogViewer }, close: () => void }} props */
function LogSearch({ id, stepQuery, stepUrl, log, close }) {
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));
  const [term, setTerm] = useState('');
  const [searchesAllSteps, setSearchesAllSteps] = useState(false);
  const [matches, setMatches] = useState(/** @type {any[]} */ ([]));
  const [matchIndex, setMatchIndex] = useState(-1);
  const [outcome, setOutcome] = useState(/** @type {any} */ (undefined));
  // Focus the field before the next paint. Otherwise, the first typed letters could trigger keyboard shortcuts.
  useLayoutEffect(() => {
    input.current?.focus();
    return () => log.current?.setSearchTerm('');
  }, []);
  useEffect(() => {
    setMatches([]);
    setMatchIndex(-1);
    setOutcome(undefined);
    log.current?.setSearchTerm(term);
    if (!term) return undefined;
    const controller = new AbortController();
    const debounceTimer = setTimeout(() => {
      const params = { q: term, limit: 1000, ...(searchesAllSteps ? {} : stepQuery) };
      searchLogs(id, params, controller.signal, (batch) => setMatches((previous) => [...previous, ...batch])).then(setOutcome, (error) => controller.signal.aborted || setOutcome({ failure: toApiError(error).message }));
    }, 200);
    return () => {
      clearTimeout(debounceTimer);
      controller.abort();
    };
  }, [term, searchesAllSteps]);
  const matchUrl = (/** @type {any} */ match) => `${searchesAllSteps ? buildPath('runs', id, match.place.taskRun || match.place.task, match.place.step) : stepUrl.split('?')[0]}${(match.place.attempt ?? 1) > 1 ? `?attempt=${match.place.attempt}` : ''}#L${match.line.number}`;
  const goToMatch = (/** @type {number} */ direction) => {
    if (!matches.length) return;
    const next = matchIndex < 0 ? (direction > 0 ? 0 : matches.length - 1) : (matchIndex + direction + matches.length) % matches.length;
    setMatchIndex(next);
    navigate(matchUrl(matches[next]), { replace: true });
  };
  useShortcuts([
    { keys: 'n', description: 'Next match', action: () => goToMatch(1) },
    { keys: 'N', description: 'Previous match', action: () => goToMatch(-1) },
    { keys: 'Escape', description: 'Go back or close', action: close },
  ]);
  const onKeyDown = (/** @type {KeyboardEvent} */ event) => {
    if (event.key === 'Escape') close();
    else if (event.key === 'Enter') goToMatch(event.shiftKey ? -1 : 1);
    else return;
    event.preventDefault();
  };
  const statusText = outcome?.failure ?? (matches.length ? `${matchIndex >= 0 ? `${matchIndex + 1} of ` : ''}${formatCount(matches.length)}${outcome?.complete === false ? '+' : ''}` : outcome ? 'No matches' : '');
  return html`<div class="search" role="search">
    <input ref=${input} type="search" aria-label="Search the log" placeholder="Search" value=${term} onInput=${(/** @type {any} */ event) => setTerm(event.target.value)} onKeyDown=${onKeyDown} />
    <button onClick=${() => goToMatch(-1)} aria-label="Previous match">↑</button><button onClick=${() => goToMatch(1)} aria-label="Next match">↓</button>
    <label><input type="checkbox" checked=${searchesAllSteps} onChange=${() => setSearchesAllSteps(!searchesAllSteps)} /> All steps</label>
    <span class="muted" role="status">${statusText}</span>
    ${searchesAllSteps && matches.length > 0 && html`<ol>${matches.slice(0, 100).map((match) => html`<li><a href=${matchUrl(match)}>
      <span class="muted">${sanitize(match.place.task)} › ${sanitize(match.place.step)} ${match.line.number}</span> ${sanitize(match.line.text.slice(0, 200))}</a></li>`)}</ol>`}
  </div>`;
}
