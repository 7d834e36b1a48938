// The first page: the user's pull requests, and all repositories with the health of their main branches.

import { html, useEffect, useState } from './base.js';
import { buildQuery, isSignedOut } from './api.js';
import { RelativeTime } from './clocks.js';
import { Command, Pending, SearchField, WithCode, currentUser, useApi, useTitle } from './components.js';
import { pluralize, sanitize } from './format.js';
import { History } from './history.js';
import { Page } from './loader.js';
import { repositoryUrl, runTitle } from './pipeline.js';
import { currentRoute, navigate } from './route.js';
import { StatusBadge, shortenVerdict } from './states.js';

/** @typedef {import('api').components['schemas']['RepositorySummary']} Repository */

/** The interval at which the list is updated, in milliseconds. */
const POLL_INTERVAL = 5000;
/** The number of rows until the user chooses to show all. */
const INITIAL_ROWS = 50;
const MAX_OWN_REQUESTS = 10;

/** @param {Repository} repository */
const failingPipelines = (repository) => repository.pipelines.filter((pipeline) => pipeline.lastResult === 'failed');

/** @param {Repository} repository */
const isFailing = (repository) => repository.head?.state === 'failed' || failingPipelines(repository).length > 0;

/**
 * Shows the state of a repository's main branch. Successes of earlier commits only count if the head is unknown.
 * @param {{ repository: Repository }} props
 */
export function MainBranchHealth({ repository }) {
  if (isFailing(repository)) return html`<${StatusBadge} status="failed" label="Failing" />`;
  const { head, pipelines, lastActivityAt } = repository;
  if (head ? head.state === 'passed' : pipelines.some((pipeline) => pipeline.lastResult)) return html`<${StatusBadge} status="passed" label="Passing" />`;
  // If no pipeline runs on the main branch, an unchecked head is no reason for concern.
  if (!pipelines.length && lastActivityAt && (head?.state ?? 'unchecked') === 'unchecked') return html`<${StatusBadge} status="skipped" label="No pipeline" />`;
  return html`<${StatusBadge} status=${head?.state ?? 'skipped'} label=${head ? undefined : 'No result'} />`;
}

/** Sorts failing repositories first, and otherwise by the latest activity. @param {Repository} a @param {Repository} b */
const compareByUrgency = (a, b) => Number(isFailing(b)) - Number(isFailing(a))
  || Date.parse(b.lastActivityAt ?? '1970') - Date.parse(a.lastActivityAt ?? '1970');

/** @param {string} operation */
function useIsPermitted(operation) {
  const user = currentUser.use();
  return Boolean(user && !user.mayNot[operation]);
}

export function HomePage() {
  const pageToken = currentRoute.use().query.get('pageToken') ?? '';
  const response = useApi(`/v1/repository-summaries${buildQuery({ pageToken })}`, { interval: POLL_INTERVAL });
  const [filter, setFilter] = useState('');
  const [showsAll, setShowsAll] = useState(false);
  const canConnect = useIsPermitted('addRepository');
  const seesConnections = useIsPermitted('listConnections');
  useTitle('Repositories');
  if (!response.data) return html`<${Pending} ...${response} />`;
  /** @type {import('api').components['schemas']['RepositorySummaries']} */
  const { repositories, nextPageToken } = response.data;
  if (!repositories.length && !pageToken) return html`<${FirstSteps} />`;
  const words = filter.toLowerCase().split(/\s+/);
  const matches = repositories.filter(({ namespace, name }) => words.every((word) => `${namespace}/${name}`.includes(word))).sort(compareByUrgency);
  const shown = matches.slice(0, showsAll ? undefined : INITIAL_ROWS);
  const failingCount = matches.filter(isFailing).length;
  return html`<${OwnPullRequests} /><div class="heading"><h1>${isSignedOut.get() ? 'Public repositories' : 'Repositories'}</h1>
      ${canConnect && html`<a class="button" href="/connect">Connect a repository</a>`}
      ${seesConnections && html`<a class="button" href="/connections">Connections</a>`}</div>
    ${seesConnections && html`<${ConnectionWarnings} />`}
    <${SearchField} label="Filter by name or namespace" value=${filter} onInput=${setFilter} />
    <ul class="repositories">${shown.map((repository) => html`<${RepositoryRow} key=${repository.name} repository=${repository} />`)}</ul>
    <p class="muted foot" role="status">${matches.length ? pluralize(matches.length, 'repository', 'repositories') : 'No repository matches the filter'}${failingCount > 0 && `, ${failingCount} failing`}</p>
    ${shown.length < matches.length && html`<button onClick=${() => setShowsAll(true)}>Show all</button>`}
    ${nextPageToken && html`<p class="foot"><a href="/repositories${buildQuery({ pageToken: nextPageToken })}">More repositories</a></p>`}`;
}

