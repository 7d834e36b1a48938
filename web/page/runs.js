// The list of all runs or of a repository's runs, grouped by commit. Only the rows near the viewport are rendered.

import { html, useEffect, useLayoutEffect, useMemo, useRef, useState } from './base.js';
import { buildQuery, connection, get, getShared, isSignedOut, subscribeToEvents, toApiError } from './api.js';
import { Duration, RelativeTime } from './clocks.js';
import { ErrorNotice, Loading, useApi, useTitle, waitingItems } from './components.js';
import { formatCount, pluralize, sanitize, shortenWaitReason } from './format.js';
import { groupByCommit } from './groups.js';
import { NextSteps } from './home.js';
import { useShortcuts } from './keys.js';
import { CommitHeading, describeOrigin } from './origin.js';
import { runLabel } from './pipeline.js';
import { buildPath, currentRoute, historyState, navigate } from './route.js';
import { StatusBadge, StatusIcon, isFinished, runStatus } from './states.js';

/** @typedef {import('./api.js').Run} Run */
/** @typedef {{ filters: string, runs: Run[], next: string }} LoadedRuns */

/** Number of extra rows that are rendered above and below the viewport. */
const OVERSCAN_ROWS = 20;
/** The query for the first page. It must match the request that `web/src/respond.rs` tells the browser to preload. */
const FIRST_PAGE_QUERY = 'pageSize=100';
/** Minimum interval between two refreshes of the list, in milliseconds. */
const MIN_REFRESH_INTERVAL = 1000;
/** Interval for refreshing the task counts while runs are in progress, in milliseconds. */
const PROGRESS_INTERVAL = 4000;

/**
 * The most recent list, which is shown immediately when the user returns to this page.
 * @type {LoadedRuns | undefined}
 */
let cachedList;
isSignedOut.watch(() => { cachedList = undefined; });

/** The filters that the button "More filters" shows: the name in the page's URL, the label and the type of input. */
const MORE_FILTERS = [
  ['repository', 'Repository', 'text'], ['branch', 'Branch', 'text'], ['pullRequest', 'Pull request', 'number'], ['pipeline', 'Pipeline', 'text'],
  ['commit', 'Commit', 'text'], ['author', 'Author', 'text'], ['from', 'From date', 'date'], ['to', 'To date', 'date'], ['ns', 'Namespace', 'text'],
];

/**
 * Returns the start of a day in the browser's time zone, in the format of RFC 3339. An invalid date is returned
 * unchanged, so that the API reports the error.
 * @param {string} date A date such as `2026-11-22`.
 * @param {number} daysLater
 */
function startOfDay(date, daysLater) {
  const start = new Date(`${date}T00:00`);
  start.setDate(start.getDate() + daysLater);
  return Number.isNaN(start.getTime()) ? date : start.toISOString();
}

/**
 * Converts the filters in the page's URL to the query string for the API.
 * @param {URLSearchParams} params
 * @param {string} repository
 */
function buildFilterQuery(params, repository) {
  const read = (/** @type {string} */ name) => params.get(name)?.trim() ?? '';
  return buildQuery({
    status: read('status'), namespace: read('ns'), search: read('q'), labels: read('label'),
    repository: repository || read('repository'), branch: read('branch'), pullRequest: read('pullRequest'), pipelineName: read('pipeline'),
    commit: read('commit'), author: read('author'), since: startOfDay(read('from'), 0), until: startOfDay(read('to'), 1),
  });
}

/** @param {string} filters @param {string} paging */
const buildListUrl = (filters, paging) => `/v1/runs${filters}${filters ? '&' : '?'}${paging}`;

/**
 * Replaces the first page of a list with a newer response. Older runs are kept if they follow the new page without a
 * gap.
 * @param {LoadedRuns} list
 * @param {{ runs: Run[], nextPageToken: string }} first
 * @returns {LoadedRuns}
 */
function mergeFirstPage(list, { runs: fetchedRuns, nextPageToken }) {
  // Unchanged runs keep their object identity, so that their rows are not rendered again.
  const previousRuns = new Map(list.runs.slice(0, 2 * fetchedRuns.length).map((run) => [run.id, run]));
  const runs = fetchedRuns.map((run) => {
    const previous = previousRuns.get(run.id);
    return run.lastSeq && previous?.lastSeq === run.lastSeq && runStatus(previous) === runStatus(run) ? previous : run;
  });
  if (!nextPageToken) return { ...list, runs, next: '' };
  const lastId = runs[runs.length - 1]?.id ?? '';
  const older = lastId <= (list.runs[0]?.id ?? '') ? list.runs.filter((run) => !lastId || run.id < lastId) : [];
  return { ...list, runs: [...runs, ...older], next: older.length ? list.next : nextPageToken };
}

