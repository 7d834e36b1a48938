// Shows where a run comes from: its repository, branch, commit, author and pull request.

import { html } from './base.js';
import { sanitize } from './format.js';
import { repositoryUrl, runLabel, runTitle } from './pipeline.js';

/** @typedef {import('./api.js').Run} Run */

const PIPELINES_AS_CODE_PREFIX = 'pipelinesascode.tekton.dev/';
/** Number of characters of a commit ID that are shown. */
const SHORT_COMMIT_LENGTH = 7;

/**
 * The labels of runs that no Git event has started, by the kind of their origin.
 * @type {Record<string, string | undefined>}
 */
const STARTER_LABELS = { person: 'manual', token: 'manual', anonymous: 'manual', schedule: 'scheduled', rerun: 'rerun' };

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
 * The heading above the runs of a commit, with a link to its pull request.
 * @param {{ run: Run }} props
 */
export function CommitHeading({ run }) {
  return html`<p class="commit"><span class="name">${sanitize(run.title || run.commitTitle) || 'Commit'}</span>
    <small class="muted">${sanitize([run.commit?.slice(0, SHORT_COMMIT_LENGTH), run.author].filter(Boolean).join(' · '))}</small>
    ${run.pullRequest ? html`<small><${ExternalLink} url=${run.pullRequestUrl}>Pull request ${run.pullRequest}<//></small>` : null}</p>`;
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
    ${runLabel(run) !== runTitle(run) && html`<span><b>${runLabel(run)}</b></span>`}
    ${run.pullRequest ? html`<span><${ExternalLink} url=${requestUrl}>Pull request ${run.pullRequest}<//></span>` : null}
    ${run.branch && html`<span>${formatBranch(run.branch)}${targetBranch && ` into ${sanitize(targetBranch)}`}</span>`}
    ${commit && html`<span><${ExternalLink} url=${commitUrl}>${sanitize(commit)}<//></span>`}
    ${author && html`<span>by ${sanitize(author)}</span>`}
    ${starter && html`<span>started by ${sanitize(starter)}</span>`}`;
}
