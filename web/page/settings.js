// The settings of a repository: its connection, its webhook deliveries, its Secrets and who can read its runs.

import { html, useState } from './base.js';
import { buildQuery, post, request, toApiError } from './api.js';
import { RelativeTime } from './clocks.js';
import { ActionButton, DenialReasons, ErrorNotice, Pending, activeDialog, showToast, useApi } from './components.js';
import { CheckList, DeliveryOutcome, WebhookInstructions, askServer, needsManualWebhook, saveAccess } from './connect.js';
import { Contributors } from './contributors.js';
import { sanitize } from './format.js';
import { ExternalLink } from './origin.js';
import { buildPath, navigate } from './route.js';
import { SecretList } from './secrets.js';
import { StatusIcon } from './states.js';

/** @typedef {import('api').components['schemas']} Schemas */
/** @typedef {Schemas['Repository']} Repository */

/** The number of deliveries that are listed until the user chooses to show all. */
const INITIAL_DELIVERIES = 10;
/** The ID prefix of deliveries that Tenon creates itself, by polling or for the first run. */
const POLLED_ID_PREFIX = 'seen-';

/** @param {{ repository: Schemas['RepositorySummary'] }} props */
export default function SettingsTab({ repository: { name, namespace } }) {
  const settings = useApi(buildPath('v1', 'repositories', name));
  const deliveries = useApi(`/v1/deliveries${buildQuery({ repository: name })}`, { interval: 5000 });
  const pending = [settings, deliveries].find((response) => !response.data);
  if (pending) return html`<${Pending} ...${pending} />`;
  const props = { repository: settings.data, deliveries: deliveries.data.deliveries };
  return html`<${Connection} ...${props} reload=${settings.reload} />
    <${Deliveries} ...${props} reload=${deliveries.reload} />
    <section aria-label="Secrets"><h2>Secrets</h2><${SecretList} repository=${settings.data} /></section>
    <${Contributors} repository=${settings.data} />
    <${Access} ...${props} reload=${settings.reload} />
    <${DenialReasons} namespace=${namespace} operations=${['addRepository']} />`;
}

/**
 * Describes whether the webhook works, judging by the stored deliveries.
 * @param {Schemas['Delivery'][]} deliveries the newest first
 */
function describeWebhook(deliveries) {
  if (deliveries[0]?.missed) return 'No webhook reported the latest event. Tenon found it by reading the repository.';
  const latest = deliveries.find((delivery) => !delivery.id.startsWith(POLLED_ID_PREFIX));
  if (!latest) return 'No event has arrived yet. Without a webhook, pull requests start no runs.';
  return html`The latest event arrived <${RelativeTime} time=${latest.receivedAt} />.`;
}

/** @param {Repository} repository */
function describeCredential({ connection, hasToken, app }) {
  if (connection) return html`From the connection <a href="/connections">${sanitize(connection)}</a>, which the operators of the cluster manage`;
  return hasToken || app ? 'Stored' : 'None, so commit statuses are not reported';
}

