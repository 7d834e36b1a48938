// Loads pages on demand with `import()`, and prefetches them in the background.

import { html, useEffect, useLayoutEffect, useState } from './base.js';
import { request } from './api.js';
import { Loading, NotFound } from './components.js';
import { HomePage } from './home.js';
import { PAGE_MODULES } from './pages.js';
import { RunListPage } from './runs.js';
import { SignInPage } from './signin.js';

/** Delay between showing a page and prefetching other pages or data, in milliseconds. */
export const PREFETCH_DELAY = 500;

/**
 * The components of the loaded pages, by page name. The pages that users see first are imported statically.
 * @type {Record<string, any>}
 */
const loadedPages = { repositories: HomePage, runs: RunListPage, signin: SignInPage, missing: NotFound };

/**
 * Imports the modules of a page and adds its component to `loadedPages`. Does nothing if the page is already loaded.
 * @param {string} name
 * @param {RequestPriority} priority
 */
export async function loadPage(name, priority) {
  if (loadedPages[name]) return;
  const urls = PAGE_MODULES[name].map((file) => new URL(file, import.meta.url).href);
  // Chromium does not retry a failed import until the page is reloaded. The files are therefore downloaded into the
  // HTTP cache first, with ordinary requests that can be retried.
  await Promise.all(urls.map(async (url) => (await request(url, { priority })).arrayBuffer()));
  const [pageModule] = await Promise.all(urls.map((url) => import(url)));
  loadedPages[name] = pageModule.default;
}

/**
 * Loads all remaining pages, so that navigation still works after the connection is lost or the coordinator is
 * upgraded. Failures are ignored, because a missing page is requested again when the user opens it.
 */
function prefetchPages() {
  for (const name of Object.keys(PAGE_MODULES)) loadPage(name, 'low').catch(() => {});
}

/**
 * Renders the page with the given name, and loads it first if necessary. Use the name as the component's key.
 * Further props are passed to the page.
 * @param {{ name: string }} props
 */
export function Page({ name, ...props }) {
  const [loadState, setLoadState] = useState('loading');
  const component = loadedPages[name];
  useLayoutEffect(() => {
    if (!component) loadPage(name, 'high').then(() => setLoadState('loaded'), () => setLoadState('failed'));
  }, []);
  useEffect(() => {
    if (component) setTimeout(prefetchPages, PREFETCH_DELAY);
  }, [component]);
  if (component) return html`<${component} ...${props} />`;
  if (loadState !== 'failed') return html`<${Loading} />`;
  return html`<div class="notice is-bad" role="alert">
    <p><b>This page could not be loaded.</b> The coordinator may be unreachable, or it may have been upgraded.</p>
    <p class="buttons start"><button onClick=${() => location.reload()}>Reload</button></p>
  </div>`;
}
