// Shows where a run comes from: its repository, branch, commit, author and pull request.

import { html } from './base.js';
import { buildQuery } from './api.js';
import { sanitize } from './format.js';

/** @typedef {import('./api.js').Run} Run */

const PIPELINES_AS_CODE_PREFIX = 'pipelinesascode.tekton.dev/';
/** Number of characters of a commit ID that are shown. */
const SHORT_COMMIT_LENGTH = 7;

/** @param {string} branch */
export const formatBranch = (branch) => sanitize(branch.replace(/^refs\/(tags|heads)\//, (_, kind) => (kind === 'tags' ? 'tag ' : '')));

/** @param {Run} run */
export const hasOrigin = (run) => Boolean(run.repository || run.branch || run.commit || run.pullRequest);

/**
 * Links to a page of the Git server. Only the text is shown if the URL does not use HTTP or HTTPS.
 * @param {{ url?: string, label?: string, children: unknown }} props
 */
function ExternalLink({ url = '', label, children }) {
  if (!/^https?:\/\//.test(url)) return children;
  return html`<a href=${url} aria-label=${label} rel="noopener noreferrer" target="_blank">${children}</a>`;
}

/**
 * Shows the repository, branch, commit and author in a row of the list of runs.
 * @param {{ run: Run }} props
 */
export function OriginLine({ run }) {
  const parts = [formatBranch(run.branch ?? ''), sanitize(run.commit?.slice(0, SHORT_COMMIT_LENGTH)), sanitize(run.author)];
  return html`<span class="origin muted">${run.repository && html`<b>${sanitize(run.repository)}</b> `}${parts.filter(Boolean).join(' · ')}</span>`;
}

/**
 * Shows the number of a run's pull request in the list of runs, with a link to the request.
 * @param {{ run: Run }} props
 */
export function PullRequestLink({ run }) {
  return html`<span class="pull-request"><${ExternalLink} url=${run.pullRequestUrl} label="Pull request ${run.pullRequest}">PR #${run.pullRequest}<//></span>`;
}

/**
 * Shows the origin in the header of a run's page. The repository links to the list of its runs.
 * @param {{ run: Run, annotations: Record<string, string> }} props
 */
export function OriginFacts({ run, annotations }) {
  const annotation = (/** @type {string} */ name) => annotations[PIPELINES_AS_CODE_PREFIX + name] ?? '';
  const commit = (run.commit ?? '').slice(0, SHORT_COMMIT_LENGTH);
  const author = run.author;
  const starter = run.origin?.name && { person: '', token: '', schedule: 'the schedule ' }[run.origin.kind]?.concat(run.origin.name);
  const targetBranch = run.pullRequest ? annotation('branch') : '';
  // For a pull request, the annotation `sha-url` contains the URL of the request instead of the commit.
  const [commitUrl, requestUrl] = run.pullRequest ? ['', run.pullRequestUrl || annotation('sha-url')] : [annotation('sha-url'), ''];
  return html`
    ${run.repository && html`<span><a href="/${buildQuery({ repository: run.repository })}">${sanitize(run.repository)}</a></span>`}
    ${run.pullRequest ? html`<span><${ExternalLink} url=${requestUrl}>Pull request ${run.pullRequest}<//></span>` : null}
    ${run.branch && html`<span>${formatBranch(run.branch)}${targetBranch && ` into ${sanitize(targetBranch)}`}</span>`}
    ${commit && html`<span><${ExternalLink} url=${commitUrl}>${sanitize(commit)}<//></span>`}
    ${author && html`<span>by ${sanitize(author)}</span>`}
    ${starter && html`<span>started by ${sanitize(starter)}</span>`}`;
}
