// The tabs of a repository that list its recent branches, tags and pull requests with their newest runs.

import { html } from './base.js';
import { buildQuery } from './api.js';
import { RelativeTime } from './clocks.js';
import { useApi } from './components.js';
import { sanitize } from './format.js';
import { ExternalLink } from './origin.js';
import { repositoryUrl, runLabel, runTitle } from './pipeline.js';
import { buildPath, currentRoute } from './route.js';
import { StatusBadge, runStatus } from './states.js';

/** @typedef {import('api').components['schemas']} Schemas */
/** @typedef {{ details: Schemas['RepositoryDetails'], repository: Schemas['RepositorySummary'], tab: string }} TabProps */

/** @type {Record<string, string | undefined>} */
const PULL_REQUEST_STATES = { open: 'Open', draft: 'Draft', closed: 'Merged or closed' };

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
  /** @type {Schemas['WaitingItem'][]} */
  const waiting = useApi(repository.isMember ? `/v1/waiting${buildQuery({ namespace: repository.namespace })}` : '', { interval: 5000 }).data?.items ?? [];
  const held = waiting.filter((item) => item.pullRequest?.repository === repository.name);
  const heldRows = held.map(({ pullRequest, title, since }) => html`<li key="held ${pullRequest?.number}">
    <span><a class="name" href="/inbox${buildQuery({ repository: repository.name, request: pullRequest?.number })}">${sanitize(title) || 'Pull request'}</a>
      <small class="name muted">PR #${pullRequest?.number} · ${sanitize(pullRequest?.author)}</small></span>
    <${StatusBadge} status="approval" /><span class="when muted"><${RelativeTime} time=${since} /></span></li>`);
  const openFirst = pullRequests.toSorted((a, b) => Number(a.state === 'closed') - Number(b.state === 'closed'));
  const rows = openFirst.map(({ name, pullRequest, state, runs }) => html`
    <${RefRow} key=${pullRequest} runs=${runs} heading=${runs[0] ? runTitle(runs[0]) : name} href=${repositoryUrl(repository.name) + buildQuery({ pullRequest: pullRequest ?? undefined })}
      facts=${html`${state && html`<span class="tag is-${state}">${PULL_REQUEST_STATES[state]}</span> `}<${ExternalLink} url=${runs[0]?.pullRequestUrl}>PR #${pullRequest}<//> · ${sanitize(name)}`} />`);
  // Visitors arrive from the commit status of a waiting pull request, but cannot list such pull requests.
  const linkedNumber = Number(currentRoute.use().query.get('request'));
  const awaitsApproval = !repository.isMember && linkedNumber > 0;
  const hasRuns = pullRequests.some(({ pullRequest }) => pullRequest === linkedNumber);
  return html`<h2>Recent pull requests</h2>
    ${awaitsApproval && (hasRuns
      ? html`<p class="muted">Each new commit of pull request ${linkedNumber} needs the approval of a maintainer before its runs appear.</p>`
      : html`<div class="notice is-wait"><p>The runs of pull request ${linkedNumber} appear here after a maintainer has approved its latest commit.</p></div>`)}
    ${heldRows.length + rows.length
      ? html`<ul class="refs">${heldRows}${rows}</ul>`
      : !awaitsApproval && html`<div class="notice"><p>No pull request has runs yet. Open one to start the pipelines whose <code>on-event</code> contains <code>pull_request</code>.</p></div>`}`;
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
