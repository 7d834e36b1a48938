// Shows how an attempt has used the cache of task results and its cached directories.

import { html } from './base.js';
import { formatBytes, formatDuration, pluralize, sanitize } from './format.js';
import { buildPath } from './route.js';

/** @typedef {import('api').components['schemas']} Schemas */
/** @typedef {Schemas['DirectoryCacheView']} Directory */

/**
 * Returns a short description of a cache hit, or '' if the attempt has executed its steps.
 * @param {Schemas['AttemptView'] | undefined} attempt
 */
export function describeHit(attempt) {
  if (attempt?.cache?.status !== 'hit') return '';
  const savedMs = attempt.cache.savedMs ?? 0;
  return savedMs >= 1000 ? `From the cache, ${formatDuration(savedMs)} saved` : 'From the cache';
}

/**
 * Links to the run that produced a cached result.
 * @param {{ attempt?: Schemas['AttemptView'] }} props
 */
export function OriginalRunLink({ attempt }) {
  const run = attempt?.cache?.sourceRun;
  return run ? html`<br /><a href=${buildPath('runs', run)}>Open the original run</a>` : null;
}

/**
 * Explains why an attempt has used no cached result, and lists its cached directories.
 * @param {{ attempt?: Schemas['AttemptView'] }} props
 */
export function CacheNotes({ attempt }) {
  const { cache, directoryCaches: directories = [], directoryCachesSavedMs: savedMs } = attempt ?? {};
  const hits = directories.filter((directory) => directory.status === 'hit').length;
  const misses = directories.length - hits;
  const counts = [hits && pluralize(hits, 'hit'), misses && pluralize(misses, 'miss', 'misses')].filter(Boolean).join(', ');
  const saved = savedMs && savedMs >= 1000 ? `, ${formatDuration(savedMs)} faster than with empty caches` : '';
  return html`${cache?.miss && html`<p class="caches muted">Cache miss: ${sanitize(cache.miss)}</p>`}
    ${cache?.message && html`<p class="caches muted">Not cached: ${sanitize(cache.message)}</p>`}
    ${directories.length > 0 && html`<details class="caches muted" open=${directories.some((directory) => directory.message)}>
      <summary>Cached directories: ${counts}${saved}</summary>
      <ul>${directories.map((directory) => html`<li key=${directory.path}><code>${sanitize(directory.path)}</code> ${describeDirectory(directory)}</li>`)}</ul></details>`}`;
}

/** @param {Directory} directory */
function describeDirectory({ status, source, bytes = 0, durationMs = 0, message }) {
  if (status !== 'hit') return `started empty: ${sanitize(message ?? 'no cache was available')}`;
  const duration = durationMs < 1000 ? `${durationMs} ms` : formatDuration(durationMs);
  return `${formatBytes(bytes)}${source ? ` from ${sanitize(source)}` : ''}, ready in ${duration}`;
}