function OwnPullRequests() {
  const { data, error } = useApi(currentUser.use()?.name ? `/v1/pull-requests?author=@me&limit=${MAX_OWN_REQUESTS}` : '', { interval: POLL_INTERVAL });
  return !error && data?.pullRequests.length > 0 && html`<section class="own" aria-label="Your pull requests"><h2>Your pull requests</h2>
    <${Page} name="pulls" verdicts=${data.pullRequests} showsRepository=${true} />
    ${data.isTruncated && html`<p class="muted foot">These changed last. The pages of the repositories list the others.</p>`}</section>`;
}

/** Shows the problems of connections, such as an expiring token. */
function ConnectionWarnings() {
  /** @type {import('api').components['schemas']['Connection'][]} */
  const connections = useApi('/v1/connections').data?.connections ?? [];
  return connections.flatMap(({ name, warnings }) => warnings.map((warning) => html`<p class="notice is-wait">
    <a href="/connections">Connection ${sanitize(name)}</a>: <${WithCode} text=${sanitize(warning)} /></p>`));
}

/** @param {{ repository: Repository }} props */
function RepositoryRow({ repository }) {
  const failing = failingPipelines(repository);
  const [latest] = (failing.length ? failing : repository.pipelines).flatMap((pipeline) => pipeline.run ?? []).sort((a, b) => (a.id < b.id ? 1 : -1));
  // The bars belong to a failing pipeline, or else to the one with the most results.
  const [charted] = (failing.length ? failing : repository.pipelines).toSorted((a, b) => b.recentResults.length - a.recentResults.length);
  const idleText = repository.lastActivityAt ? 'Only pull requests, tags or other branches have runs' : 'No runs yet';
  // The title of an earlier run would not explain a head that has no run.
  const state = repository.head?.state;
  const headProblem = !failing.length && (state === 'failed' || (state === 'unchecked' && latest)) && shortenVerdict(repository.head?.description ?? '');
  return html`<li data-repository=${repository.name}><a href=${repositoryUrl(repository.name)}>
    <${MainBranchHealth} repository=${repository} />
    <span class="name"><b>${sanitize(repository.name)}</b> <small class="muted">${sanitize(repository.namespace)}${repository.public && ' · public'}</small></span>
    <span class="name what muted">${failing.length > 0 && html`<b>${sanitize(failing.map((pipeline) => pipeline.name).join(', '))} failed</b> · `}${headProblem || (latest ? runTitle(latest) : idleText)}</span>
    ${charted?.lastResult && html`<${History} pipeline=${charted} />`}
    <span class="active">${repository.running > 0 && html`<${StatusBadge} status="running" label="${repository.running} in progress" />`}</span>
    <span class="when muted">${repository.lastActivityAt && html`<${RelativeTime} time=${repository.lastActivityAt} />`}</span></a></li>`;
}

/** The page of a cluster without repositories. If the cluster has runs, the address `/` opens their list instead. */
function FirstSteps() {
  const isStartPage = currentRoute.use().page === '';
  const { data, error } = useApi('/v1/runs?pageSize=1', { interval: POLL_INTERVAL });
  const opensRuns = isStartPage && data?.runs.length > 0;
  useEffect(() => {
    if (opensRuns) navigate('/runs', { replace: true });
  }, [opensRuns]);
  if (opensRuns || !(data || error)) return html`<${Pending} />`;
  return html`<h1>Repositories</h1><${NextSteps} text="No repositories yet." />`;
}

/**
 * Explains how to get the first run, as far as the user's role permits.
 * @param {{ text: string }} props
 */
export function NextSteps({ text }) {
  const canConnect = useIsPermitted('addRepository');
  const user = currentUser.use();
  return html`<div class="notice">
    <p><b>${text}</b> A connected repository starts its pipelines for each push and pull request.</p>
    ${canConnect ? html`<p><a class="button strong" href="/connect">Connect a repository</a></p>` : user && html`<p>Ask an operator of your team, or an admin, to connect one.</p>`}
    ${user && !user.mayNot.submitRun && html`<p>You can also start a run without a repository:</p><${Command} text="tenon run --server ${location.origin} -f pipeline.yaml" />`}
  </div>`;
}
