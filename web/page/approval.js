// The facts about a commit that a person needs before approving one of its runs.

import { html } from './base.js';
import { useApi } from './components.js';
import { sanitize } from './format.js';
import { shortenCommit } from './origin.js';
import { commitUrl } from './pipeline.js';
import { buildPath } from './route.js';
import { StatusBadge, statusLabel } from './states.js';

/** @typedef {import('api').components['schemas']} Schemas */

/** The interval at which the facts are updated, in milliseconds. Opening a dialog fetches them again. */
const POLL_INTERVAL = 15_000;
/** The maximum number of other checks that are named. The worst results come first. */
const MAX_CHECKS = 6;

/**
 * Returns the name of a source in the form of `WaitingItem.gitRef`.
 * @param {Schemas['VerdictSource']} source
 */
const toGitRef = ({ kind, name, number }) => (number ? `pull request ${number}` : `${kind === 'tag' ? 'refs/tags/' : ''}${name}`);

/** @param {Schemas['VerdictSource']} source */
function describeMove({ kind, name, number }) {
  if (number) return `Pull request ${number} has another commit by now, or is closed.`;
  return `The ${kind} ${sanitize(name)} has moved to another commit, or was deleted.`;
}

/**
 * Shows the state of a waiting run's commit and whether it is on the main branch. Warns if the run's tag, branch or
 * pull request has left the commit.
 * @param {{ item: Schemas['WaitingItem'] }} props
 */
export function CommitFacts({ item: { repository, commit, gitRef, runId } }) {
  const { data, error } = useApi(repository && commit ? buildPath('v1', 'repositories', repository, 'commits', commit) : '', { interval: POLL_INTERVAL });
  if (error) return html`<p class="muted">${error.status === 404 ? 'Tenon has no checks for this commit.' : `The state of this commit is unknown: ${error.message}.`}</p>`;
  if (!data) return null;
  /** @type {Schemas['Verdict']} */
  const { state, isOnMain, sources, checks } = data;
  const source = sources.find((candidate) => toGitRef(candidate) === gitRef);
  // The waiting run can be a check itself, and then keeps the commit's state at "running".
  const others = checks.filter((check) => check.run !== runId).toSorted((a, b) => Number(b.state === 'failed') - Number(a.state === 'failed'));
  const results = others.slice(0, MAX_CHECKS).map((check) => `${sanitize(check.name)} (${statusLabel(check.state).toLowerCase()})`);
  if (others.length > MAX_CHECKS) results.push(`${others.length - MAX_CHECKS} more`);
  return html`<div class="commit-facts">
    ${source?.isCurrent === false && html`<p class="warning" role="alert"><b>${describeMove(source)}</b> This run still uses commit ${shortenCommit(commit)}.</p>`}
    <p><${StatusBadge} status=${state} /> <a href=${commitUrl(repository, commit)} target="_blank">Commit ${shortenCommit(commit)}</a>
      ${isOnMain ? ' is on the main branch.' : html` has <b>not been seen on the main branch</b>.`}
      <br />${results.length ? `Other checks: ${results.join(', ')}.` : 'It has no other checks.'}</p></div>`;
}
