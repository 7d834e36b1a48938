// The header with its five sections, the tabs of each section, and the warning about coordinators that do not answer.

import { html, useEffect } from './base.js';
import { Tabs, activeDialog, currentUser, useApi, waitingItems } from './components.js';
import { sanitize } from './format.js';
import { describeRoles, signOut } from './signin.js';

/** @typedef {import('api').components['schemas']} Schemas */
/**
 * A page that the navigation links to. `operation` names an API operation that the page needs.
 * @typedef {{ page: string, label: string, keys?: string, operation?: string }} Destination
 */

/**
 * The entries of the header. An entry opens its first page. On narrow screens, a secondary entry moves into the menu.
 * @type {{ label: string, pages: Destination[], isSecondary?: boolean }[]}
 */
const SECTIONS = [
  { label: 'Repositories', pages: [{ page: 'repositories', label: 'Repositories', keys: 'g h' }] },
  {
    label: 'Runs',
    pages: [
      { page: 'runs', label: 'All runs', keys: 'g r' },
      { page: 'trends', label: 'Trends' },
      { page: 'tests', label: 'Tests', keys: 'g t' },
      { page: 'artifacts', label: 'Artifacts', keys: 'g f' },
      { page: 'schedules', label: 'Schedules', keys: 'g s' },
      { page: 'wall', label: 'Wall', keys: 'g w' },
    ],
  },
  { label: 'Inbox', pages: [{ page: 'inbox', label: 'Inbox', keys: 'g p' }] },
  {
    label: 'Cluster',
    pages: [
      { page: 'agents', label: 'Agents', keys: 'g a' },
      { page: 'queue', label: 'Queue', keys: 'g q' },
      { page: 'quotas', label: 'Quotas' },
      { page: 'caches', label: 'Caches' },
      { page: 'cluster', label: 'Coordinators' },
    ],
  },
  {
    label: 'Settings',
    isSecondary: true,
    pages: [
      { page: 'secrets', label: 'Secrets', keys: 'g k' },
      { page: 'people', label: 'People', operation: 'listPeople' },
      { page: 'tokens', label: 'Tokens', operation: 'listTokens' },
      { page: 'audit', label: 'Audit log', operation: 'audit' },
    ],
  },
];

export const DESTINATIONS = SECTIONS.flatMap((section) => section.pages);

/** The fragment that shows the sign-in form instead of a public page. The user returns to that page afterwards. */
export const SIGN_IN_HASH = '#signin';

/** The interval at which the badges and the warning are updated, in milliseconds. */
const STATUS_INTERVAL = 10_000;

/** @param {string} page */
const findSection = (page) => SECTIONS.find((section) => section.pages.some((destination) => destination.page === page));

/**
 * Returns the badges by section: the number of decisions that the user can make, and the number of unhealthy agents.
 * @returns {Record<string, string | number | undefined>}
 */
function useBadges() {
  const inbox = useApi('/v1/waiting/count', { interval: STATUS_INTERVAL });
  const waiting = useApi('/v1/queue', { interval: STATUS_INTERVAL }).data?.waiting;
  /** @type {Schemas['Agent'][]} */
  const agents = useApi('/v1/agents', { interval: STATUS_INTERVAL }).data?.agents ?? [];
  const unhealthy = agents.filter((agent) => ['down', 'not-ready'].includes(agent.state)).length;
  useEffect(() => {
    if (waiting?.length || waitingItems.get().length) waitingItems.set(waiting ?? []);
  }, [waiting]);
  // Every decision is made in a dialog.
  useEffect(() => activeDialog.watch((content) => content || inbox.reload()), []);
  return { Inbox: inbox.data?.count, Cluster: unhealthy ? `${unhealthy}!` : '' };
}

const Brand = () => html`<a class="brand" href="/" aria-label="Tenon"><svg viewBox="0 0 16 16" aria-hidden="true"><path d="M2 2h12v4h-4v8H6V6H2z" /></svg><span>Tenon</span></a>`;

