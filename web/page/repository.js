// The page of a repository: its heading, its tabs and its runs. The other tabs are loaded on demand.

import { html } from './base.js';
import { buildQuery, isSignedOut } from './api.js';
import { NotFound, Pending, Tabs, useApi, useDenialReason, useTitle } from './components.js';
import { sanitize } from './format.js';
import { History } from './history.js';
import { MainBranchHealth } from './home.js';
import { Page } from './loader.js';
import { commitUrl, repositoryUrl } from './pipeline.js';
import { buildPath, currentRoute } from './route.js';
import { RunList } from './runs.js';

/** @typedef {import('api').components['schemas']['RepositoryDetails']} RepositoryDetails */

/** The tabs with their part of the address and their entry in `PAGE_MODULES`. Readers see only the public ones. */
const TABS = [
  { path: '', label: 'Runs', page: '', isPublic: true },
  { path: 'branches', label: 'Branches', page: 'refs', isPublic: true },
  { path: 'pull-requests', label: 'Pull requests', page: 'refs', isPublic: true },
  { path: 'pipelines', label: 'Pipelines', page: 'start' },
  { path: 'trends', label: 'Trends', page: 'trends' },
  { path: 'schedules', label: 'Schedules', page: 'schedules' },
  { path: 'settings', label: 'Settings', page: 'settings' },
];

/** The maximum number of pipelines whose results are shown above the runs. */
const MAX_HISTORIES = 8;

export default function RepositoryPage() {
  const [name, tabPath = ''] = currentRoute.use().parts;
  const response = useApi(buildPath('v1', 'repositories', name, 'summary'), { interval: 5000 });
  /** @type {RepositoryDetails | undefined} */
  const details = response.data;
  const repository = details?.repository;
  const tabs = TABS.filter((tab) => tab.isPublic || (repository?.isMember ?? !isSignedOut.get()));
  const tab = tabs.find((candidate) => candidate.path === tabPath);
  useTitle(tab?.path ? `${tab.label} · ${name}` : name);
  if (response.error?.status === 404) {
    return html`<${NotFound} text="There is no repository named ${sanitize(name)}, or you have no access to it.">
      <p>A removed repository keeps <a href="/runs${buildQuery({ repository: name })}">its runs</a>.</p><//>`;
  }
  if (!tab) return html`<${NotFound} />`;
  // The list of runs does not wait for the summary.
  const content = tab.page
    ? details && html`<${Page} key="${name}/${tab.path}" name=${tab.page} details=${details} repository=${repository} tab=${tab.path} />`
    : html`<${RunList} key=${name} repository=${name} empty=${repository && html`<${NoRuns} repository=${repository} />`} />`;
  return html`<div class="heading"><h1>${sanitize(name)}</h1>
      ${repository && html`<span class="health muted"><${MainBranchHealth} repository=${repository} /> on ${repository.head ? html`<a href=${commitUrl(name, repository.head.commit)}>the main branch</a>` : 'the main branch'}</span>
        <span class="muted">Namespace ${sanitize(repository.namespace)}${repository.public && ' · public'}</span>`}</div>
    ${repository?.statusError && html`<div class="notice is-bad" role="alert">
      <p><b>The Git server rejects commit statuses, so it may show outdated results.</b></p>
      <p>Tenon ${sanitize(repository.statusError)}.</p>
      <p>It keeps trying. You can replace the token in the <a href=${repositoryUrl(name, 'settings')}>settings</a>.</p></div>`}
    <${Tabs} label="Repository" links=${tabs.map((link) => ({ href: repositoryUrl(name, link.path), label: link.label, isCurrent: link === tab }))} />
    ${!tab.page && repository && html`<${Histories} repository=${repository} />`}
    ${content || html`<${Pending} ...${response} />`}`;
}

/**
 * Shows the recent results of the main branch, with the failing pipelines first.
 * @param {{ repository: RepositoryDetails['repository'] }} props
 */
function Histories({ repository: { name, pipelines } }) {
  const ended = pipelines.filter((pipeline) => pipeline.lastResult).sort((a, b) => a.lastResult.localeCompare(b.lastResult));
  if (!ended.length) return null;
  return html`<ul class="histories" aria-label="Recent results on the main branch">${ended.slice(0, MAX_HISTORIES).map((pipeline) => html`<li key=${pipeline.name}>
      <a href=${repositoryUrl(name) + buildQuery({ pipeline: pipeline.name, branch: pipeline.run.branch })}><${History} pipeline=${pipeline} /></a></li>`)}
    ${ended.length > MAX_HISTORIES && html`<li><a href=${repositoryUrl(name, 'branches')}>${ended.length - MAX_HISTORIES} more</a></li>`}</ul>`;
}

/** @param {{ repository: RepositoryDetails['repository'] }} props */
function NoRuns({ repository: { name, namespace, isMember } }) {
  const canStart = !useDenialReason(namespace)('startRepositoryRun');
  return html`<div class="notice">
    <p><b>No runs yet.</b> A push starts the pipelines in <code>.tekton/</code>. To write them, run <code>tenon init</code> in a clone.</p>
    ${isMember && html`<p>${canStart && html`<a href=${repositoryUrl(name, 'pipelines')}>Start a pipeline by hand</a> · `}
      <a href=${repositoryUrl(name, 'settings')}>See why a push started nothing</a></p>`}
  </div>`;
}
