// The Secrets page: lists the names and keys of the stored Secrets, and sets or removes their values. The server never
// sends a value to the page.

import { html, useRef, useState } from './base.js';
import { buildQuery, post, request, toApiError } from './api.js';
import { ActionButton, DenialReasons, ErrorNotice, PLAIN_TEXT, Pending, activeDialog, showToast, useApi, useDenialReason, useTitle } from './components.js';
import { sanitize } from './format.js';
import { buildPath } from './route.js';

/** @typedef {import('api').components['schemas']} Schemas */
/** @typedef {Schemas['SecretSummary']} Secret */

/** @param {Secret} secret */
const describeOwner = (secret) => sanitize(secret.repository ? `repository ${secret.repository}` : `namespace ${secret.namespace}`);

/** The fields of a Secret's limits: the name, the label and an example. */
const LIMIT_FIELDS = /** @type {const} */ ([['branches', 'Branches', 'main, release/*'], ['tags', 'Tags', 'v*'], ['approvers', 'Approvers', 'role:operator']]);

/** @param {Secret} secret */
const describeLimits = ({ limits }) => sanitize(LIMIT_FIELDS.map(([name]) => (limits?.[name]?.length ? ` · ${name}: ${limits[name].join(', ')}` : '')).join(''));

export default function SecretsPage() {
  useTitle('Secrets');
  return html`<h1>Secrets</h1><${SecretList} />`;
}

/**
 * Lists all Secrets, or those of one repository, above the form that sets a value.
 * @param {{ repository?: Schemas['Repository'] }} props
 */