/** Fetches the first page of runs in advance, so that the list opens without a delay. */
export async function prefetchRuns() {
  const firstPage = cachedList ? undefined : await getShared(buildListUrl('', FIRST_PAGE_QUERY)).catch(() => undefined);
  if (firstPage) cachedList ??= mergeFirstPage({ filters: '', runs: [], next: '' }, firstPage);
}

/** @param {string} filters */
function useRunList(filters) {
  const [list, setList] = useState(cachedList?.filters === filters ? cachedList : undefined);
  const [error, setError] = useState(/** @type {import('./api.js').ApiError | undefined} */ (undefined));
  const [reloadCount, setReloadCount] = useState(0);
  const latestList = useRef(list);
  latestList.current = list;
  cachedList = list ?? cachedList;

  useLayoutEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    let unsubscribe = () => {};
    /** @type {ReturnType<typeof setTimeout> | undefined} */
    let timer;
    let refreshedAt = Date.now();
    let isPolling = false;
    const refresh = async () => {
      timer = undefined;
      refreshedAt = Date.now();
      const firstPage = await get(buildListUrl(filters, FIRST_PAGE_QUERY), { signal }).catch(() => undefined);
      if (firstPage) setList((previous) => (previous?.filters === filters ? mergeFirstPage(previous, firstPage) : previous));
    };
    const scheduleRefresh = () => { timer ??= setTimeout(refresh, Math.max(0, refreshedAt + MIN_REFRESH_INTERVAL - Date.now())); };
    const load = async () => {
      setError(undefined);
      try {
        const firstPage = await getShared(buildListUrl(filters, FIRST_PAGE_QUERY));
        if (signal.aborted) return;
        setList((previous) => mergeFirstPage(previous?.filters === filters ? previous : { filters, runs: [], next: '' }, firstPage));
        // The readers of a public repository have no event stream, so they get no sequence number.
        isPolling = !firstPage.lastSeq;
        if (isSignedOut.get() || (isPolling && firstPage.runs.length)) return;
        // The event stream reports all changes after this response.
        unsubscribe = subscribeToEvents('/v1/events?kind=run-queued,run-start,run-end', firstPage.lastSeq, scheduleRefresh);
      } catch (error) {
        if (!signal.aborted) setError(toApiError(error));
      }
    };
    load();
    const progressTimer = setInterval(() => {
      const hasRunningRuns = latestList.current?.runs.some((run) => run.status === 'running');
      if ((hasRunningRuns || isPolling) && document.visibilityState === 'visible') scheduleRefresh();
    }, PROGRESS_INTERVAL);
    return () => {
      controller.abort();
      unsubscribe();
      clearTimeout(timer);
      clearInterval(progressTimer);
    };
  }, [filters, reloadCount]);

  const isLoading = useRef(false);
  const loadMore = async () => {
    const previous = latestList.current;
    if (!previous?.next || previous.filters !== filters || isLoading.current) return;
    isLoading.current = true;
    const page = await get(buildListUrl(filters, `pageSize=500&pageToken=${encodeURIComponent(previous.next)}`)).catch(() => undefined);
    isLoading.current = false;
    if (page) setList((current) => (current?.next === previous.next ? { ...current, runs: [...current.runs, ...page.runs], next: page.nextPageToken } : current));
  };
  return { list, error, loadMore, reload: () => setReloadCount(reloadCount + 1) };
}

export function RunListPage() {
  useTitle('Runs');
  return html`<h1 class="visually-hidden">Runs</h1>
    ${!isSignedOut.get() && html`<${FailingPipelines} />`}
    <${RunList} empty=${html`<${NextSteps} text="No runs yet." />`} />`;
}

/**
 * Shows the filters and the runs that match them.
 * @param {{ repository?: string, empty: unknown }} props `empty` is shown if there are no runs and no filters
 */
