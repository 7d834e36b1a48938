// Components and hooks that all pages share: data fetching, loading and error states, action buttons, toasts and
// dialogs.

import { createStore, html, useEffect, useLayoutEffect, useRef, useState } from './base.js';
import { get, getShared, isSignedOut, toApiError } from './api.js';
import { sanitize } from './format.js';
import { useShortcuts } from './keys.js';

/** @typedef {import('./api.js').ApiError} ApiError */
/** @typedef {import('api').components['schemas']['WhoAmIResponse']} User */

/** The signed-in user, including the operations that the user's role does not permit. */
export const currentUser = createStore(/** @type {User | undefined} */ (undefined));
isSignedOut.watch((signedOut) => signedOut && currentUser.set(undefined));

/** The roles that can apply to single namespaces, from the weakest to the strongest. */
const ROLES = ['viewer', 'submitter', 'operator', 'admin'];
/** The page's operations in a namespace that need the role `operator`. The others need `submitter`. */
const OPERATOR_OPERATIONS = [
  'addRepository', 'connectRepository', 'testRepository', 'removeRepository', 'withdrawContributor', 'limitSecret', 'removeSecret',
  'addBadge', 'removeBadge', 'removeArtifact',
];

/**
 * Returns a function that gives the reason why the user may not perform an operation, or '' if it is permitted.
 * @param {string} [namespace] the namespace of the changed object, in which the user can have a weaker role
 * @returns {(operation: string) => string}
 */
export function useDenialReason(namespace) {
  const user = currentUser.use();
  return (operation) => {
    // The server's message names the user and the ID of the session's token, which would only distract here.
    const reason = user?.mayNot[operation]?.replace(/^.*: it requires the role/, 'you need the role') ?? '';
    if (reason || !namespace || !user?.grants.length) return reason;
    const required = OPERATOR_OPERATIONS.includes(operation) ? 'operator' : 'submitter';
    const grants = user.grants.filter(({ namespaces }) => !namespaces.length || namespaces.includes(namespace));
    const isPermitted = grants.some(({ role = '' }) => ROLES.indexOf(role) >= ROLES.indexOf(required));
    return isPermitted ? '' : `you need the role ${required} in the namespace ${sanitize(namespace)}`;
  };
}

/**
 * Sets the title of the browser tab. An empty title leaves it unchanged.
 * @param {string} title
 */
export function useTitle(title) {
  useEffect(() => {
    if (title) document.title = `${sanitize(title)} · Tenon`;
  }, [title]);
}

/** The attributes of a field for names and URLs, which browsers must not complete or correct. */
export const PLAIN_TEXT = { autocomplete: 'off', autocapitalize: 'none', spellcheck: false };

/**
 * A row of links to related pages.
 * @param {{ label: string, links: { href: string, label: string, isCurrent: boolean }[] }} props
 */
export function Tabs({ label, links }) {
  return html`<nav class="tabs" aria-label=${label}>${links.map((link) => html`
    <a key=${link.href} href=${link.href} aria-current=${link.isCurrent ? 'page' : undefined}>${link.label}</a>`)}</nav>`;
}

/**
 * A field that filters a list while the user types.
 * @param {{ label: string, value: string, onInput: (text: string) => void }} props
 */
export function SearchField({ label, value, onInput }) {
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));
  useShortcuts([{ keys: '/', description: 'Search', action: () => input.current?.focus() }]);
  return html`<div class="filters" role="search"><input ref=${input} name="q" type="search" placeholder=${label} aria-label=${label} value=${value} ...${PLAIN_TEXT}
    onInput=${(/** @type {any} */ event) => onInput(event.target.value)} /></div>`;
}

/**
 * Shows a command or token with a button that copies it.
 * @param {{ text: string }} props
 */
export const Command = ({ text }) => html`<p class="command"><code>${text}</code><button onClick=${() => copyToClipboard(text)}>Copy</button></p>`;

/** @param {{ text?: string, children?: any }} props */
export function NotFound({ text = 'There is no page at this address.', children }) {
  useTitle('Not found');
  return html`<h1>Not found</h1><div class="notice"><p>${text}</p>${children}<p><a href="/">Go to the first page</a></p></div>`;
}

/**
 * Stands in for the data of `useApi`: shows the error if the request has failed, and otherwise a placeholder.
 * @param {{ error?: ApiError, reload?: () => void }} props
 */
