// The log pane of the run page: the attempts and steps of a task, the toolbar, log search and the overview bar.

import { createPersistentStore, createStore, html, useEffect, useLayoutEffect, useRef, useState } from './base.js';
import { buildQuery, toApiError } from './api.js';
import { CacheNotes, OriginalRunLink, describeHit } from './cacheuse.js';
import { HostNotes } from './hostuse.js';
import { Duration } from './clocks.js';
import { formatRunCommand } from './commands.js';
import { ErrorNotice, WithCode, copyToClipboard, useApi } from './components.js';
import { formatCount, pluralize, sanitize } from './format.js';
import { useShortcuts } from './keys.js';
import { searchLogs } from './lines.js';
import { LogViewer, TIMESTAMP_MODES, parseLineRange } from './log.js';
import { runLabel } from './pipeline.js';
import { buildPath, currentRoute, navigate } from './route.js';
import { lineAt } from './sections.js';
import { StatusBadge, StatusIcon } from './states.js';
import { notStartedReason } from './tasklist.js';
import { matrixLabel, taskStatus, taskUrlName } from './tasks.js';

/** @typedef {import('./tasks.js').RunTasks} RunTasks */
/** @typedef {import('./tasks.js').Step} Step */
/** @typedef {import('./tasks.js').StepContext} StepContext */

const timestampSetting = createPersistentStore('times', 'off');
const wrapSetting = createPersistentStore('wrap', matchMedia('(max-width: 700px)').matches ? 'on' : 'off');
/** Whether the log fills the window. */
const isExpanded = createStore(false);
const toggleExpanded = () => isExpanded.set(!isExpanded.get());

/** Whether the user has scrolled up in the log. If so, the run page does not advance to another task automatically. */
export const logScrollState = { isScrolledUp: false };

