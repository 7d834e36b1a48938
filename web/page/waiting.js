// The page "Waiting for a person": pull requests, approval tasks and pending runs, with buttons to decide. It also lists
// the approved contributors.

import { html, useEffect } from './base.js';
import { confirmDecision, confirmRelease, describeWaitingRun } from './actions.js';
import { post, request } from './api.js';
import { RelativeTime } from './clocks.js';
import { ActionButton, DenialReasons, ErrorNotice, Loading, activeDialog, showToast, useApi, useDenialReason } from './components.js';
import { sanitize } from './format.js';
import { buildPath, currentRoute } from './route.js';

/** @typedef {import('api').components['schemas']} Schemas */
/** @typedef {Schemas['WaitingItem']} WaitingItem */
/** @typedef {Schemas['WaitingPullRequest']} PullRequest */

/**
 * Returns whether an item matches the query of the page's URL. Commit statuses link to one pull request or run.
 * @param {WaitingItem} item
 * @param {URLSearchParams} query
 */
function matchesQuery(item, query) {
  const values = { repository: item.pullRequest?.repository, request: item.pullRequest?.number, run: item.runId };
  return Object.entries(values).every(([name, value]) => !query.has(name) || query.get(name) === String(value));
}

export default function WaitingPage() {
  const { query } = currentRoute.use();
  const waiting = useApi('/v1/waiting', { interval: 3000 });
  const contributors = useApi('/v1/contributors', { interval: 15_000 });
  useEffect(() => { document.title = 'Waiting for a person · Tenon'; }, []);
  const reload = () => { waiting.reload(); contributors.reload(); };
  if (!waiting.data) return waiting.error ? html`<${ErrorNotice} error=${waiting.error} reload=${reload} />` : html`<${Loading} />`;
  /** @type {WaitingItem[]} */
  const items = waiting.data.items.filter((/** @type {WaitingItem} */ item) => matchesQuery(item, query));
  const isFiltered = ['repository', 'request', 'run'].some((name) => query.has(name));
  const run = query.get('run');
  return html`<h1>Waiting for a person</h1>
    ${!items.length && html`<div class="notice"><p>${isFiltered ? `This ${run ? 'run' : 'pull request'} is not waiting for a decision.` : 'Nothing is waiting for a person.'}
      ${run && html` <a href=${buildPath('runs', run)}>Open the run</a>`}</p></div>`}
    <ul>${items.map((item) => (item.pullRequest
      ? html`<${PullRequestCard} key=${`${item.pullRequest.repository}/${item.pullRequest.number}`} item=${item} pullRequest=${item.pullRequest} reload=${reload} />`
      : html`<${RunCard} key=${item.runId + item.task} item=${item} />`))}</ul>
    ${isFiltered && html`<p><a href="/waiting">Show everything that is waiting (${waiting.data.items.length})</a></p>`}
    ${waiting.data.more && html`<p class="muted">This list is incomplete, because too many runs are in progress.</p>`}
    <${Contributors} contributors=${contributors.data?.contributors ?? []} reload=${reload} />
    <${DenialReasons} operations=${['decidePullRequest', 'decideRun', 'releaseRun']} />`;
}

/** @param {{ item: WaitingItem, heading: any, facts: string, children?: any }} props */
const Card = ({ item, heading, facts, children }) => html`<li class="notice is-wait">
  <p><b>${heading}</b>${item.title && html`<br />${sanitize(item.title)}`}</p>
  <p class="muted">${sanitize(facts)} · <${RelativeTime} time=${item.since} /><br />Who can decide: ${sanitize(item.approvers)}.${item.refusal && html`<br />You cannot decide: ${sanitize(item.refusal)}.`}</p>
  <p class="buttons start">${children}</p></li>`;

