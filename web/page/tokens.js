// The page for admins that lists, creates and revokes tokens.

import { html, useState } from './base.js';
import { post, request, toApiError } from './api.js';
import { RelativeTime } from './clocks.js';
import { Command, ErrorNotice, PLAIN_TEXT, Pending, SearchField, activeDialog, currentUser, showToast, useApi, useTitle } from './components.js';
import { formatClockTime, pluralize, sanitize } from './format.js';
import { buildPath } from './route.js';
import { describeGrants } from './signin.js';

/** @typedef {import('api').components['schemas']['TokenInfo']} Token */

/** Maximum number of rows. The filter finds the other tokens. */
const MAX_ROWS = 100;
const SECONDS_PER_DAY = 86_400;

export default function TokensPage() {
  const user = currentUser.use();
  useTitle('Tokens');
  if (!user) return html`<${Pending} />`;
  return html`<h1>Tokens</h1>${user.name ? html`<${TokenList} />` : html`<div class="notice">
    <p><b>This cluster has no authentication, so it needs no tokens.</b> To secure a cluster, start its first coordinator with <code>--tls</code>.</p></div>`}`;
}

/** @param {Token} token */
const describeRights = (token) => (token.kind === 'api' ? describeGrants(token.grants.length ? token.grants : [token]) : `join token for ${token.kind === 'node' ? 'a coordinator' : 'an agent'}`);

function TokenList() {
  const response = useApi('/v1/tokens');
  const [filter, setFilter] = useState('');
  if (!response.data) return html`<${Pending} ...${response} />`;
  /** @type {import('api').components['schemas']['ListTokensResponse']} */
  const { tokens, missing } = response.data;
  // A join token works only once.
  const usable = tokens.filter((token) => token.kind === 'api' || !token.usedAt);
  const matches = usable.filter((token) => `${token.person ?? ''} ${token.name} ${token.id} ${describeRights(token)}`.toLowerCase().includes(filter.toLowerCase()))
    .sort((a, b) => Date.parse(b.createdAt) - Date.parse(a.createdAt));
  return html`<${TokenForm} reload=${response.reload} />
    <${SearchField} label="Filter by name or role" value=${filter} onInput=${setFilter} />
    <ul class="entries">${matches.slice(0, MAX_ROWS).map((token) => html`<${TokenRow} key=${token.id} token=${token} reload=${response.reload} />`)}</ul>
    <p class="muted foot" role="status">${matches.length > MAX_ROWS && `${MAX_ROWS} of `}${pluralize(matches.length, 'token')}
      ${missing.length > 0 && `. Uses on ${sanitize(missing.join(', '))} are missing, because no answer arrived.`}</p>`;
}

/** @param {{ token: Token, reload: () => void }} props */
function TokenRow({ token, reload }) {
  const name = sanitize([token.person, token.name || token.id].filter(Boolean).join(' · '));
  const usedAt = token.lastUsedAt;
  const confirmRevocation = () => activeDialog.set({
    title: `Revoke the token ${name}?`,
    description: 'Programs and browser sessions that use it lose their access immediately.',
    confirmLabel: 'Revoke',
    isDestructive: true,
    onConfirm: async () => {
      await request(buildPath('v1', 'tokens', token.id), { method: 'DELETE' });
      showToast('Revoked');
      reload();
    },
  });
  return html`<li><span><b>${name}</b> · ${describeRights(token)}<br />
      <small class="muted">ID ${sanitize(token.id)} · ${usedAt ? html`used <${RelativeTime} time=${usedAt} />` : 'not used yet'}
        ${token.expiresAt ? ` · expires ${formatClockTime(token.expiresAt)}` : ' · does not expire'}${token.createdBy && token.createdBy !== token.person ? ` · created by ${sanitize(token.createdBy)}` : ''}</small></span>
    <button onClick=${confirmRevocation}>Revoke</button></li>`;
}

/** @param {{ reload: () => void }} props */
function TokenForm({ reload }) {
  const [result, setResult] = useState(/** @type {{ isBusy?: boolean, token?: string, error?: import('./api.js').ApiError }} */ ({}));
  const submit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const [name, role, namespaces, days] = ['name', 'role', 'namespaces', 'days'].map((field) => String(form.get(field)).trim());
    const body = { name, role, namespaces: namespaces.split(/[\s,]+/).filter(Boolean), seconds: Number(days) * SECONDS_PER_DAY };
    setResult({ isBusy: true });
    setResult(await post('/v1/tokens', body).catch((cause) => ({ error: toApiError(cause) })));
    reload();
  };
  return html`<details class="disclosure"><summary>Create a token</summary><form class="form" onSubmit=${submit}>
    <label class="field">Owner<input name="name" required placeholder="deploy-bot" ...${PLAIN_TEXT} /></label>
    <label class="field">Role<select name="role">${['viewer', 'submitter', 'operator', 'admin'].map((role) => html`<option>${role}</option>`)}</select></label>
    <label class="field">Namespaces (empty for all)<input name="namespaces" placeholder="web, docs" ...${PLAIN_TEXT} /></label>
    <label class="field">Days until it expires (empty for never)<input name="days" type="number" min="1" max="3650" defaultValue="90" /></label>
    ${result.error && html`<${ErrorNotice} error=${result.error} />`}
    <p class="buttons start"><button type="submit" class="strong" disabled=${result.isBusy}>Create</button></p></form>
    <div role="status">${result.token && html`<div class="notice"><p>Store the token now, because it is not shown again:</p><${Command} text=${result.token} /></div>`}</div>
  </details>`;
}
