// The sign-in page. It exchanges an API token for a session cookie that scripts cannot read.

import { html, useEffect, useState } from './base.js';
import { isSignedOut, signIn, toApiError } from './api.js';
import { ErrorNotice, currentUser } from './components.js';
import { navigate } from './route.js';

export function SignInPage() {
  const [error, setError] = useState(/** @type {import('./api.js').ApiError | undefined} */ (undefined));
  const [isBusy, setBusy] = useState(false);
  useEffect(() => { document.title = 'Sign in · Tenon'; }, []);
  const submit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const token = String(new FormData(/** @type {HTMLFormElement} */ (event.target)).get('token')).trim();
    setBusy(true);
    try {
      currentUser.set(await signIn(token));
      isSignedOut.set(false);
      if (location.pathname === '/signin') navigate('/', { replace: true });
    } catch (error) {
      setError(toApiError(error));
    }
    setBusy(false);
  };
  return html`<form class="signin" onSubmit=${submit}>
    <h1>Sign in</h1>
    <p>This cluster requires an API token. An administrator can create one with <code>tenon tokens create ann --role viewer</code></p>
    <input class="visually-hidden" tabindex="-1" aria-hidden="true" autocomplete="username" value="tenon" readonly />
    <label class="field">Token<input name="token" type="password" autocomplete="current-password" required autofocus /></label>
    ${error && html`<${ErrorNotice} error=${error} />`}
    <p class="buttons start"><button class="strong" disabled=${isBusy}>Sign in</button></p>
    <p class="muted">You stay signed in for 12 hours in this browser.</p>
  </form>`;
}
