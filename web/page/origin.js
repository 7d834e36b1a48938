// Shows where a run comes from: its repository, branch, commit, author and pull request.

import { html } from './base.js';
import { sanitize } from './format.js';
import { commitUrl, pullRequestUrl } from './pipeline.js';

/** @typedef {import('./api.js').Run} Run */

/** Number of characters of a commit ID that are shown. */
const SHORT_COMMIT_LENGTH = 7;

/**
 * The labels of runs that no Git event has started, by the kind of their origin.
 * @type {Record<string, string | undefined>}
 */
const STARTER_LABELS = { person: 'manual', token: 'manual', anonymous: 'manual', schedule: 'scheduled', rerun: 'rerun' };

/** @param {string} commit */
export const shortenCommit = (commit) => sanitize(commit.slice(0, SHORT_COMMIT_LENGTH));

/** @param {string} branch */
export const formatBranch = (branch) => sanitize(branch.replace(/^refs\/(tags|heads)\//, (_, kind) => (kind === 'tags' ? 'tag ' : '')));

/**
 * Links to a page of the Git server. Only the text is shown if the URL does not use HTTP or HTTPS.
 * @param {{ url?: string, children: unknown }} props
 */
export function ExternalLink({ url = '', children }) {
  if (!/^https?:\/\//.test(url)) return children;
  return html`<a href=${url} rel="noopener noreferrer" target="_blank">${children}</a>`;
}

/**
 * Describes the branch of a run and what has started it, for a row of the list of runs.
 * @param {Run} run
 */
export function describeOrigin({ repository, namespace, branch = '', origin }) {
  const starter = origin?.kind === 'listener' ? `listener ${origin.name}` : (repository || origin?.kind === 'schedule') && STARTER_LABELS[origin?.kind ?? ''];
  return sanitize([!repository && namespace, formatBranch(branch), starter].filter(Boolean).join(' · '));
}

/**
 * The heading above the runs of a commit, with a link to the page of its pull request, or else of the commit.
 * @param {{ run: Run }} props
 */
export function CommitHeading({ run }) {
  const { repository, commit = '', pullRequest } = run;
  return html`<p class="commit"><span class="name">${sanitize(run.title || run.commitTitle) || 'Commit'}</span>
    <small class="muted">${sanitize([shortenCommit(commit), run.author].filter(Boolean).join(' · '))}</small>
    ${repository && html`<small><a href=${pullRequest ? pullRequestUrl(repository, pullRequest) : commitUrl(repository, commit)}>${pullRequest ? `Pull request ${pullRequest}` : 'Checks'}</a></small>`}</p>`;
}
