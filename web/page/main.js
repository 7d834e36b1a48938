// Entry point of the web page. Renders the header, the connection banner, dialogs and the current page, and registers
// the global keyboard shortcuts.

import { html, render, useEffect, useState } from './base.js';
import { buildQuery, connection, get, isSignedOut, reconnectNow } from './api.js';
import { ConfirmationDialog, Loading, activeDialog, currentUser, toastMessage } from './components.js';
import { formatClockTime } from './format.js';
import { activeShortcuts, shortcutsSetting, useShortcuts } from './keys.js';
import { PREFETCH_DELAY, Page, loadPage } from './loader.js';
import { ClusterWarning, DESTINATIONS, Header, PublicHeader, SIGN_IN_HASH, SectionTabs } from './navigation.js';
import { buildPath, currentRoute, navigate } from './route.js';
import { prefetchRuns } from './runs.js';

/** Shows a banner while the event stream is disconnected. The page keeps showing the last data that it received. */
function ConnectionBanner() {
  const status = connection.use();
  const [, tick] = useState(0);
  const isLost = status.state === 'lost';
  useEffect(() => {
    if (!isLost) return undefined;
    const timer = setInterval(() => tick((count) => count + 1), 1000);
    return () => clearInterval(timer);
  }, [isLost]);
  if (status.state !== 'lost') return null;
  const seconds = Math.max(0, Math.ceil((status.retryAt - Date.now()) / 1000));
  const otherCoordinators = Date.now() - status.since > 10_000 ? coordinatorUrls.filter((url) => !url.startsWith(location.origin)) : [];
  return html`<div class="lost" role="status">
    <span>Disconnected since ${formatClockTime(new Date(status.since).toISOString())}: ${status.reason}. ${seconds ? `Retrying in ${seconds} s.` : 'Reconnecting…'}</span>
    <button onClick=${reconnectNow}>Retry now</button>
    ${otherCoordinators.length > 0 && html`<span>Try another coordinator: ${otherCoordinators.map((url) => html` <a href=${url + location.pathname + location.search} rel="noopener">${new URL(url).host}</a>`)}</span>`}
  </div>`;
}

/**
 * The URLs of all coordinators. They are fetched in advance, so that the banner can link to them during an outage.
 * @type {string[]}
 */
let coordinatorUrls = [];

// A dialog belongs to the page that opened it, so the Back button closes it.
addEventListener('popstate', () => activeDialog.set(undefined));

const showShortcuts = () => activeDialog.set(/** @type {any} */ ({ keys: true }));

function ShortcutsDialog() {
  const setting = shortcutsSetting.use();
  const rows = activeShortcuts().filter((shortcut, index, all) => all.findIndex((candidate) => candidate.keys === shortcut.keys) === index);
  return html`<dialog ref=${(/** @type {HTMLDialogElement | null} */ dialog) => dialog?.open === false && dialog.showModal()} onClose=${() => activeDialog.set(undefined)} aria-labelledby="keys">
    <h2 id="keys">Keyboard shortcuts</h2>
    <dl class="keys">${rows.map((shortcut) => html`<div><dt>${shortcut.keys.split(' ').map((name) => html`<kbd>${name}</kbd> `)}</dt><dd>${shortcut.description}</dd></div>`)}</dl>
    <form method="dialog">
      <label class="choice"><input type="checkbox" checked=${setting === 'on'} onChange=${(/** @type {any} */ event) => shortcutsSetting.set(event.target.checked ? 'on' : 'off')} />
        <span>Enable single-key shortcuts<small>Turn this off if you use a screen reader or voice control.</small></span></label>
      <p class="buttons"><button class="strong">Close</button></p>
    </form>
  </dialog>`;
}

/** The tabs of a public repository that a visitor can open without signing in. */
const PUBLIC_TABS = ['', 'branches', 'pull-requests'];
/** The pages without further parts in their path. */
const TOP_PAGES = [...DESTINATIONS.map(({ page }) => page), 'compare', 'connect', 'connections', 'signin'];

/**
 * Returns the name of the page that a route shows.
 * @param {import('./route.js').Route} route
 */
function pageName({ page, parts }) {
  if (!parts.length) return page === '' ? 'repositories' : TOP_PAGES.includes(page) ? page : 'missing';
  if (page === 'runs' && parts.length <= 3) return 'run';
  if (page === 'repositories' && parts.length <= 2) return 'repository';
  if (page === 'repositories' && parts.length === 3 && ['pulls', 'commits'].includes(parts[1])) return 'verdict';
  return page === 'agents' && parts.length === 1 ? 'agents' : 'missing';
}

/**
 * The commit status of a waiting run or pull request links to the inbox, which is not public. Returns the page that a
 * visitor sees instead, and an API path that the visitor can read only if that page is public.
 * @param {URLSearchParams} query
 */
function findInboxAlternative(query) {
  const [run, repository, request] = ['run', 'repository', 'request'].map((name) => query.get(name));
  if (run) return { url: buildPath('runs', run), apiPath: buildPath('v1', 'runs', run) };
  if (!repository || !request) return undefined;
  return { url: buildPath('repositories', repository, 'pulls', request), apiPath: buildPath('v1', 'repositories', repository, 'summary') };
}

