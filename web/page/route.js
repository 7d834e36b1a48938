// Client-side routing. The URL determines what the page shows, and clicks on internal links navigate without a reload.

import { createStore } from './base.js';

/** @typedef {{ page: string, parts: string[], query: URLSearchParams, hash: string }} Route */

/**
 * The current paths of pages that have moved. Bookmarks and commit statuses contain the old ones.
 * @type {Record<string, string | undefined>}
 */
const MOVED_PATHS = { '/triggers': '/repositories', '/waiting': '/inbox' };
/** The filters of the list of runs. With any of them, the path `/` stands for that list. */
const RUN_FILTERS = ['q', 'status', 'ns', 'label', 'repository', 'branch', 'commit', 'author', 'from', 'to'];

/**
 * Decodes a segment of a path. A segment with an invalid escape sequence is returned unchanged.
 * @param {string} segment
 */
function decodeSegment(segment) {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

/**
 * Reads the route from the address bar, in which it replaces an old address with the current one.
 * @returns {Route}
 */
function parseLocation() {
  const query = new URLSearchParams(location.search);
  const isOldRunList = location.pathname === '/' && RUN_FILTERS.some((name) => query.has(name));
  const newPath = isOldRunList ? '/runs' : MOVED_PATHS[location.pathname];
  if (newPath) history.replaceState(history.state, '', newPath + location.search + location.hash);
  const [page = '', ...parts] = location.pathname.split('/').filter(Boolean).map(decodeSegment);
  return { page, parts, query, hash: location.hash };
}

export const currentRoute = createStore(parseLocation());

/** Values that are saved with the current history entry, such as the scroll position for the Back button. */
export const historyState = {
  /** @param {Record<string, unknown>} values */
  save: (values) => history.replaceState({ ...history.state, ...values }, ''),
  /** @param {string} name @returns {any} */
  get: (name) => history.state?.[name],
};

/** @param {string} url @param {{ replace?: boolean }} [options] */
export function navigate(url, { replace = false } = {}) {
  if (url === location.pathname + location.search + location.hash) return;
  const previousPath = location.pathname;
  if (!replace) historyState.save({ top: scrollY });
  history[replace ? 'replaceState' : 'pushState'](replace ? history.state : {}, '', url);
  currentRoute.set(parseLocation());
  if (location.pathname !== previousPath && !replace) scrollTo(0, 0);
}

/**
 * Builds a URL path from segments, and percent-encodes each segment.
 * @param {...(string | number)} parts
 */
export const buildPath = (...parts) => `/${parts.map((part) => encodeURIComponent(part)).join('/')}`;

addEventListener('popstate', () => currentRoute.set(parseLocation()));

document.addEventListener('click', (event) => {
  const link = event.target instanceof Element && event.target.closest('a');
  const isUnmodifiedClick = event.button === 0 && !(event.metaKey || event.ctrlKey || event.shiftKey || event.altKey);
  if (!link || !isUnmodifiedClick || event.defaultPrevented || link.target || link.hasAttribute('download')) return;
  if (link.origin !== location.origin || link.pathname.startsWith('/v1/')) return;
  event.preventDefault();
  navigate(link.pathname + link.search + link.hash);
});
