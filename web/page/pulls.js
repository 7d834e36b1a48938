// Lists pull requests with the state that the Git server gets for their latest commits.

import { html } from './base.js';
import { RelativeTime } from './clocks.js';
import { sanitize } from './format.js';
import { pullRequestUrl } from './pipeline.js';
import { StatusBadge, shortenVerdict } from './states.js';

/** @typedef {import('api').components['schemas']['Verdict']} Verdict */

/** @param {{ verdicts: Verdict[], showsRepository?: boolean }} props */
export default function PullRequestList({ verdicts, showsRepository }) {
  return html`<ul class="refs">${verdicts.map(({ repository, title, state, description, changedAt, pullRequest }) => {
    if (!pullRequest) return null;
    const { number, author, sourceBranch, targetBranch, isDraft } = pullRequest;
    const facts = [`${showsRepository ? repository : 'PR'} #${number}`, `${sourceBranch} into ${targetBranch}`, !showsRepository && author];
    return html`<li key="${repository} ${number}">
      <span><a class="name" href=${pullRequestUrl(repository, number)}>${sanitize(title) || `Pull request ${number}`}</a>
        <small class="name muted">${isDraft && html`<span class="tag">Draft</span> `}${sanitize(facts.filter(Boolean).join(' · '))}</small></span>
      <span><${StatusBadge} status=${state} /><small class="name muted">${shortenVerdict(description)}</small></span>
      <span class="when muted"><${RelativeTime} time=${changedAt} /></span></li>`;
  })}</ul>`;
}