export const Pending = ({ error, reload }) => (error ? html`<${ErrorNotice} error=${error} reload=${reload} />` : html`<${Loading} />`);

/**
 * A placeholder for content that is loading. It shows grey bars after a short delay, and a message after three seconds.
 */
export function Loading() {
  const [isSlow, setSlow] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setSlow(true), 3000);
    return () => clearTimeout(timer);
  }, []);
  return html`<div class="loading" role="status">
    <i /><i /><i />
    <p>${isSlow ? 'The server is taking longer than usual to respond.' : html`<span class="visually-hidden">Loading</span>`}</p>
  </div>`;
}

/**
 * Shows a message of the server, in which backticks enclose commands.
 * @param {{ text: string }} props
 */
export const WithCode = ({ text }) => text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));

/**
 * Replacements for the server's hints that name options of the command line, by error code and field.
 * @type {Record<string, string>}
 */
const PAGE_HINTS = {
  'conflict/repository-exists name': 'Enter another name.',
  'denied/namespace name': 'Enter another name.',
  'invalid/url url': 'Enter an address such as https://github.com/acme/app, and put the token into its own field.',
  'invalid/param params': 'Load the pipelines again, and check the params.',
  'conflict/repository-secrets ': 'Rerun all tasks of the pipeline.',
};

/**
 * Returns the advice for an error. A hint about a command-line option is of no use on the page.
 * @param {ApiError} error
 */
const describeRemedy = ({ code, field, hint }) => (/(^|\s)--?[a-z]/.test(hint) ? PAGE_HINTS[`${code} ${field}`] : hint);

/**
 * Shows the message, hint and code of an API error, and a retry button if `reload` is given.
 * @param {{ error: ApiError, reload?: () => void }} props
 */
export function ErrorNotice({ error, reload }) {
  const isGone = error.status === 404 || error.status === 410;
  const remedy = describeRemedy(error);
  return html`<div class="notice is-bad" role="alert">
    <p><b>${isGone ? 'Not found or deleted' : 'Request failed'}</b>: ${error.message}.</p>
    ${remedy && html`<p><${WithCode} text=${remedy} /></p>`}
    <p class="muted">${error.code} ${reload && html`<button onClick=${reload}>Try again</button>`}</p>
  </div>`;
}

/** The waiting tasks and runs. The header fetches them, and the list of runs reuses them. */
export const waitingItems = createStore(/** @type {import('api').components['schemas']['WaitingView'][]} */ ([]));

/**
 * The latest response for each polled path. A revisited page shows it until the new response arrives.
 * @type {Map<string, any>}
 */
const responseCache = new Map();
isSignedOut.watch(() => responseCache.clear());

/**
 * Fetches JSON from the API when the component mounts and whenever `path` changes. An empty path sends no request.
 * @template T
 * @param {string} path
 * @param {{ interval?: number }} [options] `interval` enables polling while the tab is visible, in milliseconds
 * @returns {{ data?: T, error?: ApiError, reload: () => void }}
 */
