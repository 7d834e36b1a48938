// The contributors of a repository whose pull requests start runs without an approval.

import { html } from './base.js';
import { buildQuery, request } from './api.js';
import { RelativeTime } from './clocks.js';
import { ActionButton, activeDialog, showToast, useApi } from './components.js';
import { sanitize } from './format.js';
import { buildPath } from './route.js';

/** @typedef {import('api').components['schemas']} Schemas */

/** @param {{ repository: Schemas['Repository'] }} props */
export function Contributors({ repository }) {
  const { data, reload } = useApi(`/v1/contributors${buildQuery({ repository: repository.name })}`);
  /** @type {Schemas['Contributor'][]} */
  const contributors = data?.contributors ?? [];
  const confirmWithdrawal = (/** @type {Schemas['Contributor']} */ { id, name }) => activeDialog.set({
    title: `Withdraw the approval of ${sanitize(name)}?`,
    description: `The next commit of this contributor in ${sanitize(repository.name)} needs an approval again.`,
    confirmLabel: 'Withdraw',
    isDestructive: true,
    onConfirm: async () => {
      await request(buildPath('v1', 'contributors', repository.name, id), { method: 'DELETE' });
      showToast('Withdrawn');
      reload();
    },
  });
  return contributors.length > 0 && html`<section aria-label="Approved contributors"><h2>Approved contributors</h2>
    <ul class="entries">${contributors.map((contributor) => html`<li key=${contributor.id}>
      <span><b>${sanitize(contributor.name)}</b><br />
        <span class="muted">approved by ${sanitize(contributor.approvedBy)} <${RelativeTime} time=${contributor.approvedAt} /></span></span>
      <${ActionButton} for="withdrawContributor" namespace=${repository.namespace} onClick=${() => confirmWithdrawal(contributor)}>Withdraw<//></li>`)}</ul></section>`;
}
