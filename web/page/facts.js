// Shows where a run comes from, in the header of its page.

import { html } from './base.js';
import { sanitize } from './format.js';
import { ExternalLink, formatBranch, shortenCommit } from './origin.js';
import { commitUrl, pullRequestUrl, repositoryUrl, runLabel, runTitle } from './pipeline.js';

/** @typedef {import('./api.js').Run} Run */

const PIPELINES_AS_CODE_PREFIX = 'pipelinesascode.tekton.dev/';

/**
 * Shows the origin of a run. The repository, the pull request and the commit link to their pages.
 * @param {{ run: Run, annotations: Record<string, string> }} props
 */
export function OriginFacts({ run, annotations }) {
  const annotation = (/** @type {string} */ name) => annotations[PIPELINES_AS_CODE_PREFIX + name] ?? '';
  const commit = run.commit ?? '';
  const author = run.author;
  /** @type {Record<string, string | undefined>} */
  const prefixes = { person: '', token: '', schedule: 'the schedule ', listener: 'the listener ' };
  const starter = run.origin?.name && prefixes[run.origin.kind]?.concat(run.origin.name);
  const targetBranch = run.pullRequest ? annotation('branch') : '';
  // For a pull request, the annotation `sha-url` contains the URL of the request instead of the commit.
  const forgeUrl = (run.pullRequest ? run.pullRequestUrl : run.commitUrl) || annotation('sha-url');
  const link = (/** @type {string} */ url, /** @type {string} */ text) => html`<span>${run.repository ? html`<a href=${url}>${text}</a>` : text}</span>`;
  return html`
    <span>${run.repository ? html`<a href=${repositoryUrl(run.repository)}>${sanitize(run.repository)}</a>` : sanitize(run.namespace)}</span>
    ${runLabel(run) !== runTitle(run) && html`<span><b>${runLabel(run)}</b></span>`}
    ${run.pullRequest ? link(pullRequestUrl(run.repository, run.pullRequest), `Pull request ${run.pullRequest}`) : null}
    ${run.branch && html`<span>${formatBranch(run.branch)}${targetBranch && ` into ${sanitize(targetBranch)}`}</span>`}
    ${commit && link(commitUrl(run.repository, commit), shortenCommit(commit))}
    ${forgeUrl.startsWith('http') && html`<span><${ExternalLink} url=${forgeUrl}>Git server<//></span>`}
    ${author && html`<span>by ${sanitize(author)}</span>`}
    ${starter && html`<span>started by ${sanitize(starter)}</span>`}`;
}