/** @param {{ view: RunTasks, selection: any }} props */
export function LogPane({ view, selection }) {
  const fillsWindow = isExpanded.use();
  const upcoming = useUpcomingSteps(view, selection);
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
    ${run?.warnings && html`<ul class="caches warnings" aria-label="Warnings">${run.warnings.map((/** @type {string} */ warning) => html`<li key=${warning}><b>Warning:</b> <${WithCode} text=${sanitize(warning.replace(/^warning: /, ''))} /></li>`)}</ul>`}
    <${CacheNotes} attempt=${attempt} />
    <${HostNotes} attempt=${attempt} />
    ${attempt?.steps?.some((/** @type {Step} */ entry) => entry.startedAt)
      ? html`<${AttemptLog} key=${`${view.run.id} ${run.name} ${attemptNumber} ${attempt.placement}`} view=${view} selection=${selection} upcoming=${upcoming} />`
      : html`<${StepList} steps=${[]} upcoming=${upcoming} /><div class="why"><${StatusIcon} status=${taskStatus(task)} /><p>${sanitize(describeHit(attempt) || notStartedReason(view, task) || run?.why || attempt?.message || 'This task has not started yet.')}
        <${OriginalRunLink} attempt=${attempt} />
        ${task.reusedFrom && html`<br /><a href=${buildPath('runs', task.reusedFrom, task.name, '-')}>Open its log in that run</a>`}</p></div>`}
  </section>`;
}

/**
 * Returns the names of the steps that a running attempt has not reached. Events only name the steps that have started,
 * so the names come from the TaskRun, which the visitors of a public repository cannot read.
 * @param {RunTasks} view
 * @param {Partial<StepContext>} [selection]
 * @returns {string[]}
 */
function useUpcomingSteps(view, { task, run, attempt } = {}) {
  const isRunning = attempt?.status === 'running' && attempt.placement && !task?.kind && !view.isPublic;
  const { data } = useApi(isRunning && run ? buildPath('apis', 'tekton.dev', 'v1', 'namespaces', view.run.namespace, 'taskruns', run.name) : '');
  /** @type {{ name?: string }[]} */
  const declared = data?.status?.taskSpec?.steps ?? [];
  return declared.map(({ name }, index) => name || `unnamed-${index}`).filter((name) => !attempt?.steps?.some((step) => step.name === name));
}

/**
 * The table of contents of a log, followed by the steps that are still to come.
 * @param {{ steps: Step[], upcoming: string[], current?: Step, urlOf?: (name: string) => string, onSelect?: (name: string) => void }} props
 */
function StepList({ steps, upcoming, current, urlOf, onSelect }) {
  const list = useRef(/** @type {HTMLElement | null} */ (null));
  useLayoutEffect(() => {
    // A long list scrolls. `scrollIntoView` would also move the page.
    const link = /** @type {HTMLElement | null | undefined} */ (list.current?.querySelector('[aria-current]'));
    if (link) list.current?.scrollTo(0, link.offsetTop - link.offsetHeight);
  }, [current?.name]);
  if (!steps.length && !upcoming.length) return null;
  return html`<ul class="steps" ref=${list} aria-label="Steps" tabindex=${steps.length ? undefined : 0}>${steps.map((step) => html`<li key=${step.name}>
      <a href=${urlOf?.(step.name)} aria-current=${step.name === current?.name ? 'true' : undefined} onClick=${() => onSelect?.(step.name)}>
        <${StatusBadge} status=${step.status} short=${true} />${sanitize(step.name)} ${step.startedAt && html`<small><${Duration} from=${step.startedAt} to=${step.endedAt} /></small>`}</a></li>`)}
    ${upcoming.map((name) => html`<li key=${name}><span class="muted"><${StatusBadge} status="waiting" label="Still to come" short=${true} />${sanitize(name)}</span></li>`)}</ul>`;
}

/** @param {{ view: RunTasks, selection: StepContext, upcoming: string[] }} props */
function AttemptLog({ view, selection: { task, run, attempt, step }, upcoming }) {
  const scroller = useRef(/** @type {HTMLElement | null} */ (null));
  const viewer = useRef(/** @type {LogViewer | undefined} */ (undefined));
  const [viewport, setViewport] = useState(/** @type {import('./log.js').ViewportState | undefined} */ (undefined));
  const [isSearching, setSearching] = useState(false);
  const { hash, parts } = currentRoute.use();
  const wrap = wrapSetting.use();
  const fillsWindow = isExpanded.use();
  const timestampMode = timestampSetting.use();
  const id = view.run.id;
  const steps = attempt.steps ?? [];
  const source = { task: run.name || task.name, attempt: attempt.attempt };
  const isLive = attempt.status === 'running';
  // An attempt in which only sidecars have started has no selected step.
  const selectedName = (step ?? steps[0]).name;
  const stepUrl = (/** @type {string} */ name) => buildPath('runs', id, taskUrlName(task, run), name) + ((run.attempts?.length ?? 0) > 1 ? `?attempt=${attempt.attempt}` : '');
  const selectLines = (/** @type {string} */ name, /** @type {number[]} */ [from, to = from]) => navigate(`${stepUrl(name)}#L${from}${to > from ? `-L${to}` : ''}`, { replace: true });

  useLayoutEffect(() => {
    const onChange = (/** @type {import('./log.js').ViewportState} */ state) => {
      logScrollState.isScrolledUp = !state.atEnd;
      setViewport(state);
    };
    const created = new LogViewer(/** @type {HTMLElement} */ (scroller.current), { run: id, ...source }, { onChange, onSelect: selectLines });
    created.timestampMode = timestampSetting.get();
    viewer.current = created;
    created.open(steps, selectedName, parseLineRange(location.hash));
    return () => {
      logScrollState.isScrolledUp = false;
      created.stop();
    };
  }, []);
  useChangeEffect(() => viewer.current?.update(steps), [steps]);
  // Only a new address moves the log. The selected step also changes when the next step starts.
  useChangeEffect(() => viewer.current?.showStep(selectedName, parseLineRange(hash)), [parts[2], hash]);
  useChangeEffect(() => viewer.current?.setTimestampMode(timestampMode), [timestampMode]);
  useChangeEffect(() => isLive && viewport?.atEnd && viewer.current?.showEnd(), [wrap, fillsWindow]);

  const log = viewer.current?.log;
  const selected = log?.findSection(selectedName);
  const isSelectedVisible = !viewport || !selected || (selected.start <= viewport.bottom && selected.end >= viewport.top);
  const currentStep = (isSelectedVisible ? selected : log?.sectionAt(viewport.atEnd ? viewport.bottom : viewport.top))?.step ?? step ?? steps[0];
  const goToError = (/** @type {number} */ direction) => {
    if (!log) return;
    const from = viewer.current?.selection?.[0] ?? (direction > 0 ? selected?.start : (selected?.end ?? 0) + 1) ?? 0;
    const { errors } = log;
    const next = direction > 0 ? errors.find((position) => position > from) ?? errors.at(0) : errors.findLast((position) => position < from) ?? errors.at(-1);
    if (next) selectLines(log.sectionAt(next).step.name, [lineAt(next)]);
  };
  const goToEnd = () => viewer.current?.showEnd();
  const goToStart = () => viewer.current?.showPosition(0);
  const cycleTimestamps = () => timestampSetting.set(TIMESTAMP_MODES[(TIMESTAMP_MODES.indexOf(timestampMode) + 1) % TIMESTAMP_MODES.length]);
  const command = formatRunCommand(['logs'], view.run, (task.runs?.length ?? 0) > 1 ? run.name : task.name);
  const copyLines = () => copyToClipboard(viewer.current?.selectedText() ?? '');
  const goToStep = (/** @type {number} */ direction) => {
    const next = steps[steps.findIndex((candidate) => candidate.name === currentStep.name) + direction];
    if (!next) return;
    navigate(stepUrl(next.name), { replace: true });
    viewer.current?.showStep(next.name);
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

  const downloadUrl = `/v1/runs/${id}/logs${buildQuery({ ...source, step: currentStep.name, format: 'text' })}`;
  const errorCount = viewport?.errorCount ?? 0;
  const selectedLines = parseLineRange(hash);
  return html`
    <${StepList} steps=${steps} upcoming=${upcoming} current=${currentStep} urlOf=${stepUrl} onSelect=${(/** @type {string} */ name) => viewer.current?.showStep(name)} />
    <div class="tools">
      <button onClick=${() => setSearching(!isSearching)} aria-expanded=${String(isSearching)}>Search</button>
      ${errorCount > 0 && html`<button onClick=${() => goToError(1)}>${pluralize(errorCount, 'error')}</button>`}
      <button onClick=${cycleTimestamps} title="Change timestamps" aria-pressed=${String(timestampMode !== 'off')}>${{ off: 'Time', elapsed: 'Elapsed', clock: 'Local', utc: 'UTC' }[timestampMode] ?? 'Time'}</button>
      <button onClick=${() => wrapSetting.set(wrap === 'on' ? 'off' : 'on')} aria-pressed=${String(wrap === 'on')}>Wrap</button>
      <details class="menu"><summary>More</summary><div>
        <button onClick=${() => copyToClipboard(location.href)}>Copy the link</button>
        <button onClick=${() => copyToClipboard(command)}>Copy the CLI command</button>
        ${selectedLines && html`<button onClick=${copyLines}>Copy the selected lines</button>`}
        ${currentStep.startedAt && html`<a href=${downloadUrl} download="${source.task}-${currentStep.name}.log">Download the step ${sanitize(currentStep.name)}</a>`}
      </div></details>
      <span class="muted total">${viewport ? pluralize(viewport.lineCount, 'line') : ''}</span>
    </div>
    ${isSearching && html`<${LogSearch} id=${id} source=${source} stepUrl=${stepUrl} viewer=${viewer} close=${() => setSearching(false)} />`}
    ${viewport?.failure && html`<${ErrorNotice} error=${toApiError(viewport.failure)} />`}
    <div class="log">
      <div class="scroller ${wrap === 'on' ? 'wraps' : ''}" ref=${scroller} tabindex="0" role="region" aria-label="Log of ${sanitize(task.name)}" />
      ${viewport && viewer.current && html`<${OverviewBar} viewport=${viewport} viewer=${viewer.current} />`}
      ${viewport && !viewport.atEnd && (viewport.unread > 0 || isLive) && html`<button class="newer" onClick=${goToEnd}>${viewport.unread > 0 ? `${pluralize(viewport.unread, 'new line')} ↓` : 'Follow ↓'}</button>`}
    </div>`;
}

/**
 * A bar beside the log that shows the position of the viewport and of errors. A click jumps to that position.
 * @param {{ viewport: import('./log.js').ViewportState, viewer: LogViewer }} props
 */
function OverviewBar({ viewport, viewer }) {
  const { log } = viewer;
  const { size } = log;
  if (size < 100) return null;
  const toPercent = (/** @type {number} */ position) => (100 * log.offsetOf(position)) / size;
  const jump = (/** @type {PointerEvent} */ event) => {
    const box = /** @type {HTMLElement} */ (event.currentTarget).getBoundingClientRect();
    viewer.showPosition(log.positionAt(Math.floor(((event.clientY - box.top) / box.height) * size)));
  };
  return html`<div class="overview" aria-hidden="true" onPointerDown=${jump}>
    <i class="seen" style=${{ top: `${toPercent(viewport.top)}%`, height: `max(4px, ${toPercent(viewport.bottom + 1) - toPercent(viewport.top)}%)` }} />
    ${log.errors.slice(0, 200).map((position) => html`<i class="bad" style=${{ top: `${toPercent(position)}%` }} />`)}
  </div>`;
}

/**
 * Like `useLayoutEffect`, but does not run after the first render.
 * @param {() => unknown} effect
 * @param {unknown[]} dependencies
 */
function useChangeEffect(effect, dependencies) {
  const isMounted = useRef(false);
  useLayoutEffect(() => {
    if (isMounted.current) effect();
    isMounted.current = true;
  }, dependencies);
}

/** @param {{ id: string, source: { task: string, attempt: number }, stepUrl: (name: string) => string, viewer: { current?: LogViewer }, close: () => void }} props */
function LogSearch({ id, source, stepUrl, viewer, close }) {
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));
  const [term, setTerm] = useState('');
  const [searchesAllTasks, setSearchesAllTasks] = useState(false);
  const [matches, setMatches] = useState(/** @type {any[]} */ ([]));
  const [matchIndex, setMatchIndex] = useState(-1);
  const [outcome, setOutcome] = useState(/** @type {any} */ (undefined));
  // Focus the field before the next paint. Otherwise, the first typed letters could trigger keyboard shortcuts.
  useLayoutEffect(() => {
    input.current?.focus();
    return () => viewer.current?.setSearchTerm('');
  }, []);
  useEffect(() => {
    setMatches([]);
    setMatchIndex(-1);
    setOutcome(undefined);
    viewer.current?.setSearchTerm(term);
    if (!term) return undefined;
    const controller = new AbortController();
    const debounceTimer = setTimeout(() => {
      const params = { q: term, limit: 1000, ...(searchesAllTasks ? {} : source) };
      searchLogs(id, params, controller.signal, (batch) => setMatches((previous) => [...previous, ...batch])).then(setOutcome, (error) => controller.signal.aborted || setOutcome({ failure: toApiError(error).message }));
    }, 200);
    return () => {
      clearTimeout(debounceTimer);
      controller.abort();
    };
  }, [term, searchesAllTasks]);
  const matchUrl = (/** @type {any} */ { place, line }) =>
    `${searchesAllTasks ? buildPath('runs', id, place.taskRun || place.task, place.step) + buildQuery({ attempt: place.attempt }) : stepUrl(place.step)}#L${line.number}`;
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
    <label><input type="checkbox" checked=${searchesAllTasks} onChange=${() => setSearchesAllTasks(!searchesAllTasks)} /> All tasks</label>
    <span class="muted" role="status">${statusText}</span>
    ${searchesAllTasks && matches.length > 0 && html`<ol>${matches.slice(0, 100).map((match) => html`<li><a href=${matchUrl(match)}>
      <span class="muted">${sanitize(match.place.task)} › ${sanitize(match.place.step)} ${match.line.number}</span> ${sanitize(match.line.text.slice(0, 200))}</a></li>`)}</ol>`}
  </div>`;
}
