// The caches page: lists the directories that tasks keep with `tenon.dev/cache-paths`, and clears them.

import { html, useState } from './base.js';
import { buildQuery, request } from './api.js';
import { RelativeTime } from './clocks.js';
import { ActionButton, Command, DenialReasons, Pending, SearchField, activeDialog, showToast, useApi, useTitle } from './components.js';
import { formatBytes, pluralize, sanitize } from './format.js';
import { buildPath } from './route.js';

/** @typedef {import('api').components['schemas']['CachedDirectory']} Directory */

const ROUTE = '/v1/cached-directories';
const CLEAR_OPERATION = 'clearCachedDirectories';
/** Maximum number of rows. The filter finds the other directories. */
const MAX_ROWS = 100;

/** @param {Directory} directory */
const describeOwner = ({ namespace, repository, branch, pipeline, task }) =>
  sanitize([repository || namespace, branch || 'manual runs', `${pipeline} › ${task}`].join(' · '));

/** @param {Directory[]} directories */
const describeTotal = (directories) =>
  `${pluralize(directories.length, 'directory', 'directories')}, ${formatBytes(directories.reduce((sum, { bytes }) => sum + bytes, 0))}`;

export default function CachesPage() {
  const response = useApi(ROUTE, { interval: 15_000 });
  const [filter, setFilter] = useState('');
  useTitle('Caches');
  if (!response.data) return html`<${Pending} ...${response} />`;
  /** @type {Directory[]} */
  const directories = response.data.directories;
  if (!directories.length) {
    return html`<h1>Caches</h1><div class="notice"><p><b>No cached directories yet.</b> A task keeps directories for its next run with this annotation:</p>
      <${Command} text="tenon.dev/cache-paths: ~/.npm, target" /></div>`;
  }
  const matches = directories.filter((directory) => `${directory.path} ${describeOwner(directory)}`.toLowerCase().includes(filter.toLowerCase()));
  const title = filter ? 'Clear the matching directories?' : 'Clear all cached directories?';
  return html`<h1>Caches</h1>
    <${SearchField} label="Filter by path, repository, branch or task" value=${filter} onInput=${setFilter} />
    <ul class="entries">
      <li><span class="muted" role="status">${matches.length > MAX_ROWS && `The ${MAX_ROWS} most recently used of `}${describeTotal(matches)}</span>
        ${matches.length > 1 && html`<${ActionButton} for=${CLEAR_OPERATION} onClick=${() => confirmClearing(title, matches, response.reload)}>Clear ${filter ? 'these' : 'all'}<//>`}</li>
      ${matches.slice(0, MAX_ROWS).map((directory) => html`<${DirectoryRow} key=${directory.key} directory=${directory} reload=${response.reload} />`)}</ul>
    <${DenialReasons} operations=${[CLEAR_OPERATION]} />`;
}

/** @param {{ directory: Directory, reload: () => void }} props */
function DirectoryRow({ directory, reload }) {
  const path = sanitize(directory.path);
  return html`<li><span><b>${path}</b> · ${formatBytes(directory.bytes)}<br />${describeOwner(directory)}<br />
      <small class="muted">${pluralize(directory.hits, 'hit')} · used <${RelativeTime} time=${directory.usedAt} />${' · '}
        <a href=${buildPath('runs', directory.runId)}>saved by this run</a></small>
      ${directory.problem && html`<br /><small>The last save has failed: ${sanitize(directory.problem)}</small>`}</span>
    <${ActionButton} for=${CLEAR_OPERATION} namespace=${directory.namespace} onClick=${() => confirmClearing(`Clear ${path}?`, [directory], reload)}>Clear<//></li>`;
}

/** @param {string} title @param {Directory[]} directories @param {() => void} reload */
function confirmClearing(title, directories, reload) {
  activeDialog.set({
    title,
    description: `This deletes ${describeTotal(directories)}. The next runs start from another cache or from an empty directory, and may take longer.`,
    confirmLabel: 'Clear',
    isDestructive: true,
    onConfirm: async () => {
      try {
        for (const { namespace, key } of directories) await request(ROUTE + buildQuery({ namespace, key }), { method: 'DELETE' });
        showToast('Cleared');
      } finally {
        reload();
      }
    },
  });
}
