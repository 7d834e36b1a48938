// The page of a pull request or commit. It shows the state that the Git server gets, and the checks that lead to it.

import { html } from './base.js';
import { buildQuery, isSignedOut } from './api.js';
import { RelativeTime } from './clocks.js';
import { Pending, WithCode, useApi, useTitle } from './components.js';
import { sanitize, sanitizeLines } from './format.js';
import { ExternalLink, shortenCommit } from './origin.js';
import { commitUrl, pullRequestUrl, repositoryUrl } from './pipeline.js';
import { buildPath, currentRoute } from './route.js';
import { StatusBadge, statusLabel, statusTone } from './states.js';

/** @typedef {import('api').components['schemas']} Schemas */
/** @typedef {Schemas['Verdict']} Verdict */

/** The interval at which the verdict is updated, in milliseconds. */
const POLL_INTERVAL = 2000;

/**
 * For each state, the answer for an open pull request, and the answer for a commit.
 * @type {Record<string, [string, string] | undefined>}
 */
const ANSWERS = {
  passed: ['The checks allow merging.', 'This commit has passed its checks.'],
  failed: ['Not ready to merge: a check has failed.', 'A check of this commit has failed.'],
  cancelled: ['Not ready to merge: a check was cancelled.', 'A check of this commit was cancelled.'],
  running: ['Not ready to merge yet: the checks have not finished.', 'The checks of this commit have not finished.'],
  waiting: ['Not ready to merge yet: the checks wait for a person.', 'The checks of this commit wait for a person.'],
  unchecked: ['Not ready to merge: the latest commit was not checked.', 'This commit was not checked.'],
};

export default function VerdictPage() {
  const [repository, kind, id] = currentRoute.use().parts;
  const isPullRequest = kind === 'pulls';
  const response = useApi(buildPath('v1', 'repositories', repository, isPullRequest ? 'pull-requests' : 'commits', id), { interval: POLL_INTERVAL });
  /** @type {Verdict | undefined} */
  const verdict = response.data;
  const { error } = response;
  const subject = isPullRequest ? `pull request ${sanitize(id)}` : `commit ${shortenCommit(id)}`;
  const runsLink = html`<a href=${repositoryUrl(repository) + buildQuery(isPullRequest ? { pullRequest: id } : { commit: id })}>All runs of ${subject}</a>`;
  const backLink = html`<a class="back" href=${repositoryUrl(repository, isPullRequest ? 'pull-requests' : '')}>${isPullRequest ? 'Pull requests' : 'Runs'}</a>`;
  useTitle(`${verdict ? `${statusLabel(verdict.state)}: ` : ''}${subject} · ${repository}`);
  if (error && ['not-found/pull-request', 'not-found/commit'].includes(error.code)) {
    return html`<div class="head">${backLink}<h1>No checks for ${subject}</h1></div>
      <div class="notice"><p>Tenon has received no event for ${subject} of ${sanitize(repository)}, or has deleted its old checks. This page updates when an event arrives.</p>
        <p>${runsLink}</p><${DeliveriesLink} repository=${repository} /></div>`;
  }
  if (!verdict) return html`<${Pending} ...${response} />`;
  const needed = verdict.checks.filter((check) => check.isNeeded);
  const others = verdict.checks.filter((check) => !check.isNeeded);
  const showsSources = new Set(verdict.checks.map((check) => check.source)).size > 1;
  const renderChecks = (/** @type {string} */ title, /** @type {Verdict['checks']} */ checks) => checks.length > 0 && html`<section aria-label=${title}>
    <h2>${title}</h2><ul class="entries">${checks.map((check) => html`<${Check} key="${check.source} ${check.name}" check=${check} showsSource=${showsSources} />`)}</ul></section>`;
  return html`<div class="head">${backLink}
      <h1><${StatusBadge} status=${verdict.state} /> <span class="name">${sanitize(verdict.title) || subject}</span></h1>
      <${Facts} verdict=${verdict} isPullRequest=${isPullRequest} /></div>
    ${error && html`<p class="notice is-bad" role="alert"><b>This state may be outdated</b>, because the update has failed: ${error.message}.</p>`}
    ${isPullRequest && html`<${LinkedCommitNotice} verdict=${verdict} />`}
    <${Answer} verdict=${verdict} isAboutMerging=${isPullRequest && verdict.pullRequest?.isOpen} />
    ${renderChecks('Needed checks', needed)}
    ${renderChecks('Checks that do not count', others)}
    ${(!isPullRequest || verdict.sources.length > 1) && html`<${Sources} verdict=${verdict} />`}
    <p class="foot">${runsLink}</p>`;
}

/** @param {{ repository: string }} props */
function DeliveriesLink({ repository }) {
  return !isSignedOut.get() && html`<p><a href=${repositoryUrl(repository, 'settings')}>See the events that have arrived</a></p>`;
}

