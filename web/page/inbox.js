// The inbox: pull requests and tasks that need approval, and held runs, with buttons to decide.

import { html } from './base.js';
import { confirmDecision, confirmRelease, describeWaitingRun } from './actions.js';
import { post } from './api.js';
import { CommitFacts } from './approval.js';
import { RelativeTime } from './clocks.js';
import { ActionButton, DenialReasons, Pending, activeDialog, showToast, useApi, useDenialReason, useTitle } from './components.js';
import { sanitize } from './format.js';
import { ExternalLink } from './origin.js';
import { qualifiedRunLabel } from './pipeline.js';
import { buildPath, currentRoute } from './route.js';
import { StatusBadge } from './states.js';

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

export default function InboxPage() {
  const { query } = currentRoute.use();
  const waiting = useApi('/v1/waiting', { interval: 3000 });
  const { reload } = waiting;
  useTitle('Inbox');
  if (!waiting.data) return html`<${Pending} ...${waiting} />`;
  /** @type {WaitingItem[]} */
  const items = waiting.data.items.filter((/** @type {WaitingItem} */ item) => matchesQuery(item, query));
  const isFiltered = ['repository', 'request', 'run'].some((name) => query.has(name));
  const run = query.get('run');
  return html`<h1>Inbox</h1>
    ${!items.length && html`<div class="notice"><p>${isFiltered ? `This ${run ? 'run' : 'pull request'} is not waiting for a decision.` : 'Nothing needs approval. Approval tasks and pull requests of outside contributors appear here.'}</p>
      <p>${run ? html`<a href=${buildPath('runs', run)}>Open the run</a>` : html`<a href="/runs">See what is running</a>`}</p></div>`}
    <ul>${items.map((item) => (item.pullRequest
      ? html`<${PullRequestCard} key=${`${item.pullRequest.repository}/${item.pullRequest.number}`} item=${item} pullRequest=${item.pullRequest} reload=${reload} />`
      : html`<${RunCard} key=${item.runId + item.task} item=${item} />`))}</ul>
    ${isFiltered && html`<p><a href="/inbox">Show everything that is waiting (${waiting.data.items.length})</a></p>`}
    ${waiting.data.more && html`<p class="muted">This list is incomplete, because too many runs are in progress.</p>`}
    ${items.length > 0 && html`<${DenialReasons} operations=${['decideRun']} />`}`;
}

/** @param {{ item: WaitingItem, heading: any, facts: string, changesUrl?: string, children?: any }} props */
const Card = ({ item, heading, facts, changesUrl, children }) => html`<li class="notice is-wait">
  <p><${StatusBadge} status=${item.kind === 'release' ? 'held' : 'approval'} /><br /><b>${heading}</b>${item.title && html`<br />${sanitize(item.title)}`}</p>
  <p class="muted">${facts && `${sanitize(facts)} · `}<${RelativeTime} time=${item.since} />${changesUrl && html` · <${ExternalLink} url=${changesUrl}>View the changes<//>`}<br />Who can decide: ${sanitize(item.approvers)}.${item.refusal && html`<br />You cannot decide: ${sanitize(item.refusal)}.`}</p>
  ${item.runId && html`<${CommitFacts} item=${item} />`}
  ${item.warning && html`<p><b>Warning:</b> ${sanitize(item.warning)}.</p>`}
  <p class="buttons start">${children}</p></li>`;

/** @param {{ item: WaitingItem }} props */
function RunCard({ item }) {
  // Only the run itself has its number.
  const { data, error } = useApi(buildPath('v1', 'runs', item.runId));
  if (!data && !error) return null;
  const run = data ?? { id: item.runId, name: item.run, displayName: item.runDisplayName, namespace: item.namespace, repository: item.repository };
  const heading = html`<a href=${buildPath('runs', item.runId)}>${qualifiedRunLabel(run)}${item.task && ` › ${sanitize(item.task)}`}</a>`;
  const facts = describeWaitingRun(item);
  const changesUrl = run.pullRequestUrl || run.commitUrl;
  if (item.kind === 'release') {
    return html`<${Card} item=${item} heading=${heading} facts=${facts} changesUrl=${changesUrl}>
      <${ActionButton} namespace=${item.namespace} for="releaseRun" kind="strong" onClick=${() => confirmRelease(run)}>Release<//><//>`;
  }
  return html`<${Card} item=${item} heading=${heading} facts=${facts} changesUrl=${changesUrl}>
    <${ActionButton} namespace=${item.namespace} for="decideRun" refusal=${item.refusal} kind="strong" onClick=${() => confirmDecision(run, item.task, true, item.title, item)}>Approve<//>
    <${ActionButton} namespace=${item.namespace} for="decideRun" refusal=${item.refusal} onClick=${() => confirmDecision(run, item.task, false, item.title, item)}>Reject<//><//>`;
}

/** @param {{ item: WaitingItem, pullRequest: PullRequest, reload: () => void }} props */
function PullRequestCard({ item, pullRequest, reload }) {
  // Approving a contributor requires the same role as withdrawing the approval.
  const canApproveAuthor = !useDenialReason(item.namespace)('withdrawContributor');
  const name = `${sanitize(pullRequest.repository)} / pull request ${pullRequest.number}`;
  const heading = /^https?:/.test(pullRequest.url) ? html`<a href=${pullRequest.url} rel="noopener noreferrer" target="_blank">${name}</a>` : name;
  return html`<${Card} item=${item} heading=${heading} facts=${`by ${pullRequest.author} · commit ${pullRequest.commit.slice(0, 12)}`} changesUrl=${pullRequest.url}>
    <${ActionButton} namespace=${item.namespace} for="decidePullRequest" kind="strong" onClick=${() => confirmReview(pullRequest, true, canApproveAuthor, reload)}>Approve<//>
    <${ActionButton} namespace=${item.namespace} for="decidePullRequest" onClick=${() => confirmReview(pullRequest, false, false, reload)}>Reject<//><//>`;
}

/**
 * Opens the dialog that approves or rejects the displayed commit of a pull request.
 * @param {PullRequest} pullRequest
 * @param {boolean} approved
 * @param {boolean} offersAlways whether the user can also approve all later pull requests of the author
 * @param {() => void} reload
 */
function confirmReview({ repository, number, commit, author, url }, approved, offersAlways, reload) {
  const choices = [
    { value: 'once', label: 'Approve only this commit' },
    { value: 'always', label: `Always approve ${sanitize(author)}`, description: `Later pull requests of this author in ${sanitize(repository)} start runs without an approval.` },
  ];
  activeDialog.set({
    title: `${approved ? 'Approve' : 'Reject'} pull request ${number} of ${sanitize(repository)}?`,
    description: approved
      ? html`The runs of commit ${sanitize(commit.slice(0, 12))} execute its code on your agents. <${ExternalLink} url=${url}>Review the changes<//> first.`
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