export function useApi(path, { interval } = {}) {
  const [state, setState] = useState(/** @type {{ path: string, data?: T, error?: ApiError }} */ ({ path }));
  const [reloadCount, setReloadCount] = useState(0);
  // A layout effect sends the request before the first paint, so the response arrives one frame earlier.
  useLayoutEffect(() => {
    if (!path) return undefined;
    const controller = new AbortController();
    /** @type {ReturnType<typeof setTimeout> | undefined} */
    let timer;
    let hasLoaded = false;
    const load = async () => {
      try {
        if (!hasLoaded || document.visibilityState === 'visible') {
          // Polling and reloading need fresh data, so only the first request is shared with other components.
          const data = await (hasLoaded || reloadCount ? get(path, { signal: controller.signal }) : getShared(path));
          if (controller.signal.aborted) return;
          if (interval) responseCache.set(path, data);
          setState({ path, data });
          hasLoaded = true;
        }
      } catch (cause) {
        if (controller.signal.aborted) return;
        // Keep showing the previous data.
        setState((previous) => ({ ...(previous.path === path ? previous : { path }), error: toApiError(cause) }));
      }
      if (interval && !controller.signal.aborted) timer = setTimeout(load, interval);
    };
    load();
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [path, reloadCount]);
  return { data: responseCache.get(path), ...(state.path === path ? state : {}), reload: () => setReloadCount((count) => count + 1) };
}

/**
 * A button for an API operation. If the user's role does not permit the operation, the button is disabled and its
 * tooltip gives the reason. `refusal` is a reason that only applies to this button.
 * @param {{ for: string, onClick: () => void, children?: any, kind?: string, busy?: boolean, refusal?: string, namespace?: string }} props
 */
export function ActionButton({ for: operation, onClick, children, kind = '', busy = false, refusal = '', namespace }) {
  const denialReason = useDenialReason(namespace)(operation) || refusal;
  return html`<button class=${kind} disabled=${Boolean(denialReason) || busy} title=${denialReason || undefined} onClick=${onClick}>${children}</button>`;
}

/**
 * Lists the reasons why the user may not perform the given operations, without duplicates.
 * @param {{ operations: string[], namespace?: string }} props
 */
export function DenialReasons({ operations, namespace }) {
  const reasons = [...new Set(operations.map(useDenialReason(namespace)).filter(Boolean))];
  return reasons.length ? html`<p class="muted reasons">Some actions are disabled: ${reasons.join('; ')}.</p>` : null;
}

/**
 * Copies text to the clipboard. Falls back to `execCommand`, because the Clipboard API is unavailable without TLS.
 * @param {string} text
 */
export async function copyToClipboard(text) {
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    const area = document.createElement('textarea');
    area.value = text;
    area.className = 'visually-hidden';
    document.body.append(area);
    area.select();
    document.execCommand('copy');
    area.remove();
  }
  showToast('Copied');
}

/** The message that is briefly shown at the bottom of the window, or '' if there is none. */
export const toastMessage = createStore('');
/** @type {ReturnType<typeof setTimeout> | undefined} */
let toastTimer;
/** @param {string} text */
export function showToast(text) {
  toastMessage.set(text);
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => toastMessage.set(''), 2500);
}

/** @typedef {{ value: string, label: string, description?: string }} Choice */
/**
 * @typedef {object} Confirmation
 * @property {string} title
 * @property {any} [description]
 * @property {any} [details] blocks that follow the description
 * @property {Choice[]} [choices]
 * @property {string} [input] the label of an optional text field
 * @property {boolean} [isSecret] whether the text field hides its content
 * @property {string} confirmLabel the label of the submit button
 * @property {boolean} [isDestructive]
 * @property {(choice: string, text: string) => Promise<void>} onConfirm
 */

/** The content of the open dialog, or `undefined` if no dialog is open. */
export const activeDialog = createStore(/** @type {Confirmation | undefined} */ (undefined));

/** @param {{ confirmation: Confirmation }} props */
export function ConfirmationDialog({ confirmation }) {
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState(/** @type {ApiError | undefined} */ (undefined));
  useEffect(() => dialog.current?.showModal(), []);
  const close = () => activeDialog.set(undefined);
  const submit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    setBusy(true);
    setError(undefined);
    try {
      await confirmation.onConfirm(String(form.get('choice') ?? ''), String(form.get('text') ?? ''));
      close();
    } catch (error) {
      setError(toApiError(error));
      setBusy(false);
    }
  };
  return html`<dialog ref=${dialog} onClose=${close} aria-labelledby="question">
    <form method="dialog" onSubmit=${submit}>
      <h2 id="question">${confirmation.title}</h2>
      ${confirmation.description && html`<p>${confirmation.description}</p>`}
      ${confirmation.details}
      ${confirmation.choices && html`<fieldset><legend class="visually-hidden">Options</legend>${confirmation.choices.map((choice, index) => html`
        <label class="choice"><input type="radio" name="choice" value=${choice.value} defaultChecked=${index === 0} />
          <span>${choice.label}${choice.description && html`<small>${choice.description}</small>`}</span></label>`)}</fieldset>`}
      ${confirmation.input && html`<label class="field">${confirmation.input}<input name="text" type=${confirmation.isSecret ? 'password' : 'text'} required=${confirmation.isSecret} autocomplete="off" /></label>`}
      ${error && html`<${ErrorNotice} error=${error} />`}
      <p class="buttons">
        <button type="button" onClick=${close}>Close</button>
        <button type="submit" class=${confirmation.isDestructive ? 'strong is-bad' : 'strong'} disabled=${isBusy}>${confirmation.confirmLabel}</button>
      </p>
    </form>
  </dialog>`;
}
