// The page on which a signed-in person confirms `tenon login`.

import { html, useEffect, useState } from './base.js';
import { get, post, toApiError } from './api.js';
import { ErrorNotice, Loading, currentUser } from './components.js';
import { SignInForm, describeRoles } from './signin.js';

/** @typedef {import('./api.js').ApiError} ApiError */
/** @typedef {import('api').components['schemas']} Schemas */

/**
 * Asks the signed-in person to confirm or reject a request of `tenon login`.
 * @param {{ code: string }} props
 */
export default function ConfirmLogin({ code }) {
  const path = `/v1/logins/${encodeURIComponent(code)}`;
  const user = currentUser.use();
  const [login, setLogin] = useState(/** @type {Schemas['PendingLogin'] | undefined} */ (undefined));
  const [state, setState] = useState('pending');
  const [error, setError] = useState(/** @type {ApiError | undefined} */ (undefined));
  const fail = (/** @type {unknown} */ error) => setError(toApiError(error));
  useEffect(() => { get(path).then(setLogin, fail); }, [path]);
  const decide = (/** @type {boolean} */ confirmed) => {
    setState('sending');
    post(path, { confirmed }).then((status) => setState(status.state), fail);
  };
  if (error?.code === 'conflict/not-signed-in') return html`<${SignInForm} />`;
  if (error) return html`<div class="signin"><h1>Confirm tenon login</h1><${ErrorNotice} error=${error} /></div>`;
  if (!login || !user) return html`<${Loading} />`;
  if (state === 'confirmed' || state === 'ended') {
    return html`<div class="signin" role="status">
      <h1>${state === 'confirmed' ? 'The command line is signed in' : 'The request was rejected'}</h1>
      <p>You can close this tab, or <a href="/">go to the first page</a>.</p>
    </div>`;
  }
  return html`<div class="signin">
    <h1>Confirm tenon login</h1>
    <p>A command line on <b>${login.host}</b> (${login.address}) wants to act as <b>${user.name}</b>, with ${describeRoles(user)}.</p>
    ${!login.isSameAddress && html`<div class="notice"><p>The request comes from a different IP address than this browser. This is normal if you use SSH or another device.</p></div>`}
    <p>Confirm only if you ran <code>tenon login</code> yourself, and your terminal shows this code:</p>
    <p><b>${login.code}</b></p>
    <p class="buttons start">
      <button class="strong" disabled=${state === 'sending'} onClick=${() => decide(true)}>Confirm</button>
      <button disabled=${state === 'sending'} onClick=${() => decide(false)}>Reject</button>
    </p>
  </div>`;
}
