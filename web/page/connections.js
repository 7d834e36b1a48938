// The page that connects organisations, lists their connections and replaces their credentials.

import { html, useState } from './base.js';
import { SERVER_REQUEST, request, toApiError } from './api.js';
import { Command, ErrorNotice, PLAIN_TEXT, Pending, WithCode, activeDialog, showToast, useApi, useTitle } from './components.js';
import { pluralize, sanitize } from './format.js';
import { ExternalLink } from './origin.js';
import { repositoryUrl } from './pipeline.js';
import { buildPath } from './route.js';

/** @typedef {import('api').components['schemas']} Schemas */
/** @typedef {Schemas['Connection']} Connection */

/** The interval at which the list is updated, in milliseconds. New repositories are found in the background. */
const POLL_INTERVAL = 3000;
const FORGES = { github: 'GitHub', gitlab: 'GitLab', gitea: 'Gitea or Forgejo' };

export default function ConnectionsPage() {
  useTitle('Connections');
  const response = useApi('/v1/connections', { interval: POLL_INTERVAL });
  if (!response.data) return html`<${Pending} ...${response} />`;
  /** @type {Connection[]} */
  const connections = response.data.connections;
  return html`<h1>Connections</h1>
    <p>A connection adds all repositories of an organisation that have a <code>.tekton/</code> directory, with one credential and one webhook.</p>
    ${connections.map((connection) => html`<${ConnectionCard} key=${connection.name} connection=${connection} reload=${response.reload} />`)}
    <${NewConnection} key="new" connections=${connections} reload=${response.reload} />`;
}

/** @param {{ connection: Connection, reload: () => void }} props */
function ConnectionCard({ connection, reload }) {
  const { name, url, app, tokenExpires, repositories, skipped, warnings } = connection;
  const confirmRemoval = () => activeDialog.set({
    title: `Remove the connection ${sanitize(name)}?`,
    choices: [
      { value: 'false', label: 'Keep its repositories', description: 'They keep their Secrets, but lose the credential.' },
      { value: 'true', label: `Also remove ${pluralize(repositories.length, 'repository', 'repositories')}`, description: 'Their Secrets are deleted. Their runs are kept.' },
    ],
    confirmLabel: 'Remove',
    isDestructive: true,
    onConfirm: (choice) => request(`${buildPath('v1', 'connections', name)}?removeRepositories=${choice}`, { ...SERVER_REQUEST, method: 'DELETE' }).then(reload),
  });
  return html`<section class="connection" aria-label="Connection ${sanitize(name)}">
    <div class="heading"><h2>${sanitize(name)}</h2><button onClick=${confirmRemoval}>Remove</button></div>
    ${warnings.map((warning) => html`<p class="notice is-wait"><b>Warning:</b> <${WithCode} text=${sanitize(warning)} /></p>`)}
    <dl class="values">
      <div><dt>URL</dt><dd><${ExternalLink} url=${url}>${sanitize(url)}<//></dd></div>
      <div><dt>Credential</dt><dd>${app ? `GitHub App ${sanitize(app)}` : `Access token${tokenExpires ? `, expires on ${tokenExpires.slice(0, 10)}` : ''}`}</dd></div>
      <div><dt>Selects</dt><dd>${sanitize(connection.select.join(', '))}${connection.excluded.length > 0 && `, except ${sanitize(connection.excluded.join(', '))}`}</dd></div>
      <div><dt>Default namespace</dt><dd>${sanitize(connection.namespace)}</dd></div>
      ${connection.shared.length > 0 && html`<div><dt>Runs may also read</dt><dd>${sanitize(connection.shared.join(', '))}</dd></div>`}
    </dl>
    <details class="disclosure"><summary>${pluralize(repositories.length, 'repository', 'repositories')}${skipped.length > 0 && `, ${skipped.length} skipped`}${connection.discovering && ', searching for more…'}</summary>
      <p class="chips">${repositories.map((repository) => html`<a href=${repositoryUrl(repository)}>${sanitize(repository)}</a>`)}</p>
      ${skipped.map(({ path, reason }) => html`<p><b>${sanitize(path)}</b> was skipped: <${WithCode} text=${sanitize(reason)} /></p>`)}</details>
    <details class="disclosure"><summary>Replace the credential</summary>
      <${ConnectionForm} label="Replace" toRequest=${(/** @type {FormReader} */ read) => ({ name, mustExist: true, ...readCredential(read) })} reload=${reload}>
        <${CredentialFields} offersApp=${connection.forge === 'github'} /><//></details>
  </section>`;
}

/** @typedef {(field: string) => string | undefined} FormReader Returns `undefined` for an empty field. */

/** @param {FormReader} read */
const readCredential = (read) => ({ token: read('token'), tokenExpires: read('tokenExpires'), app: read('app'), appKey: read('appKey') });