export function SecretList({ repository }) {
  const response = useApi(`/v1/secrets${buildQuery({ repository: repository?.name })}`, { interval: 15_000 });
  const repositories = useApi(repository ? '' : '/v1/repositories').data?.repositories ?? [];
  const isDenied = Boolean(useDenialReason(repository?.namespace)('setSecret'));
  if (!response.data) return html`<${Pending} ...${response} />`;
  /** @type {Secret[]} */
  const secrets = response.data.secrets;
  return html`<p class="muted">${secrets.length ? 'Stored values are never shown. To replace a value, set the same key again.' : 'There are no Secrets yet. A Secret gives tasks a password or token.'}</p>
    <ul class="entries">${secrets.flatMap((secret) => (secret.keys.length ? secret.keys : ['']).map((key) => html`
      <li key=${[secret.namespace, secret.repository, secret.name, key].join('/')}>
        <span><b>${sanitize(secret.name)}</b>${key && `:${sanitize(key)}`}<br /><span class="muted">${describeOwner(secret)}${describeLimits(secret)}</span></span>
        <${ActionButton} for="removeSecret" namespace=${secret.namespace} onClick=${() => confirmRemoval(secret, key, response.reload)}>Remove<//></li>`))}</ul>
    ${!isDenied && html`<details class="disclosure" open=${!repository}><summary>Set a value</summary>
      <${SecretForm} secrets=${secrets} repositories=${repositories} owner=${repository} reload=${response.reload} /></details>`}
    ${!repository && html`<${DenialReasons} operations=${['setSecret', 'removeSecret']} />`}`;
}

/** @param {Secret} secret @param {string} key @param {() => void} reload */
function confirmRemoval(secret, key, reload) {
  activeDialog.set({
    title: `Remove ${sanitize([secret.name, key].filter(Boolean).join(':'))} from the ${describeOwner(secret)}?`,
    description: 'The value cannot be restored. New runs that need it will fail.',
    confirmLabel: 'Remove',
    isDestructive: true,
    onConfirm: async () => {
      await request(buildPath('v1', 'secrets', secret.name) + buildQuery({ namespace: secret.namespace, repository: secret.repository, key }), { method: 'DELETE' });
      showToast('Removed');
      reload();
    },
  });
}

/**
 * Returns the content of a file in Base64.
 * @param {File} file
 */
async function readBase64(file) {
  const bytes = new Uint8Array(await file.arrayBuffer());
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''));
}

/** @param {{ secrets: Secret[], repositories: Schemas['Repository'][], owner?: Schemas['Repository'], reload: () => void }} props */
function SecretForm({ secrets, repositories, owner, reload }) {
  const [repository, setRepository] = useState(owner?.name ?? '');
  const [name, setName] = useState('');
  const [typedLimits, setTypedLimits] = useState(/** @type {Record<string, string>} */ ({}));
  const stored = secrets.find((secret) => repository && secret.repository === repository && secret.name === name);
  // A request replaces all limits, so the fields that the user has not edited contain the stored ones.
  const limitTexts = Object.fromEntries(LIMIT_FIELDS.map(([field]) => [field, typedLimits[field] ?? stored?.limits?.[field]?.join(', ') ?? '']));
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState(/** @type {import('./api.js').ApiError | undefined} */ (undefined));
  const valueInput = useRef(/** @type {HTMLInputElement | null} */ (null));
  const fileInput = useRef(/** @type {HTMLInputElement | null} */ (null));
  const denialReason = useDenialReason((owner ?? repositories.find((entry) => entry.name === repository))?.namespace);
  const submit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    const [namespace, key] = ['namespace', 'key'].map((field) => String(form.get(field) ?? '').trim());
    const file = fileInput.current?.files?.[0];
    const limits = Object.fromEntries(LIMIT_FIELDS.map(([field]) => [field, limitTexts[field].split(',').map((entry) => entry.trim()).filter(Boolean)]));
    const changesLimits = repository && Object.keys(typedLimits).length > 0 && Object.values(limits).some((entries) => entries.length);
    const hasValue = Boolean(valueInput.current?.value || file?.size);
    const keepsValue = changesLimits && stored && !hasValue;
    setBusy(true);
    setError(undefined);
    try {
      // The limits come first, so that no run gets the value without them.
      if (changesLimits && (hasValue || keepsValue)) await post(buildPath('v1', 'secrets', name, 'limits'), { repository, limits, create: true });
      if (!keepsValue) await post('/v1/secrets', { namespace, repository, name, key, value: valueInput.current?.value, valueBase64: file && await readBase64(file) });
      for (const input of [valueInput.current, fileInput.current]) if (input) input.value = '';
      setTypedLimits({});
      showToast('Saved');
      reload();
    } catch (cause) {
      setError(toApiError(cause));
    }
    setBusy(false);
  };
  return html`<form class="form" onSubmit=${submit} aria-label="Set a value">
    ${!owner && html`<label class="field">Available to<select onChange=${(/** @type {any} */ event) => setRepository(event.target.value)}>
      <option value="">All runs of a namespace</option>
      ${repositories.map((entry) => html`<option key=${entry.name} value=${entry.name}>Repository ${sanitize(entry.name)}</option>`)}</select></label>`}
    <div>${repository
      ? html`<p class="muted">Pull requests from forks do not get the Secrets of a repository.</p>`
      : html`<label class="field">Namespace<input name="namespace" placeholder="default" ...${PLAIN_TEXT} /></label>`}</div>
    <label class="field">Secret name<input name="name" required placeholder="deploy" ...${PLAIN_TEXT}
      onInput=${(/** @type {any} */ event) => setName(event.target.value.trim())} /></label>
    <label class="field">Key<input name="key" required placeholder="token" ...${PLAIN_TEXT} /></label>
    <label class="field">Value (one line)<input ref=${valueInput} type="password" autocomplete="new-password" /></label>
    <label class="field">Or a file, for several lines or binary data<input ref=${fileInput} type="file" /></label>
    ${repository && !denialReason('limitSecret') && html`<details><summary>Limit this Secret</summary>
      <p class="muted">Only runs for these branches or tags get the Secret, and only tasks after an approval by one of the approvers. If all fields are empty, its limits do not change.
        ${stored && ' To change only the limits, leave the value empty.'}</p>
      ${LIMIT_FIELDS.map(([field, label, example]) => html`<label class="field">${label}<input name=${field} placeholder=${example} ...${PLAIN_TEXT}
        value=${limitTexts[field]} onInput=${(/** @type {any} */ event) => setTypedLimits({ ...typedLimits, [field]: event.target.value })} /></label>`)}</details>`}
    ${error && html`<${ErrorNotice} error=${error} />`}
    <p class="buttons start"><button type="submit" class="strong" disabled=${isBusy || Boolean(denialReason('setSecret'))}>Save</button></p>
  </form>`;
}