export function RunList({ repository = '', empty }) {
  const { query: params } = currentRoute.use();
  const filters = buildFilterQuery(params, repository);
  const { list, error, loadMore, reload } = useRunList(filters);
  // After a filter changes, the previous list stays visible until the response arrives.
  const isShown = list && (list.filters === filters || !error);
  useShortcuts([
    { keys: '/', description: 'Search', action: () => /** @type {HTMLElement | null} */ (document.querySelector('input[name=q]'))?.focus() },
    { keys: 'j', description: 'Next run', action: () => moveFocus(1) },
    { keys: 'k', description: 'Previous run', action: () => moveFocus(-1) },
  ]);
  const isFiltered = list?.filters !== buildQuery({ repository });
  const noRuns = isFiltered ? html`<div class="notice"><p>No runs match the filters.</p><p><a href=${unfilteredUrl()}>Clear the filters</a></p></div>` : empty;
  return html`
    <${Filters} params=${params} repository=${repository} />
    ${error && html`<${ErrorNotice} error=${error} reload=${reload} />`}
    ${!list && !error && html`<${Loading} />`}
    ${isShown && (list.runs.length || list.next ? html`<${RunRows} key=${list.filters} list=${list} loadMore=${loadMore} />` : noRuns)}`;
}

/**
 * Moves the focus to the next run (1) or the previous run (-1).
 * @param {number} direction
 */
function moveFocus(direction) {
  const rows = /** @type {HTMLElement[]} */ ([...document.querySelectorAll('.runs li > a')]);
  const index = rows.indexOf(/** @type {HTMLElement} */ (document.activeElement));
  rows[index < 0 ? 0 : Math.min(rows.length - 1, Math.max(0, index + direction))]?.focus();
}

/** Returns the URL of the list without filters. A visitor who is not signed in can only list one repository. */
const unfilteredUrl = () => location.pathname + buildQuery({ repository: isSignedOut.get() && (currentRoute.get().query.get('repository') ?? '') });

/**
 * Returns the pipelines that count as main branches. If there are repositories, manual runs do not count.
 * @param {import('api').components['schemas']['PipelineView'][]} pipelines
 */
export function useMainPipelines(pipelines) {
  const ofRepositories = pipelines.filter((pipeline) => pipeline.repository);
  const { data } = useApi(pipelines.length && !ofRepositories.length ? '/v1/repositories' : '');
  return !ofRepositories.length && data?.repositories.length === 0 ? pipelines : ofRepositories;
}

function FailingPipelines() {
  const { data } = useApi('/v1/pipelines?broken=true', { interval: 10_000 });
  const failing = [...useMainPipelines(data?.pipelines ?? [])];
  if (!failing.length) return null;
  failing.sort((a, b) => ((a.brokenSince ?? '') < (b.brokenSince ?? '') ? 1 : -1));
  return html`<section class="broken" aria-labelledby="broken">
    <h2 id="broken">Failing pipelines</h2>
    <ul>${failing.slice(0, 6).map((pipeline) => {
      const failed = pipeline.runs.find((run) => ['failed', 'timeout', 'infrafailed'].includes(run.status));
      return html`<li><a href=${buildPath('runs', failed?.id ?? '')}><${StatusIcon} status="failed" />
        <span class="name">${sanitize(pipeline.repository || pipeline.namespace)} <span class="muted">${sanitize(pipeline.name)}</span></span>
        <small><${RelativeTime} time=${pipeline.brokenSince} /></small></a></li>`;
    })}</ul>
    ${failing.length > 6 && html`<a class="rest" href="/wall">${failing.length - 6} more</a>`}
  </section>`;
}