/** @param {{ offersApp: boolean }} props */
function CredentialFields({ offersApp }) {
  const [usesApp, setUsesApp] = useState(false);
  return html`${offersApp && html`<label class="choice"><input type="checkbox" checked=${usesApp} onChange=${() => setUsesApp(!usesApp)} /><span>Use a GitHub App instead of a token</span></label>`}
    ${usesApp
      ? html`<label key="app" class="field">App ID<input name="app" required ...${PLAIN_TEXT} /></label>
        <label key="key" class="field">Private key of the App<input name="appKey" type="file" required /></label>`
      : html`<label key="token" class="field">Access token<input name="token" type="password" required autocomplete="new-password" /></label>
        <label key="expiry" class="field">Expiry date of the token (optional)<input name="tokenExpires" type="date" />
          <small class="muted">Tenon warns two weeks before this date.</small></label>`}`;
}

/** @param {{ connections: Connection[], reload: () => void }} props */
function NewConnection({ connections, reload }) {
  const [isFirst] = useState(!connections.length);
  const toRequest = (/** @type {FormReader} */ read) => ({
    url: read('url'), name: read('name'), namespace: read('namespace'), forge: read('forge'), select: read('select')?.split(/[\s,]+/).filter(Boolean),
    createWebhook: Boolean(read('webhook')), join: Boolean(read('join')), ...readCredential(read),
  });
  return html`<details class="disclosure connection" open=${isFirst}><summary>Connect an organisation</summary>
    <${ConnectionForm} label="Connect" toRequest=${toRequest} reload=${reload}>
      <label class="field">URL of the organisation or group<input name="url" required placeholder="https://github.com/acme" ...${PLAIN_TEXT} /></label>
      <${CredentialFields} offersApp=${true} />
      <label class="field">Repositories (optional)<input name="select" placeholder="*" ...${PLAIN_TEXT} />
        <small class="muted">For example, <code>web-*=web, api</code> selects api, and puts all web-* into the namespace web.</small></label>
      <label class="field">Name (optional)<input name="name" placeholder="the last part of the URL" ...${PLAIN_TEXT} /></label>
      <label class="field">Default namespace (optional)<input name="namespace" placeholder="the name" ...${PLAIN_TEXT} /></label>
      <label class="field">Type of the Git server<select name="forge"><option value="">Detect automatically</option>
        ${Object.entries(FORGES).map(([value, label]) => html`<option value=${value}>${label}</option>`)}</select></label>
      <label class="choice"><input type="checkbox" name="webhook" defaultChecked=${true} /><span>Create the webhook</span></label>
      <label class="choice"><input type="checkbox" name="join" /><span>Include repositories that are already connected<small>They keep their runs and Secrets, and use this credential.</small></span></label>
    <//></details>`;
}

/**
 * A form that adds or changes a connection, and shows what remains to be done on the Git server.
 * @param {{ label: string, toRequest: (read: FormReader) => object, reload: () => void, children: unknown }} props
 */
function ConnectionForm({ label, toRequest, reload, children }) {
  const [state, setState] = useState(/** @type {{ isBusy?: boolean, saved?: Schemas['AddConnectionResponse'], error?: import('./api.js').ApiError }} */ ({}));
  const submit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = /** @type {HTMLFormElement} */ (event.target);
    const fields = [...new FormData(form)];
    setState({ isBusy: true });
    try {
      const values = Object.fromEntries(await Promise.all(fields.map(async ([name, value]) => [name, value instanceof File ? await value.text() : value])));
      const body = toRequest((field) => values[field]?.trim() || undefined);
      setState({ saved: await (await request('/v1/connections', { ...SERVER_REQUEST, method: 'POST', body })).json() });
      for (const input of form.querySelectorAll('input')) if (input.type !== 'checkbox') input.value = '';
      showToast('Saved');
      reload();
    } catch (cause) {
      setState({ error: toApiError(cause) });
    }
  };
  const { isBusy, saved, error } = state;
  return html`<form class="form" onSubmit=${submit}>${children}
      ${error && html`<${ErrorNotice} error=${error} />`}
      <p class="buttons start"><button type="submit" class="strong" disabled=${isBusy}>${isBusy ? 'Contacting the Git server…' : label}</button></p></form>
    <div role="status">${saved && html`<div class="notice">
      <p><b>The connection ${sanitize(saved.connection?.name)} was saved.</b> ${saved.joined.length > 0 && `${pluralize(saved.joined.length, 'repository has', 'repositories have')} joined it.`}</p>
      ${saved.webhookError && html`<p>The webhook was not created: <${WithCode} text=${sanitize(saved.webhookError)} /></p>`}
      ${saved.webhookInstructions && html`<p>${sanitize(saved.webhookInstructions)}</p>
        ${saved.secret && html`<p>Store the secret of the webhook now, because it is not shown again:</p><${Command} text=${saved.secret} />`}`}</div>`}</div>`;
}