/** @param {{ item: WaitingItem }} props */
function RunCard({ item }) {
  const run = /** @type {any} */ ({ id: item.runId, name: item.run, namespace: item.namespace });
  const heading = html`<a href=${buildPath('runs', item.runId)}>${sanitize(item.namespace)} / ${sanitize(item.run)}${item.task && ` › ${sanitize(item.task)}`}</a>`;
  const facts = [item.kind === 'release' ? 'Pending run' : 'Approval task', describeWaitingRun(item)].filter(Boolean).join(' · ');
  if (item.kind === 'release') {
    return html`<${Card} item=${item} heading=${heading} facts=${facts}>
      <${ActionButton} for="releaseRun" kind="strong" onClick=${() => confirmRelease(run)}>Release<//><//>`;
  }
  return html`<${Card} item=${item} heading=${heading} facts=${facts}>
    <${ActionButton} for="decideRun" refusal=${item.refusal} kind="strong" onClick=${() => confirmDecision(run, item.task, true, item.title)}>Approve<//>
    <${ActionButton} for="decideRun" refusal=${item.refusal} onClick=${() => confirmDecision(run, item.task, false, item.title)}>Reject<//><//>`;
}

/** @param {{ item: WaitingItem, pullRequest: PullRequest, reload: () => void }} props */
function PullRequestCard({ item, pullRequest, reload }) {
  // Approving a contributor requires the same role as withdrawing the approval.
  const canApproveAuthor = !useDenialReason()('withdrawContributor');
  const name = `${sanitize(pullRequest.repository)} #${pullRequest.number}`;
  const heading = /^https?:/.test(pullRequest.url) ? html`<a href=${pullRequest.url} rel="noopener noreferrer" target="_blank">${name}</a>` : name;
  return html`<${Card} item=${item} heading=${heading} facts=${`Pull request by ${pullRequest.author} · commit ${pullRequest.commit.slice(0, 12)}`}>
    <${ActionButton} for="decidePullRequest" kind="strong" onClick=${() => confirmReview(pullRequest, true, canApproveAuthor, reload)}>Approve<//>
    <${ActionButton} for="decidePullRequest" onClick=${() => confirmReview(pullRequest, false, false, reload)}>Reject<//><//>`;
}

/**
 * Opens the dialog that approves or rejects the displayed commit of a pull request.
 * @param {PullRequest} pullRequest
 * @param {boolean} approved
 * @param {boolean} offersAlways whether the user can also approve all later pull requests of the author
 * @param {() => void} reload
 */
function confirmReview({ repository, number, commit, author }, approved, offersAlways, reload) {
  const choices = [
    { value: 'once', label: 'Approve only this commit' },
    { value: 'always', label: `Always approve ${sanitize(author)}`, description: `Later pull requests of this author in ${sanitize(repository)} start runs without an approval.` },
  ];
  activeDialog.set({
    title: `${approved ? 'Approve' : 'Reject'} pull request ${number} of ${sanitize(repository)}?`,
    description: approved
      ? `The runs of commit ${sanitize(commit.slice(0, 12))} execute its code on your agents. Review the changes first.`
      : 'No runs start. The pull request waits for an approval again after its next push.',
    choices: offersAlways ? choices : undefined,
    input: 'Comment (optional)',
    confirmLabel: approved ? 'Approve' : 'Reject',
    isDestructive: !approved,
    onConfirm: async (choice, message) => {
      await post('/v1/reviews', { repository, number, commit, approved, always: choice === 'always', message });
      showToast(approved ? 'Approved' : 'Rejected');
      reload();
    },
  });
}

/** @param {{ contributors: Schemas['Contributor'][], reload: () => void }} props */
function Contributors({ contributors, reload }) {
  const confirmWithdrawal = (/** @type {Schemas['Contributor']} */ { repository, id, name }) => activeDialog.set({
    title: `Withdraw the approval of ${sanitize(name)}?`,
    description: `The next commit of this contributor in ${sanitize(repository)} needs an approval again.`,
    confirmLabel: 'Withdraw',
    isDestructive: true,
    onConfirm: async () => {
      await request(buildPath('v1', 'contributors', repository, id), { method: 'DELETE' });
      showToast('Withdrawn');
      reload();
    },
  });
  return contributors.length > 0 && html`<section aria-label="Approved contributors"><h2>Approved contributors</h2>
    <ul class="entries">${contributors.map((contributor) => html`<li key=${`${contributor.repository}/${contributor.id}`}>
      <span><b>${sanitize(contributor.name)}</b> in ${sanitize(contributor.repository)}<br />
        <span class="muted">approved by ${sanitize(contributor.approvedBy)} <${RelativeTime} time=${contributor.approvedAt} /></span></span>
      <${ActionButton} for="withdrawContributor" onClick=${() => confirmWithdrawal(contributor)}>Withdraw<//></li>`)}</ul></section>`;
}