/** @param {{ params: URLSearchParams, repository: string }} props */
function Filters({ params, repository }) {
  const moreFilters = MORE_FILTERS.filter(([name]) => !repository || !['repository', 'ns'].includes(name));
  const state = connection.use().state;
  const [isExpanded, setExpanded] = useState(false);
  const hasMoreFilters = moreFilters.some(([name]) => params.has(name));
  const applyFilter = (/** @type {any} */ event) => {
    const next = new URLSearchParams(params);
    next.set(event.target.name, event.target.value);
    for (const [name, value] of [...next]) if (!value) next.delete(name);
    navigate(location.pathname + (next.size ? `?${next}` : ''), { replace: true });
  };
  // The URL gets the search text only after a delay. Until then, a redraw must not reset the field to the URL's text.
  const [typedText, setTypedText] = useState(/** @type {string | undefined} */ (undefined));
  const debounceTimer = useRef(/** @type {ReturnType<typeof setTimeout> | undefined} */ (undefined));
  useEffect(() => () => clearTimeout(debounceTimer.current), []);
  const applyFilterDebounced = (/** @type {any} */ event) => {
    setTypedText(event.target.value);
    clearTimeout(debounceTimer.current);
    debounceTimer.current = setTimeout(() => {
      applyFilter(event);
      setTypedText(undefined);
    }, 250);
  };
  const statuses = [['', 'Any status'], ['failed,timeout,infrafailed', 'Failed'], ['running', 'Running'], ['pending', 'Waiting'], ['succeeded', 'Succeeded'], ['cancelled', 'Cancelled']];
  return html`<form class="filters" role="search" onSubmit=${(/** @type {Event} */ event) => event.preventDefault()}>
    <input name="q" type="search" placeholder="Search title, branch, commit, author" aria-label="Search runs" value=${typedText ?? params.get('q') ?? ''} onInput=${applyFilterDebounced} />
    <select name="status" aria-label="Status" value=${params.get('status') ?? ''} onChange=${applyFilter}>
      ${statuses.map(([value, label]) => html`<option value=${value}>${label}</option>`)}</select>
    ${!hasMoreFilters && html`<button type="button" aria-expanded=${isExpanded} onClick=${() => setExpanded(!isExpanded)}>More filters</button>`}
    ${hasMoreFilters && html`<button type="button" onClick=${() => navigate(unfilteredUrl())}>Clear filters</button>`}
    <span class="live is-${state}" role="status">${state === 'live' ? 'live' : ''}</span>
    ${(isExpanded || hasMoreFilters) && html`<div class="more-filters" onFocusIn=${() => setExpanded(true)}>${moreFilters.map(([name, label, type]) => html`<label>${label}
      <input name=${name} type=${type} value=${params.get(name) ?? ''} onChange=${applyFilter} autocapitalize="off" /></label>`)}</div>`}
  </form>`;
}

/** @param {{ list: LoadedRuns, loadMore: () => void }} props */
function RunRows({ list, loadMore }) {
  const listElement = useRef(/** @type {HTMLElement | null} */ (null));
  /** The heights of a run and of a heading in pixels. The style sheet can change them. */
  const heights = useRef([40, 40]);
  // The first render contains only the visible rows. The extra rows are added after the first paint.
  const [range, setRange] = useState(() => [0, Math.ceil(innerHeight / heights.current[0])]);
  const rows = useMemo(() => groupByCommit(list.runs), [list.runs]);
  const total = rows.length;
  /** Returns the distance from the top of the list to a row, or to the end of the list for `total`. */
  const offsetOf = (/** @type {number} */ index) => {
    const headings = rows[index]?.headingsBefore ?? (total && rows[total - 1].headingsBefore + Number(rows[total - 1].hasHeading));
    return index * heights.current[0] + headings * heights.current[1];
  };
  /** The ID and offset of the first visible run, which keeps its position when the list changes. */
  const anchor = useRef({ id: '', offset: 0 });

  const updateRange = () => {
    const element = listElement.current;
    if (!element) return;
    const style = getComputedStyle(element);
    heights.current = ['--row', '--commit-row'].map((name) => parseFloat(style.getPropertyValue(name)));
    const scrolledPixels = Math.max(0, -element.getBoundingClientRect().top);
    const index = Math.max(0, rows.findLastIndex((_, position) => offsetOf(position) <= scrolledPixels));
    anchor.current = { id: scrolledPixels ? rows[index]?.run.id ?? '' : '', offset: offsetOf(index) };
    const from = Math.max(0, index - OVERSCAN_ROWS);
    const to = index + Math.ceil(innerHeight / heights.current[0]) + OVERSCAN_ROWS;
    // Small movements do not change the range, which avoids rendering on every scroll event.
    setRange((previous) => (Math.abs(previous[0] - from) < OVERSCAN_ROWS / 2 && Math.abs(previous[1] - to) < OVERSCAN_ROWS / 2 ? previous : [from, to]));
    if (to + 50 >= total) loadMore();
  };

  useLayoutEffect(() => {
    const previous = historyState.get('top');
    if (previous) {
      updateRange();
      requestAnimationFrame(() => { scrollTo(0, previous); updateRange(); });
    }
  }, []);
  useLayoutEffect(() => {
    // Compensate for runs that were inserted above the viewport, so that the visible rows do not move.
    const { id, offset } = anchor.current;
    const index = id ? rows.findIndex(({ run }) => run.id === id) : -1;
    if (index < 0 || offsetOf(index) <= offset) return;
    scrollBy(0, offsetOf(index) - offset);
    anchor.current.offset = offsetOf(index);
  }, [list.runs]);
  useEffect(() => {
    let isFramePending = false;
    /** @type {ReturnType<typeof setTimeout> | undefined} */
    let saveTimer;
    const onScroll = () => {
      clearTimeout(saveTimer);
      saveTimer = setTimeout(() => historyState.save({ top: scrollY }), 100);
      if (isFramePending) return;
      isFramePending = true;
      requestAnimationFrame(() => { isFramePending = false; updateRange(); });
    };
    updateRange();
    addEventListener('scroll', onScroll, { passive: true });
    addEventListener('resize', onScroll);
    return () => {
      clearTimeout(saveTimer);
      removeEventListener('scroll', onScroll);
      removeEventListener('resize', onScroll);
    };
  }, [list]);

  const waiting = new Map(waitingItems.use().map((item) => [item.runId, item]));
  const [from, to] = [Math.min(range[0], total), Math.min(range[1], total)];
  const padding = { paddingTop: `${offsetOf(from)}px`, paddingBottom: `${offsetOf(total) - offsetOf(to)}px` };
  return html`
    <ol class="runs" ref=${listElement} style=${padding} onPointerDown=${prefetchRun} aria-label="Runs by commit, newest first">
      ${rows.slice(from, to).map(({ run, hasHeading }) => html`<${RunRow} key=${run.id} run=${run} wait=${waiting.get(run.id)} hasHeading=${hasHeading} />`)}
    </ol>
    <p class="muted foot">${list.next ? `${formatCount(total)} runs loaded. Scroll down to load more.` : pluralize(total, 'run')}</p>`;
}