/**
 * Returns whether a visitor who is not signed in can see a route, because it shows the runs of a public repository.
 * Returns `undefined` until the server has answered.
 * @param {import('./route.js').Route} route
 * @param {boolean} signedOut
 */
function useIsPublic(route, signedOut) {
  const repository = route.query.get('repository');
  const alternative = route.page === 'inbox' ? findInboxAlternative(route.query) : undefined;
  const redirect = alternative?.url;
  const paths = {
    run: buildPath('v1', 'runs', route.parts[0]),
    runs: repository && `/v1/runs${buildQuery({ repository, pageSize: 1 })}`,
    repositories: '/v1/repository-summaries',
    repository: PUBLIC_TABS.includes(route.parts[1] ?? '') && buildPath('v1', 'repositories', route.parts[0], 'summary'),
    verdict: buildPath('v1', 'repositories', route.parts[0], 'summary'),
    inbox: alternative?.apiPath,
  };
  const path = signedOut && route.hash !== SIGN_IN_HASH && paths[/** @type {'run'} */ (pageName(route))];
  const [answer, setAnswer] = useState({ path: '', isPublic: false });
  useEffect(() => {
    let isCurrent = true;
    const accept = (/** @type {boolean} */ isPublic) => {
      if (!isCurrent) return;
      if (isPublic && redirect) navigate(redirect, { replace: true });
      setAnswer({ path: path || '', isPublic });
    };
    if (path) get(path).then(() => true, () => false).then(accept);
    return () => { isCurrent = false; };
  }, [path, redirect]);
  if (!path) return signedOut && route.hash !== SIGN_IN_HASH && pageName(route) === 'missing';
  return answer.path === path && !(redirect && answer.isPublic) ? answer.isPublic : undefined;
}

/**
 * Opens the page above the current one, such as the run of a log.
 * @param {import('./route.js').Route} route
 * @param {boolean} signedOut
 */
function navigateUp(route, signedOut) {
  const { page, parts } = route;
  if (pageName(route) === 'missing' || page === 'wall') navigate('/');
  else if (parts.length > 1) navigate(buildPath(page, parts[0]));
  else if (parts.length) navigate(signedOut ? '/' : `/${page}`);
}

function App() {
  const route = currentRoute.use();
  const signedOut = isSignedOut.use();
  const dialogContent = activeDialog.use();
  const message = toastMessage.use();
  useEffect(() => {
    if (signedOut) return;
    get('/v1/whoami').then(currentUser.set, () => {});
    setTimeout(prefetchRuns, PREFETCH_DELAY);
    get('/v1/cluster', { priority: 'low' }).then((cluster) => { coordinatorUrls = cluster.members.map((/** @type {any} */ member) => member.url); }, () => {});
  }, [signedOut]);
  useShortcuts([
    ...DESTINATIONS.flatMap(({ page: target, label, keys }) => (keys && !signedOut ? { keys, description: label, action: () => navigate(`/${target}`) } : [])),
    { keys: '?', description: 'Show shortcuts', action: showShortcuts },
    { keys: 'Escape', description: 'Go back or close', action: () => navigateUp(route, signedOut) },
  ]);
  const isPublic = useIsPublic(route, signedOut);
  if (isPublic === undefined) return html`<main><${Loading} /></main>`;
  const name = signedOut && !isPublic ? 'signin' : pageName(route);
  const dialog = dialogContent && ('keys' in dialogContent ? html`<${ShortcutsDialog} />` : html`<${ConfirmationDialog} confirmation=${dialogContent} />`);
  if (name === 'wall') return html`<${ConnectionBanner} /><${ClusterWarning} /><main class="is-wall"><${Page} name="wall" /></main>${dialog}`;
  return html`
    <a class="skip" href="#main">Skip to content</a>
    ${name !== 'signin' && html`<${isPublic ? PublicHeader : Header} page=${route.page || 'repositories'} showShortcuts=${showShortcuts} />`}
    <${ConnectionBanner} />
    ${!signedOut && html`<${ClusterWarning} />`}
    <main id="main" tabindex="-1" class="is-${name}">${!signedOut && html`<${SectionTabs} page=${name} />`}<${Page} key="${name} ${signedOut}" name=${name} /></main>
    ${dialog}
    <p class="toast ${message ? 'is-visible' : ''}" role="status">${message}</p>`;
}

// The first render waits for the first page, so that this page uses the API response that the browser has preloaded.
// Otherwise, a preloaded 401 response could remain unused until after the sign-in, and sign the user out again.
// If the page cannot be loaded, `Page` tries again and shows the error.
loadPage(pageName(currentRoute.get()), 'high').catch(() => {}).then(() => {
  const root = /** @type {HTMLElement} */ (document.getElementById('page'));
  // The placeholder header in index.html would otherwise remain on pages that have no header.
  root.replaceChildren();
  render(html`<${App} />`, root);
});