/** The header for a reader of a public repository who is not signed in. */
export const PublicHeader = () => html`<header class="is-public"><${Brand} /><nav aria-label="Pages"><a href=${SIGN_IN_HASH}>Sign in</a></nav></header>`;

/** @param {Schemas['WhoAmIResponse'] | undefined} user */
function describeUser(user) {
  if (!user) return 'You are not signed in.';
  if (!user.name) return 'Authentication is disabled. Everyone who can open this page has full access.';
  return `Signed in as ${sanitize(user.name)} with ${describeRoles(user)}.`;
}

/** @param {{ page: string, showShortcuts: () => void }} props */
export function Header({ page, showShortcuts }) {
  const badges = useBadges();
  const user = currentUser.use();
  const current = findSection(page === 'compare' ? 'runs' : page.startsWith('connect') ? 'repositories' : page);
  const renderLink = (/** @type {typeof SECTIONS[number]} */ section) => html`
    <a class=${section.isSecondary ? 'secondary' : undefined} href="/${section.pages[0].page}" aria-current=${section === current ? 'true' : undefined}>
      ${section.label}${badges[section.label] ? html` <b>${badges[section.label]}</b>` : ''}</a>`;
  return html`<header>
    <${Brand} />
    <nav aria-label="Pages">${SECTIONS.map(renderLink)}</nav>
    <details class="menu">
      <summary><span class="who">${user && (sanitize(user.name.replace(/, browser$/, '')) || 'Anonymous')}</span><span class="visually-hidden"> menu</span></summary>
      <div>
        <p>${describeUser(user)}</p>
        ${SECTIONS.filter((section) => section.isSecondary).map(renderLink)}
        <button onClick=${showShortcuts}>Keyboard shortcuts</button>
        ${user?.name && html`<button onClick=${signOut}>Sign out</button>`}
      </div>
    </details>
  </header>`;
}

/**
 * Links to the pages of the current section that the user may open.
 * @param {{ page: string }} props
 */
export function SectionTabs({ page }) {
  const user = currentUser.use();
  const section = findSection(page);
  const permitted = section?.pages.filter(({ operation }) => !operation || (user && !user.mayNot[operation])) ?? [];
  if (!section || permitted.length < 2) return null;
  return html`<${Tabs} label=${section.label} links=${permitted.map((tab) => ({ href: `/${tab.page}`, label: tab.label, isCurrent: tab.page === page }))} />`;
}

/** Warns the admins of the cluster while a coordinator does not answer, or the store for files fails. */
export function ClusterWarning() {
  const user = currentUser.use();
  const isAdmin = user && !user.mayNot.clusterRemove;
  /** @type {Schemas['ClusterStatus'] | undefined} */
  const cluster = useApi(isAdmin ? '/v1/cluster' : '', { interval: STATUS_INTERVAL }).data;
  const names = (cluster?.members ?? []).filter((member) => member.unreachable).map((member) => sanitize(member.name));
  const storage = cluster?.storage?.state ?? 'available';
  const problems = [
    names.length > 1 && `The coordinators ${names.join(', ')} do not answer.`,
    names.length === 1 && `The coordinator ${names[0]} does not answer.`,
    storage !== 'available' && `The file store ${storage === 'read-only' ? 'accepts no files' : 'is unavailable'}.`,
  ].filter(Boolean);
  if (!problems.length) return null;
  return html`<div class="lost" role="status">
    <span>${problems.join(' ')}</span>
    <a href="/cluster">View the coordinators</a></div>`;
}

const findOpenMenu = () => /** @type {HTMLDetailsElement | null} */ (document.querySelector('.menu[open]'));

// This listener runs before the keyboard shortcuts, for which Escape would also leave the page.
addEventListener('keydown', (event) => {
  const menu = findOpenMenu();
  if (event.key !== 'Escape' || !menu || document.querySelector('dialog[open]')) return;
  event.preventDefault();
  menu.open = false;
  menu.querySelector('summary')?.focus();
}, { capture: true });

addEventListener('click', ({ target }) => {
  const menu = findOpenMenu();
  if (menu && target instanceof Element && (!menu.contains(target) || target.closest('a'))) menu.open = false;
}, { capture: true });
