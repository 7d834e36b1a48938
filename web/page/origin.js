// Shows where a run comes from: its repository, branch, commit, author and pull request.

import { html } from './base.js';
import { sanitize } from './format.js';
import { repositoryUrl, runLabel } from './pipeline.js';

/** @typedef {import('./api.js').Run} Run */

const PIPELINES_AS_CODE_PREFIX = 'pipelinesascode.tekton.dev/';
/** Number of characters of a commit ID that are shown. */
const SHORT_COMMIT_LENGTH = 7;

/**
 * The labels of runs that no Git event has started, by the kind of their origin.
 * @type {Record<string, string | undefined>}
 */
const STARTER_LABELS = { person: 'manual', token: 'manual', anonymous: 'manual', schedule: 'scheduled', listener: 'triggered', rerun: 'rerun' };

/** @param {string} branch */
export const formatBranch = (branch) => sanitize(branch.replace(/^refs\/(tags|heads)\//, (_, kind) => (kind === 'tags' ? 'tag ' : '')));

/**
 * Links to a page of the Git server. Only the text is shown if the URL does not use HTTP or HTTPS.
 * @param {{ url?: string, label?: string, children: unknown }} props
 */
export function ExternalLink({ url = '', label, children }) {
  if (!/^https?:\/\//.test(url)) return children;
  return html`<a href=${url} aria-label=${label} rel="noopener noreferrer" target="_blank">${children}</a>`;
}

/**
 * Shows the repository or namespace, the number, branch, commit and author in a row of the list of runs.
 * @param {{ run: Run, showsRepository: boolean }} props
 */
export function OriginLine({ run, showsRepository }) {
  const parts = [runLabel(run), run.repository && STARTER_LABELS[run.origin?.kind ?? ''], formatBranch(run.branch ?? ''), sanitize(run.commit?.slice(0, SHORT_COMMIT_LENGTH)), sanitize(run.author)];
  return html`<span class="origin muted">${showsRepository && html`<b>${sanitize(run.repository || run.namespace)}</b> `}${parts.filter(Boolean).join(' · ')}</span>`;
}

/**
 * Shows the number of a run's pull request in the list of runs, with a link to the request.
 * @param {{ run: Run }} props
 */
export function PullRequestLink({ run }) {
  return html`<span class="pull-request"><${ExternalLink} url=${run.pullRequestUrl} label="Pull request ${run.pullRequest}">PR #${run.pullRequest}<//></span>`;
}

/**
 * Shows the origin in the header of a run's page. The repository links to its page.
 * @param {{ run: Run, annotations: Record<string, string> }} props
 */
export function OriginFacts({ run, annotations }) {
  const annotation = (/** @type {string} */ name) => annotations[PIPELINES_AS_CODE_PREFIX + name] ?? '';
  const commit = (run.commit ?? '').slice(0, SHORT_COMMIT_LENGTH);
  const author = run.author;
  /** @type {Record<string, string | undefined>} */
  const prefixes = { person: '', token: '', schedule: 'the schedule ', listener: 'the listener ' };
  const starter = run.origin?.name && prefixes[run.origin.kind]?.concat(run.origin.name);
  const targetBranch = run.pullRequest ? annotation('branch') : '';
  // For a pull request, the annotation `sha-url` contains the URL of the request instead of the commit.
  const commitUrl = run.commitUrl || (run.pullRequest ? '' : annotation('sha-url'));
  const requestUrl = run.pullRequestUrl || annotation('sha-url');
  return html`
    <span>${run.repository ? html`<a href=${repositoryUrl(run.repository)}>${sanitize(run.repository)}</a>` : sanitize(run.namespace)}</span>
    <span><b>${runLabel(run)}</b></span>
    ${run.pullRequest ? html`<span><${ExternalLink} url=${requestUrl}>Pull request ${run.pullRequest}<//></span>` : null}
    ${run.branch && html`<span>${formatBranch(run.branch)}${targetBranch && ` into ${sanitize(targetBranch)}`}</span>`}
    ${commit && html`<span><${ExternalLink} url=${commitUrl}>${sanitize(commit)}<//></span>`}
    ${author && html`<span>by ${sanitize(author)}</span>`}
    ${starter && html`<span>started by ${sanitize(starter)}</span>`}`;
}
