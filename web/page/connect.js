// The page that adds and connects a repository, and the display of checks and webhook deliveries.

import { html, useEffect, useRef, useState } from './base.js';
import { SERVER_REQUEST, post, request, toApiError } from './api.js';
import { ActionButton, Command, DenialReasons, ErrorNotice, PLAIN_TEXT, WithCode, activeDialog, useDenialReason, useTitle } from './components.js';
import { sanitize, sanitizeLines } from './format.js';
import { repositoryUrl } from './pipeline.js';
import { buildPath } from './route.js';
import { StatusIcon } from './states.js';

/** @typedef {import('api').components['schemas']} Schemas */
/** @typedef {import('./api.js').ApiError} ApiError */

/** The maximum number of errors and other reasons that are shown for a delivery. */
const MAX_REASONS = 5;
/** The types of Git servers, for servers that Tenon cannot detect. */
const FORGES = { github: 'GitHub', gitlab: 'GitLab', gitea: 'Gitea or Forgejo', bitbucket: 'Bitbucket Cloud', 'bitbucket-server': 'Bitbucket Data Center', git: 'Plain Git server' };

/**
 * Adds a repository or changes its settings. Fails and changes nothing if Tenon cannot access it with them.
 * @param {object} settings
 */
export async function saveAccess(settings) {
  const options = { ...SERVER_REQUEST, method: 'POST', body: { ...settings, requireAccess: true } };
  return (await request('/v1/repositories', options)).json();
}

/**
 * Sends a request for which the cluster contacts the server of a repository, and returns the response.
 * @param {string} name @param {'connect' | 'test'} operation @param {object} body
 */
export async function askServer(name, operation, body) {
  const options = { ...SERVER_REQUEST, method: 'POST', body };
  return (await request(buildPath('v1', 'repositories', name, operation), options)).json();
}

/**
 * Shows the runs that a delivery has started, or why it has started none. Each error is a block of its own.
 * @param {{ delivery: Schemas['Delivery'] }} props
 */
export function DeliveryOutcome({ delivery }) {
  const started = [...new Set(delivery.runs.filter((entry) => entry.run).map((entry) => entry.name))].join(', ');
  // The event is already named beside the description.
  const prefix = `${delivery.what}: `;
  const message = delivery.message.startsWith(prefix) ? delivery.message.slice(prefix.length) : delivery.message;
  const refusal = delivery.statuses.find((status) => status.message)?.message;
  const reasons = [
    ...(refusal ? [{ name: 'A commit status was rejected', message: refusal, failed: true }] : []),
    ...delivery.runs.filter((entry) => entry.failed),
    ...delivery.runs.filter((entry) => !entry.failed && !started),
  ];
  const summary = [started && `started ${started}`, message].filter(Boolean).join('; ') || (delivery.state === 'waiting' ? 'not processed yet' : 'no run was started');
  return html`<span class="outcome"><span class="muted"><${WithCode} text=${sanitize(summary)} /></span>
    ${reasons.slice(0, MAX_REASONS).map((reason) => html`<span class=${reason.failed ? 'problem' : 'muted'}>
      ${reason.name !== delivery.what && !reason.message.startsWith(`${reason.name}:`) && html`<b>${sanitize(reason.name)}:</b> `}<${WithCode} text=${sanitizeLines(reason.message)} /></span>`)}
    ${reasons.length > MAX_REASONS && html`<span class="muted">and ${reasons.length - MAX_REASONS} more</span>`}</span>`;
}

/** @param {{ checks: Schemas['RepositoryCheck'][] }} props */
export function CheckList({ checks }) {
  return html`<dl class="values">${checks.map((check) => {
    const [status, label] = check.unchecked ? ['skipped', 'unknown'] : check.good ? ['succeeded', 'ok'] : ['failed', 'failed'];
    return html`<div><dt><${StatusIcon} status=${status} /> ${check.what}: ${label}</dt>
      <dd><${WithCode} text=${sanitize(check.message)} />${check.what === 'secrets' && !check.good && '; add it under Secrets in the settings of the repository'}</dd></div>`;
  })}</dl>`;
}

/**
 * Shows what to enter on the Git server. A stored secret cannot be read again, so the user can replace it.
 * @param {{ repository: Schemas['Repository'], instructions: string, secret?: string }} props
 */
export function WebhookInstructions({ repository: { name, namespace, url }, instructions, secret = '' }) {
  const [newSecret, setNewSecret] = useState('');
  const confirmReplacement = () => activeDialog.set({
    title: `Replace the webhook secret of ${sanitize(name)}?`,
    description: 'Tenon will reject the events of a webhook that still has the old secret.',
    confirmLabel: 'Replace',
    onConfirm: async () => {
      const created = [...crypto.getRandomValues(new Uint8Array(20))].map((byte) => byte.toString(16).padStart(2, '0')).join('');
      await post('/v1/repositories', { name, url, namespace, secret: created });
      setNewSecret(created);
    },
  });
  return html`${instructions && html`<p>${sanitize(instructions)}</p>`}
    ${newSecret || secret ? html`<${NewSecret} secret=${newSecret || secret} />` : html`<p>The secret was only shown when it was created. If you do not have it, create a new one.</p>
      <p class="buttons start"><${ActionButton} for="addRepository" namespace=${namespace} onClick=${confirmReplacement}>Create a new secret<//></p>`}`;
}

/**
 * Returns whether the user must finish the webhook by hand.
 * @param {{ checks?: Schemas['RepositoryCheck'][], webhookInstructions?: string }} connection
 */
