// Entry point of the web page. Renders the header, the connection banner, dialogs and the current page, and registers
// the global keyboard shortcuts.

import { html, render, useEffect, useState } from './base.js';
import { buildQuery, connection, get, isSignedOut, reconnectNow } from './api.js';
import { ConfirmationDialog, Loading, activeDialog, currentUser, toastMessage, useApi, waitingItems } from './components.js';
import { formatClockTime, sanitize } from './format.js';
import { activeShortcuts, shortcutsSetting, useShortcuts } from './keys.js';
import { PREFETCH_DELAY, Page, loadPage } from './loader.js';
import { buildPath, currentRoute, navigate } from './route.js';
import { prefetchRuns } from './runs.js';
import { describeRoles, signOut } from './signin.js';

const NAVIGATION_LINKS = [
  { page: '', href: '/', label: 'Runs', keys: 'g r' },
  { page: 'waiting', href: '/waiting', label: 'Waiting', keys: 'g p' },
  { page: 'queue', href: '/queue', label: 'Queue', keys: 'g q' },
  { page: 'agents', href: '/agents', label: 'Agents', keys: 'g a' },
  { page: 'wall', href: '/wall', label: 'Wall', keys: 'g w', isSecondary: true },
  // On narrow screens, secondary links move into the menu.
  { page: 'tests', href: '/tests', label: 'Tests', keys: 'g t', isSecondary: true },
  { page: 'artifacts', href: '/artifacts', label: 'Artifacts', keys: 'g f', isSecondary: true },
  { page: 'triggers', href: '/triggers', label: 'Triggers', keys: 'g s', isSecondary: true },
  { page: 'secrets', href: '/secrets', label: 'Secrets', keys: 'g k', isSecondary: true },
];

/** Returns the badges for the navigation links: the queue length and the number of unhealthy agents. */
function useBadges() {
  const waiting = useApi('/v1/queue', { interval: 15_000 }).data?.waiting;
  const agents = useApi('/v1/agents', { interval: 15_000 }).data;
  const unhealthy = agents?.agents.filter((/** @type {any} */ agent) => ['down', 'not-ready'].includes(agent.state)).length;
  useEffect(() => {
    if (waiting?.length || waitingItems.get().length) waitingItems.set(waiting ?? []);
  }, [waiting]);
  return { queue: waiting?.length, agents: unhealthy ? `${unhealthy}!` : '' };
}

const Brand = () => html`<a class="brand" href="/" aria-label="Tenon"><svg viewBox="0 0 16 16" aria-hidden="true"><path d="M2 2h12v4h-4v8H6V6H2z" /></svg><span>Tenon</span></a>`;

/** The fragment that shows the sign-in form instead of a public page. The user returns to that page afterwards. */
const SIGN_IN_HASH = '#signin';

/** The header for a reader of a public repository who is not signed in. */
const PublicHeader = () => html`<header><${Brand} /><nav aria-label="Pages"><a href=${SIGN_IN_HASH}>Sign in</a></nav></header>`;

/** @param {{ page: string }} props */
function Header({ page }) {
  const badges = useBadges();
  const user = currentUser.use();
  const isAnonymous = user && !user.name;
  return html`<header>
    <${Brand} />
    <nav aria-label="Pages">${NAVIGATION_LINKS.map((link) => html`
      <a class=${link.isSecondary ? 'secondary' : undefined} href=${link.href} aria-current=${(page === 'runs' ? '' : page) === link.page ? 'page' : undefined}>
        ${link.label}${badges[/** @type {'queue'} */ (link.page)] ? html` <b>${badges[/** @type {'queue'} */ (link.page)]}</b>` : ''}</a>`)}
    </nav>
    <details class="menu">
      <summary><span class="who">${isAnonymous ? 'Anonymous' : sanitize(user?.name.replace(/, browser$/, '') ?? '')}</span><span class="visually-hidden"> menu</span></summary>
      <div>
        <p>${isAnonymous ? 'Authentication is disabled. Everyone who can open this page has full access.' : user ? `Signed in as ${sanitize(user.name)} with ${describeRoles(user)}.` : 'You are not signed in.'}</p>
        ${NAVIGATION_LINKS.filter((link) => link.isSecondary).map((link) => html`<a class="secondary" href=${link.href}>${link.label}</a>`)}
        <a href="/cluster">Cluster</a>
        <button onClick=${showShortcuts}>Keyboard shortcuts</button>
        ${user?.name && html`<button onClick=${signOut}>Sign out</button>`}
      </div>
    </details>
  </header>`;
}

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

/** @param {import('./route.js').Route} route */
const pageName = ({ page, parts }) => (page === 'runs' && parts.length ? 'run' : page || 'runs');

/**
 * Returns whether a visitor who is not signed in can see a route, because it shows the runs of a public repository.
 * Returns `undefined` until the server has answered.
 * @param {import('./route.js').Route} route
 * @param {boolean} signedOut
 */
function useIsPublic(route, signedOut) {
  const repository = route.query.get('repository');
  // The commit status of a run that waits for an approval links to the page "Waiting", which is not public.
  const waitingRun = route.page === 'waiting' && route.query.get('run');
  const paths = {
    run: buildPath('v1', 'runs', route.parts[0]),
    runs: repository && `/v1/runs${buildQuery({ repository, pageSize: 1 })}`,
    waiting: waitingRun && buildPath('v1', 'runs', waitingRun),
  };
  const path = signedOut && route.hash !== SIGN_IN_HASH && paths[/** @type {'run'} */ (pageName(route))];
  const [answer, setAnswer] = useState({ path: '', isPublic: false });
  useEffect(() => {
    let isCurrent = true;
    const accept = (/** @type {boolean} */ isPublic) => {
      if (!isCurrent) return;
      if (isPublic && waitingRun) navigate(buildPath('runs', waitingRun), { replace: true });
      setAnswer({ path: path || '', isPublic });
    };
    if (path) get(path).then(() => true, () => false).then(accept);
    return () => { isCurrent = false; };
  }, [path, waitingRun]);
  if (!path) return false;
  return answer.path === path && !(waitingRun && answer.isPublic) ? answer.isPublic : undefined;
}

function App() {
  const route = currentRoute.use();
  const { page, parts } = route;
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
    ...NAVIGATION_LINKS.map((link) => ({ keys: link.keys, description: link.label, action: () => navigate(link.href) })),
    { keys: '?', description: 'Show shortcuts', action: showShortcuts },
    { keys: 'Escape', description: 'Go back or close', action: () => parts.length && navigate(page === 'runs' && parts.length > 1 ? buildPath('runs', parts[0]) : `/${page === 'runs' ? '' : page}`) },
  ]);
  const isPublic = useIsPublic(route, signedOut);
  if (isPublic === undefined) return html`<main><${Loading} /></main>`;
  const name = signedOut && !isPublic ? 'signin' : pageName(route);
  const dialog = dialogContent && ('keys' in dialogContent ? html`<${ShortcutsDialog} />` : html`<${ConfirmationDialog} confirmation=${dialogContent} />`);
  if (name === 'wall') return html`<${ConnectionBanner} /><main class="is-wall"><${Page} name="wall" /></main>${dialog}`;
  return html`
    <a class="skip" href="#main">Skip to content</a>
    ${name !== 'signin' && html`<${isPublic ? PublicHeader : Header} page=${page || 'runs'} />`}
    <${ConnectionBanner} />
    <main id="main" tabindex="-1" class="is-${name}"><${Page} key=${name} name=${name} /></main>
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
