// The tabs of a repository that list its recent branches and tags with their newest runs, and its pull requests.

import { html } from './base.js';
import { buildQuery } from './api.js';
import { RelativeTime } from './clocks.js';
import { Pending, useApi } from './components.js';
import { sanitize } from './format.js';
import { pullRequestUrl, repositoryUrl, runLabel, runTitle } from './pipeline.js';
import PullRequestList from './pulls.js';
import { buildPath } from './route.js';
import { StatusBadge, runStatus } from './states.js';

/** @typedef {import('api').components['schemas']} Schemas */
/** @typedef {{ details: Schemas['RepositoryDetails'], repository: Schemas['RepositorySummary'], tab: string }} TabProps */

/** The maximum number of open pull requests that the server lists. */
const MAX_OPEN_REQUESTS = 200;

/** @param {TabProps} props */
export default function RefsTab(props) {
  return html`<${props.tab === 'branches' ? Branches : PullRequests} ...${props} />
    ${props.details.more && html`<p class="muted foot">Only recent activity is listed. <a href=${repositoryUrl(props.repository.name)}>Search the runs</a> for more.</p>`}`;
}

/** @param {TabProps} props */
function Branches({ details: { branches, tags }, repository }) {
  const renderList = (/** @type {Schemas['RefSummary'][]} */ refs, /** @type {string} */ prefix) => html`<ul class="refs">${refs.map((ref) => html`
    <${RefRow} key=${ref.name} runs=${ref.runs} heading=${ref.name} href=${repositoryUrl(repository.name) + buildQuery({ branch: prefix + ref.name })}
      facts=${ref.runs[0] && runTitle(ref.runs[0])} />`)}</ul>`;
  return html`<h2>Recent branches</h2>
    ${branches.length ? renderList(branches, '') : html`<div class="notice"><p>No branch has runs yet. Push a commit with a pipeline in <code>.tekton/</code>.</p></div>`}
    ${tags.length > 0 && html`<h2>Recent tags</h2>${renderList(tags, 'refs/tags/')}`}`;
}

/** @param {TabProps} props */
function PullRequests({ details: { pullRequests }, repository }) {
  const response = useApi(`/v1/pull-requests${buildQuery({ repository: repository.name, limit: MAX_OPEN_REQUESTS })}`, { interval: 5000 });
  if (!response.data) return html`<${Pending} ...${response} />`;
  /** @type {Schemas['ListPullRequestsResponse']} */
  const { pullRequests: open, isTruncated } = response.data;
  const earlier = pullRequests.filter(({ pullRequest, state }) => (state ?? 'closed') === 'closed' && !open.some((verdict) => verdict.pullRequest?.number === pullRequest));
  const earlierRows = earlier.map(({ name, pullRequest, state, runs }) => html`
    <${RefRow} key=${pullRequest} runs=${runs.filter((run) => run.commit === runs[0].commit)} heading=${runs[0] ? runTitle(runs[0]) : name} href=${pullRequestUrl(repository.name, pullRequest ?? 0)}
      facts=${html`${state && html`<span class="tag">Merged or closed</span> `}PR #${pullRequest} · ${sanitize(name)}`} />`);
  return html`<h2>Open pull requests</h2>
    ${response.error && html`<${Pending} ...${response} />`}
    ${open.length
      ? html`<${PullRequestList} verdicts=${open} />`
      : html`<div class="notice"><p>No pull request is open. Open one to start the pipelines whose <code>on-event</code> contains <code>pull_request</code>.</p></div>`}
    ${isTruncated && html`<p class="muted foot">Only the ${MAX_OPEN_REQUESTS} pull requests that changed last are listed.</p>`}
    ${earlier.length > 0 && html`<h2>Earlier pull requests</h2><ul class="refs">${earlierRows}</ul>`}`;
}

/**
 * Shows a branch, tag, pull request or pipeline with links to its newest runs.
 * @param {{ heading: string, href: string, facts: unknown, runs: Schemas['Run'][] }} props
 */
export function RefRow({ heading, href, facts, runs }) {
  return html`<li>
    <span><a class="name" href=${href}>${sanitize(heading)}</a><small class="name muted">${facts}${runs[0]?.author && ` · ${sanitize(runs[0].author)}`}</small></span>
    <span class="chips">${runs.map((run) => html`<a key=${run.id} href=${buildPath('runs', run.id)}><${StatusBadge} status=${runStatus(run)} short=${true} />${runLabel(run)}</a>`)}</span>
    <span class="when muted">${runs[0] && html`<${RelativeTime} time=${runs[0].createdAt} />`}</span></li>`;
}