export const needsManualWebhook = ({ checks = [], webhookInstructions }) => Boolean(webhookInstructions) || checks.some((check) => check.what === 'webhook' && !check.good);

/** @param {{ connection: Schemas['ConnectRepositoryResponse'], secret: string }} props */
function ConnectionResult({ connection, secret }) {
  const { checks, delivery, repository, suggestedPipeline, webhookInstructions } = connection;
  const run = delivery?.runs.find((entry) => entry.run)?.run;
  const isUnreadable = checks.some((check) => check.what === 'git' && !check.good && !check.unchecked);
  return html`${isUnreadable && html`<p><b>Tenon cannot read it yet.</b> Check the URL and the token in the form, and connect again.</p>`}
    <${CheckList} checks=${checks.filter((check) => !suggestedPipeline || check.what !== 'files')} />
    ${needsManualWebhook(connection)
      ? html`<${WebhookInstructions} repository=${repository} instructions=${webhookInstructions} secret=${secret} />`
      : secret && !checks.some((check) => check.what === 'webhook') && html`<${NewSecret} secret=${secret} />`}
    ${suggestedPipeline && html`<p><b>The repository has no pipeline yet.</b> Run <code>tenon init</code> in a clone, and push the files that it writes.</p>
      <details class="disclosure"><summary>Show the pipeline that it would write</summary><pre>${sanitizeLines(suggestedPipeline)}</pre></details>`}
    ${delivery && !suggestedPipeline && html`<p>${sanitize(delivery.what)}: <${DeliveryOutcome} delivery=${delivery} />${run && html`<a href=${buildPath('runs', run)}>Open the run</a>`}</p>`}`;
}

/** @param {{ secret: string }} props */
const NewSecret = ({ secret }) => html`<p>Store the secret of the webhook now, because it is not shown again:</p><${Command} text=${secret} />`;

export default function ConnectPage() {
  useTitle('Connect a repository');
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState(/** @type {ApiError | undefined} */ (undefined));
  const [added, setAdded] = useState({ name: '', secret: '' });
  const [connection, setConnection] = useState(/** @type {Schemas['ConnectRepositoryResponse'] | undefined} */ (undefined));
  const result = useRef(/** @type {HTMLElement | null} */ (null));
  // On a small screen, the form hides the result.
  useEffect(() => {
    if (connection) result.current?.scrollIntoView();
  }, [connection]);
  const isDenied = Boolean(useDenialReason()('addRepository'));
  const canConnectMany = !useDenialReason()('addConnection');
  const submit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const element = /** @type {HTMLFormElement} */ (event.target);
    const form = new FormData(element);
    const [url, name, namespace, token, forge] = ['url', 'name', 'namespace', 'token', 'forge'].map((field) => String(form.get(field) ?? '').trim());
    setBusy(true);
    setError(undefined);
    setConnection(undefined);
    try {
      // An empty token would remove the stored token of an existing repository.
      const { repository, secret } = await saveAccess({ url, name, namespace, forge, token: token || undefined, public: form.has('public') || undefined });
      /** @type {HTMLInputElement} */ (element.elements.namedItem('token')).value = '';
      // Only the first response for a repository contains its secret.
      if (secret || repository.name !== added.name) setAdded({ name: repository.name, secret });
      setConnection(await askServer(repository.name, 'connect', { createWebhook: form.has('webhook'), startRun: form.has('start') }));
    } catch (cause) {
      setError(toApiError(cause));
    }
    setBusy(false);
  };
  return html`<h1>Connect a repository</h1>
  ${canConnectMany && html`<p>For many repositories, <a href="/connections">connect their organisation</a> instead.</p>`}
  <form class="form" onSubmit=${submit} aria-label="Connect a repository">
    <label class="field">URL<input name="url" required placeholder="https://github.com/acme/app" ...${PLAIN_TEXT} /></label>
    <label class="field">Access token of the Git server<input name="token" type="password" autocomplete="new-password" />
      <small class="muted">Use the token of an owner of the repository, so that Tenon can create the webhook and see who has write access.</small></label>
    <label class="field">Name (optional)<input name="name" placeholder="the last part of the URL" ...${PLAIN_TEXT} /></label>
    <label class="field">Namespace (optional)<input name="namespace" ...${PLAIN_TEXT} /></label>
    <label class="field">Type of the Git server<select name="forge"><option value="">Detect automatically</option>
      ${Object.entries(FORGES).map(([value, label]) => html`<option value=${value}>${label}</option>`)}</select></label>
    <label class="choice"><input type="checkbox" name="webhook" defaultChecked=${true} /><span>Create the webhook</span></label>
    <label class="choice"><input type="checkbox" name="start" defaultChecked=${true} /><span>Start the first run</span></label>
    <label class="choice"><input type="checkbox" name="public" /><span>Let anybody read its runs and logs</span></label>
    ${error && html`<${ErrorNotice} error=${error} />`}
    <p class="buttons start"><button type="submit" class="strong" disabled=${isBusy || isDenied}>${isBusy ? 'Connecting…' : 'Connect'}</button></p>
    <${DenialReasons} operations=${['addRepository']} />
  </form>
  <div role="status" ref=${result}>${added.name && !isBusy && (added.secret || !error) && html`<div class="notice"><p><b>${sanitize(added.name)} was added.</b> <a href=${repositoryUrl(added.name)}>Open the repository</a></p>
    ${connection ? html`<${ConnectionResult} connection=${connection} secret=${added.secret} />` : added.secret && html`<${NewSecret} secret=${added.secret} />`}</div>`}</div>`;
}
