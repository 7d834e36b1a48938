// Actions on a run: rerun, cancel, release, approve and reject. Each action opens a confirmation dialog.

import { html } from './base.js';
import { post } from './api.js';
import { CommitFacts } from './approval.js';
import { activeDialog, showToast } from './components.js';
import { formatClockTime, sanitize } from './format.js';
import { formatBranch } from './origin.js';
import { qualifiedRunLabel } from './pipeline.js';
import { buildPath, navigate } from './route.js';

/** @typedef {import('./api.js').Run} Run */

/** Creates a random idempotency key, so that submitting the same dialog twice starts only one run. */
export const createIdempotencyKey = () => Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, '0')).join('');

/** @param {Run} run */
export function confirmRerun(run) {
  const fromFailed = { value: 'failed', label: 'Rerun from the failed tasks', description: 'Reuses the results and workspaces of the tasks that succeeded.' };
  const all = { value: 'all', label: 'Rerun all tasks' };
  const idempotencyKey = createIdempotencyKey();
  activeDialog.set({
    title: `Rerun ${qualifiedRunLabel(run)}?`,
    choices: run.status === 'succeeded' ? [all] : [fromFailed, all],
    confirmLabel: 'Rerun',
    onConfirm: async (choice) => {
      const response = await post(`/v1/runs/${run.id}/rerun`, { fromFailed: choice === 'failed' }, { 'idempotency-key': idempotencyKey });
      navigate(buildPath('runs', response.run.id));
    },
  });
}

/** @param {Run} run */
export function confirmCancel(run) {
  const finallyModes = [
    { value: 'CancelledRunFinally', label: 'Cancel running tasks', description: 'The finally tasks still run.' },
    { value: 'StoppedRunFinally', label: 'Let running tasks finish', description: 'Only the finally tasks start afterwards.' },
  ];
  activeDialog.set({
    title: `Cancel ${qualifiedRunLabel(run)}?`,
    choices: [
      ...(run.kind === 'PipelineRun' ? finallyModes : []),
      { value: 'Cancelled', label: run.kind === 'PipelineRun' ? 'Cancel running tasks and skip the finally tasks' : 'Stop gracefully' },
      { value: 'now', label: 'Kill immediately', description: 'Steps are killed without a grace period.' },
    ],
    confirmLabel: 'Cancel the run',
    isDestructive: true,
    onConfirm: async (choice) => {
      const now = choice === 'now';
      await post(`/v1/runs/${run.id}/cancel`, { mode: now ? 'Cancelled' : choice, now, message: 'cancelled on the web page' });
      showToast('Cancellation requested');
    },
  });
}

/** @param {Run} run */
export function confirmRelease(run) {
  activeDialog.set({
    title: `Release ${qualifiedRunLabel(run)} so that it can start?`,
    confirmLabel: 'Release',
    onConfirm: async () => {
      await post(`/v1/runs/${run.id}/release`);
      showToast('Released');
    },
  });
}

/**
 * @param {Run} run @param {string} task @param {boolean} approved @param {string} [prompt]
 * @param {import('api').components['schemas']['WaitingItem']} [item] names the branch, commit and person
 */
export function confirmDecision(run, task, approved, prompt, item) {
  const createConfirmation = (/** @type {boolean} */ acceptsMovedTag) => ({
    title: `${approved ? 'Approve' : 'Reject'} ${sanitize(task)} of ${qualifiedRunLabel(run)}?`,
    description: html`${prompt && html`${sanitize(prompt)}<br />`}<span class="muted">${item && describeWaitingRun(item)}</span>
      ${approved && item?.warning && html`<br /><b>Warning: ${sanitize(item.warning)}.</b>`}`,
    details: item && html`<${CommitFacts} item=${item} />`,
    input: 'Comment (optional)',
    confirmLabel: approved ? `Approve${acceptsMovedTag ? ' anyway' : ''}` : 'Reject',
    isDestructive: !approved || acceptsMovedTag,
    onConfirm: async (/** @type {string} */ _, /** @type {string} */ message) => {
      await post(`/v1/runs/${run.id}/decisions`, { task, approved, message, acceptMovedTag: acceptsMovedTag || undefined }).catch((error) => {
        // The dialog stays open, and shows the error above a button that overrides it.
        if (error.code === 'conflict/tag-moved' && activeDialog.get()) activeDialog.set(createConfirmation(true));
        throw error;
      });
      showToast(approved ? 'Approved' : 'Rejected');
    },
  });
  activeDialog.set(createConfirmation(false));
}

/**
 * Describes what a waiting run is about, as in `shop · tag v1 · 3f2a9c1 Fix the cart · started by ann · expires 14:02`.
 * @param {import('api').components['schemas']['WaitingItem']} item
 */
export function describeWaitingRun({ repository, gitRef, commit, commitTitle, startedBy, expiresAt }) {
  const parts = [repository, formatBranch(gitRef), commit && `${commit.slice(0, 7)} ${commitTitle}`.trim(), startedBy && `started by ${startedBy}`];
  return sanitize([...parts, expiresAt && `expires ${formatClockTime(expiresAt)}`].filter(Boolean).join(' · '));
}