/** @param {{ verdict: Verdict, isPullRequest: boolean }} props */
function Facts({ verdict: { repository, commit, pullRequest, changedAt, checks }, isPullRequest }) {
  // Only a run knows the author of the commit, and its address on the Git server.
  const runId = !isPullRequest && checks.find((check) => check.runName)?.run;
  /** @type {Schemas['Run'] | undefined} */
  const run = useApi(runId ? buildPath('v1', 'runs', runId) : '').data;
  const request = isPullRequest ? pullRequest : undefined;
  const author = request ? request.author : run?.author;
  const forgeUrl = request ? request.url : run?.commitUrl;
  return html`<p class="muted facts">
    <span><a href=${repositoryUrl(repository)}>${sanitize(repository)}</a></span>
    ${request
    ? html`<span><b>Pull request ${request.number}</b></span><span>${request.isOpen ? (request.isDraft ? 'draft' : 'open') : 'merged or closed'}</span>
        <span>${sanitize(`${request.sourceBranch} into ${request.targetBranch}`)}</span><span><a href=${commitUrl(repository, commit)}>${shortenCommit(commit)}</a></span>`
    : html`<span><b>Commit ${shortenCommit(commit)}</b></span>`}
    ${author && html`<span>by ${sanitize(author)}</span>`}
    <span><${RelativeTime} time=${changedAt} /></span>
    ${forgeUrl?.startsWith('http') && html`<span><${ExternalLink} url=${forgeUrl}>Open on the Git server<//></span>`}</p>`;
}

/**
 * The link of a commit status names its commit. This notice appears if the pull request has another one by now.
 * @param {{ verdict: Verdict }} props
 */
function LinkedCommitNotice({ verdict: { repository, commit } }) {
  const linked = currentRoute.use().query.get('commit') ?? '';
  if (!/^[0-9a-f]{7,64}$/.test(linked) || commit.startsWith(linked)) return null;
  return html`<p class="notice is-wait">Your link was for <a href=${commitUrl(repository, linked)}>commit ${shortenCommit(linked)}</a>, which is not the latest commit
    ${' '}of this pull request. This page shows commit ${shortenCommit(commit)}.</p>`;
}

/** @param {{ verdict: Verdict, isAboutMerging?: boolean }} props */
function Answer({ verdict, isAboutMerging }) {
  const { repository, state, description, pullRequest } = verdict;
  const needsApproval = state === 'waiting' && pullRequest?.isOpen && !pullRequest.isDraft && !isSignedOut.get();
  return html`<div class="notice is-${statusTone(state)}" role="status">
    <p><b>${ANSWERS[state]?.[isAboutMerging ? 0 : 1]}</b></p>
    <p><${WithCode} text=${sanitize(description.split('\n')[0])} /></p>
    ${needsApproval && html`<p><a href="/inbox${buildQuery({ repository, request: pullRequest.number })}">Decide in the inbox</a></p>`}
    ${state === 'unchecked' && html`<${DeliveriesLink} repository=${repository} />`}
    <${StatusDelivery} verdict=${verdict} /></div>`;
}

/**
 * Says whether the Git server shows the same state.
 * @param {{ verdict: Verdict }} props
 */
function StatusDelivery({ verdict: { statusName, isSent, rejection } }) {
  if (rejection) return html`<p><b>The Git server rejects commit statuses, so it may show another result.</b> Tenon ${sanitize(rejection)}.</p>`;
  if (!statusName) return null;
  return html`<p class="muted">The Git server ${isSent ? 'shows this result' : 'has not yet confirmed this result'} as <code>${sanitize(statusName)}</code>.</p>`;
}

/** @param {{ check: Schemas['VerdictCheck'], showsSource: boolean }} props */
function Check({ check: { name, source, state, description, run, runName }, showsSource }) {
  // The description of a failure quotes the log in a Markdown code block.
  const [, text = description, , excerpt, rest] = /^(.*?)\n(`{3,})\w*\n(.*)\n\2(.*)$/s.exec(description) ?? [];
  const paragraphs = (/** @type {string} */ lines) => lines.split('\n').filter(Boolean).map((line) => html`<p class="muted"><${WithCode} text=${sanitize(line)} /></p>`);
  return html`<li class="check">
    <p><${StatusBadge} status=${state} /><b>${sanitize(name)}</b>${showsSource && html`<small class="muted">for ${sanitize(source)}</small>`}
      ${run && runName && html`<a href=${buildPath('runs', run)}>${sanitize(runName)}</a>`}</p>
    ${paragraphs(text)}
    ${excerpt && html`<pre class="excerpt">${sanitizeLines(excerpt)}</pre>`}
    ${rest && paragraphs(rest)}</li>`;
}

/**
 * Lists the pull requests, branches and tags that have had the commit.
 * @param {{ verdict: Verdict }} props
 */
function Sources({ verdict: { repository, sources } }) {
  if (!sources.length) return null;
  return html`<section aria-label="Where this commit is"><h2>Where this commit is</h2><ul class="entries">${sources.map(({ kind, name, number, targetBranch, isCurrent }) => {
    const isTag = kind === 'tag';
    const link = number
      ? html`<a href=${pullRequestUrl(repository, number)}>Pull request ${number}, ${sanitize(`${name} into ${targetBranch}`)}</a>`
      : html`<a href=${repositoryUrl(repository) + buildQuery({ branch: isTag ? `refs/tags/${name}` : name })}>${isTag ? 'Tag' : 'Branch'} ${sanitize(name)}</a>`;
    const gone = number ? 'has another commit, or is closed' : 'has moved, or was deleted';
    return html`<li>${link}<span class="muted">${isCurrent ? 'is at this commit' : gone}</span></li>`;
  })}</ul></section>`;
}