/** @param {{ repository: Repository, deliveries: Schemas['Delivery'][], reload: () => void }} props */
function Connection({ repository, deliveries, reload }) {
  const { name, namespace, url } = repository;
  const [result, setResult] = useState(/** @type {{ isBusy?: boolean, checks?: Schemas['RepositoryCheck'][], webhookInstructions?: string, error?: import('./api.js').ApiError }} */ ({}));
  const ask = async (/** @type {'connect' | 'test'} */ operation, body = {}) => {
    setResult({ isBusy: true });
    setResult(await askServer(name, operation, body).catch((cause) => ({ error: toApiError(cause) })));
    reload();
  };
  const confirmToken = () => activeDialog.set({
    title: `Set the access token of ${sanitize(name)}`,
    input: 'Access token of the Git server',
    isSecret: true,
    confirmLabel: 'Save',
    onConfirm: async (_, token) => {
      await saveAccess({ name, url, namespace, token: token.trim() || undefined });
      showToast('Saved');
      reload();
    },
  });
  return html`<section aria-label="Connection"><h2>Connection</h2>
    <dl class="values">
      <div><dt>URL</dt><dd><${ExternalLink} url=${url}>${sanitize(url)}<//></dd></div>
      <div><dt>Access token</dt><dd>${describeCredential(repository)}</dd></div>
      <div><dt>Webhook</dt><dd><code>${sanitize(repository.webhook)}</code><br />${describeWebhook(deliveries)}</dd></div>
    </dl>
    <p class="buttons start">
      <${ActionButton} for="testRepository" namespace=${namespace} busy=${result.isBusy} onClick=${() => ask('test')}>Check<//>
      ${!repository.connection && html`<${ActionButton} for="connectRepository" namespace=${namespace} busy=${result.isBusy} onClick=${() => ask('connect', { createWebhook: true })}>Set up the webhook<//>
        <${ActionButton} for="addRepository" namespace=${namespace} onClick=${confirmToken}>Set the token<//>`}</p>
    <div role="status">${result.isBusy && html`<p class="muted">Contacting the Git server…</p>`}
      ${result.checks && html`<div class="notice"><${CheckList} checks=${result.checks} />
        ${needsManualWebhook(result) && html`<${WebhookInstructions} repository=${repository} instructions=${result.webhookInstructions} />`}</div>`}</div>
    ${result.error && html`<${ErrorNotice} error=${result.error} />`}
  </section>`;
}

/** @param {{ repository: Repository, deliveries: Schemas['Delivery'][], reload: () => void }} props */
function Deliveries({ repository, deliveries, reload }) {
  const [showsAll, setShowsAll] = useState(false);
  const shown = deliveries.slice(0, showsAll ? undefined : INITIAL_DELIVERIES);
  return html`<section aria-label="Webhook deliveries"><h2>Webhook deliveries</h2>
    ${deliveries.length
      ? html`<ul class="table deliveries">${shown.map((delivery) => html`<${DeliveryRow} key=${delivery.id} delivery=${delivery} namespace=${repository.namespace} reload=${reload} />`)}</ul>`
      : html`<p class="muted">No deliveries yet. Push a commit to see which runs it starts, or why it starts none.</p>`}
    ${shown.length < deliveries.length && html`<p class="buttons start foot"><button onClick=${() => setShowsAll(true)}>Show all ${deliveries.length} deliveries</button></p>`}
  </section>`;
}

/** @param {{ delivery: Schemas['Delivery'], namespace: string, reload: () => void }} props */
function DeliveryRow({ delivery, namespace, reload }) {
  const run = delivery.runs.find((entry) => entry.run)?.run;
  const hasFailed = delivery.runs.some((entry) => entry.failed);
  const iconStatus = hasFailed ? 'failed' : delivery.state === 'waiting' ? 'waiting' : run ? 'succeeded' : 'skipped';
  const confirmRedelivery = () => activeDialog.set({
    title: `Redeliver ${sanitize(delivery.what)} in ${sanitize(delivery.repository)}?`,
    description: 'The event is processed again and starts new runs.',
    confirmLabel: 'Redeliver',
    onConfirm: async () => {
      await post(buildPath('v1', 'deliveries', delivery.id, 'repeat'));
      showToast('Redelivered');
      reload();
    },
  });
  return html`<li><a href=${run ? buildPath('runs', run) : undefined}><${StatusIcon} status=${iconStatus} />
      <span class="name">${sanitize(delivery.what)}</span>
      <span class="wide"><${DeliveryOutcome} delivery=${delivery} /></span>
      <span class="when"><${RelativeTime} time=${delivery.receivedAt} /></span></a>
    <span class="buttons"><${ActionButton} for="repeatDelivery" namespace=${namespace} onClick=${confirmRedelivery}>Redeliver<//></span></li>`;
}

/** @param {{ repository: Repository, reload: () => void }} props */
function Access({ repository: { name, namespace, url, public: isPublic }, reload }) {
  const label = isPublic ? 'Make private' : 'Make public';
  const confirmVisibility = () => activeDialog.set({
    title: `Make ${sanitize(name)} ${isPublic ? 'private' : 'public'}?`,
    description: isPublic ? 'Links in commit statuses will require a sign-in.' : 'Anybody will be able to read its runs and logs, including earlier ones.',
    confirmLabel: label,
    onConfirm: () => post('/v1/repositories', { name, url, namespace, public: !isPublic }).then(reload),
  });
  const confirmRemoval = () => activeDialog.set({
    title: `Remove ${sanitize(name)} from Tenon?`,
    description: 'Pushes will no longer start runs, and its Secrets are deleted. Its runs are kept.',
    confirmLabel: 'Remove',
    isDestructive: true,
    onConfirm: async () => {
      await request(buildPath('v1', 'repositories', name), { method: 'DELETE' });
      navigate('/repositories');
    },
  });
  return html`<section aria-label="Access"><h2>Access</h2>
    <p>${isPublic ? 'Anybody can read the runs and logs of this repository.' : `Only people with a role in the namespace ${sanitize(namespace)} can read the runs and logs.`}</p>
    <p class="buttons start"><${ActionButton} for="addRepository" namespace=${namespace} onClick=${confirmVisibility}>${label}<//>
      <${ActionButton} for="removeRepository" namespace=${namespace} onClick=${confirmRemoval}>Remove the repository<//></p></section>`;
}
