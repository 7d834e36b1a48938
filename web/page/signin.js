// The sign-in page. It offers single sign-on and API tokens.

import { html, useEffect, useLayoutEffect, useRef, useState } from './base.js';
import { get, isSignedOut, request, signIn, toApiError } from './api.js';
import { ErrorNotice, currentUser } from './components.js';
import { sanitize } from './format.js';
import { Page } from './loader.js';
import { currentRoute, navigate } from './route.js';

/** @typedef {import('./api.js').ApiError} ApiError */
/** @typedef {import('api').components['schemas']} Schemas */

/** The delay before the list of identity providers is requested again. */
const RETRY_DELAY_MS = 2000;

export function SignInPage() {
  const route = currentRoute.use();
  const signedOut = isSignedOut.use();
  const code = route.page === 'signin' && route.query.get('code');
  useEffect(() => { document.title = 'Sign in · Tenon'; }, []);
  return code && !signedOut ? html`<${Page} name="login" code=${code} />` : html`<${SignInForm} />`;
}

/** Ends the browser's session, and opens the identity provider's sign-out page if the server names one. */
export async function signOut() {
  const user = await request('/v1/session', { method: 'DELETE' }).then((response) => response.json()).catch(() => ({}));
  isSignedOut.set(true);
  if (user.signOutUrl) location.assign(user.signOutUrl);
}

/**
 * Lists roles with their namespaces, as in "operator in web; viewer".
 * @param {{ role?: string, namespaces: string[] }[]} grants
 */
export const describeGrants = (grants) => sanitize(grants.map(({ role, namespaces }) => (namespaces.length ? `${role} in ${namespaces.join(', ')}` : role)).join('; '));

/**
 * Describes a user's roles, as in "the roles operator in web; viewer".
 * @param {Schemas['WhoAmIResponse']} user
 */
export function describeRoles(user) {
  const grants = user.grants?.length ? user.grants : [user];
  return `the role${grants.length > 1 ? 's' : ''} ${describeGrants(grants)}`;
}

export function SignInForm() {
  const [providers, setProviders] = useState(/** @type {Schemas['SignInProvider'][] | undefined} */ (undefined));
  const form = useRef(/** @type {HTMLFormElement | null} */ (null));
  const [error, setError] = useState(/** @type {ApiError | undefined} */ (undefined));
  const [isBusy, setBusy] = useState(false);
  const [failedLoads, setFailedLoads] = useState(0);
  useEffect(() => {
    // Without a retry, one failed request would hide single sign-on until the page is reloaded.
    const retry = () => setTimeout(() => setFailedLoads(failedLoads + 1), RETRY_DELAY_MS);
    get('/v1/sign-in/providers').then((list) => setProviders(list.providers), retry);
  }, [failedLoads]);
  useLayoutEffect(() => {
    if (!providers || form.current?.contains(document.activeElement)) return;
    /** @type {HTMLElement | null | undefined} */ (form.current?.querySelector(providers.length ? 'button' : '[name=token]'))?.focus();
  }, [providers]);
  const isSignInPath = location.pathname === '/signin' && !location.search;
  const openProvider = (/** @type {string} */ url) => {
    const returnPath = isSignInPath ? '/' : location.pathname + location.search + location.hash.replace(/^#signin$/, '');
    location.assign(`${url}&return=${encodeURIComponent(returnPath)}`);
  };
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
  return html`<form class="signin" ref=${form} onSubmit=${submit}>
    <h1>Sign in to Tenon</h1>
    <div>${providers?.length
    ? html`<p class="buttons start">${providers.map(({ name, url }) => html`<button type="button" class="strong" onClick=${() => openProvider(url)}>Continue with ${name}</button>`)}</p>
      <h2>Or use an API token</h2>`
    : providers && html`<p>This cluster requires an API token. An administrator can create one with <code>tenon tokens create ann --role viewer</code></p>`}</div>
    <input class="visually-hidden" tabindex="-1" aria-hidden="true" autocomplete="username" value="tenon" readonly />
    <label class="field">Token<input name="token" type="password" autocomplete="current-password" required /></label>
    ${error && html`<${ErrorNotice} error=${error} />`}
    <p class="buttons start"><button class=${providers?.length ? undefined : 'strong'} disabled=${isBusy}>Sign in</button></p>
    <p class="muted">With a token, you stay signed in for 12 hours in this browser.</p>
  </form>`;
}