/**
 * Starts fetching a run when the mouse button is pressed, so that the data is ready by the time of the click.
 * @param {PointerEvent} event
 */
function prefetchRun(event) {
  const link = /** @type {HTMLAnchorElement | null} */ (/** @type {HTMLElement} */ (event.target).closest('.runs li > a'));
  if (link && event.pointerType === 'mouse') getShared(`/v1${link.pathname}/tasks`, 500).catch(() => {});
}

/** The status to display for a waiting run, by what the run is waiting for. */
const WAIT_STATUSES = { release: 'held', agent: 'waiting', quota: 'waiting', storage: 'waiting', runs: 'waiting' };

/** @param {{ run: Run, wait?: import('api').components['schemas']['WaitingView'], hasHeading: boolean }} props */
function RunRow({ run, wait, hasHeading }) {
  const { succeeded = 0, failed = 0, skipped = 0, running = 0 } = run.tasks ?? {};
  // While other tasks of the run are running, the reason for a wait is only shown if the run needs an approval.
  const waitReason = wait && !isFinished(run.status) && (!running || wait.waitsFor === 'approval') ? shortenWaitReason(wait.why) : '';
  const status = (waitReason && !run.needsApproval && WAIT_STATUSES[/** @type {keyof typeof WAIT_STATUSES} */ (wait?.waitsFor)]) || runStatus(run);
  const previous = useRef(status);
  const isChanged = previous.current !== status;
  const taskCounts = [['succeeded', succeeded], ['failed', failed], ['running', running], ['skipped', skipped]];
  return useMemo(() => html`<li data-run=${run.id} class=${run.commit ? undefined : 'is-single'}>${hasHeading && html`<${CommitHeading} run=${run} />`}<a href=${buildPath('runs', run.id)}>
    <span class=${isChanged ? 'flash is-changed' : 'flash'} key=${status}><${StatusBadge} status=${status} /></span>
    <b class="name">${runLabel(run)}</b>
    <small class="name origin muted">${!run.commit && run.title && `${sanitize(run.title)} · `}${describeOrigin(run)}</small>
    <span class="what muted">${run.failedTask && run.failedTask !== run.name ? html`<b>${sanitize(run.failedTask)} failed</b>` : run.reason === 'CouldntGetPipeline' ? html`<b>could not start</b>` : waitReason || null}</span>
    <span class="counts">${taskCounts.filter(([, taskCount]) => taskCount).map(([taskStatus, taskCount]) => html`<span><${StatusIcon} status=${taskStatus} />${taskCount}</span>`)}</span>
    <span class="took"><${Duration} from=${run.startedAt} to=${run.endedAt} ms=${run.durationMs} /></span>
    <span class="when"><${RelativeTime} time=${run.createdAt} /></span>
  </a></li>`, [run, status, waitReason, hasHeading]);
}
