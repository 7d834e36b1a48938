// The caches page: lists and clears the directories that tasks keep with `tenon.dev/cache-paths`, and cached task results.

import { html, useState } from './base.js';
import { buildQuery, request } from './api.js';
import { RelativeTime } from './clocks.js';
import { ActionButton, Command, DenialReasons, Pending, SearchField, activeDialog, showToast, useApi, useTitle } from './components.js';
import { formatBytes, pluralize, sanitize } from './format.js';
import { buildPath } from './route.js';

/** @typedef {import('api').components['schemas']['CachedDirectory']} Directory */
/** @typedef {import('api').components['schemas']['CachedTask']} Result */

const DIRECTORIES_ROUTE = '/v1/cached-directories';
const RESULTS_ROUTE = '/v1/cached-tasks';
const CLEAR_DIRECTORIES = 'clearCachedDirectories';
const CLEAR_RESULTS = 'clearCachedTasks';
/** Maximum number of rows for directories, and for results. The filter finds the others. */
const MAX_ROWS = 100;

/** @param {Directory} directory */
const describeOwner = ({ namespace, repository, branch, pipeline, task }) =>
  sanitize([repository || namespace, branch || 'manual runs', `${pipeline} › ${task}`].join(' · '));

/** @param {Directory[]} directories */
const describeDirectories = (directories) =>
  `${pluralize(directories.length, 'directory', 'directories')}, ${formatBytes(directories.reduce((sum, { bytes }) => sum + bytes, 0))}`;

/** @param {Result[]} results */
const describeResults = (results) =>
  `${pluralize(results.length, 'result')}, ${formatBytes(results.reduce((sum, { snapshotBytes }) => sum + snapshotBytes, 0))}`;

/** @param {string} text @param {string} filter */
const isMatch = (text, filter) => text.toLowerCase().includes(filter.toLowerCase());

export default function CachesPage() {
  const directories = useApi(DIRECTORIES_ROUTE, { interval: 15_000 });
  const results = useApi(RESULTS_ROUTE, { interval: 15_000 });
  const [filter, setFilter] = useState('');
  useTitle('Caches');
  if (!directories.data) return html`<${Pending} ...${directories} />`;
  if (!results.data) return html`<${Pending} ...${results} />`;
  const isEmpty = !directories.data.directories.length && !results.data.tasks.length;
  return html`<h1>Caches</h1>
    ${!isEmpty && html`<${SearchField} label="Filter by path, repository, branch or task" value=${filter} onInput=${setFilter} />`}
    <section aria-labelledby="directories"><h2 id="directories">Directories</h2>
      <${Directories} directories=${directories.data.directories} filter=${filter} reload=${directories.reload} /></section>
    <section aria-labelledby="results"><h2 id="results">Task results</h2>
      <${Results} results=${results.data.tasks} filter=${filter} reload=${results.reload} /></section>
    ${!isEmpty && html`<${DenialReasons} operations=${[CLEAR_DIRECTORIES, CLEAR_RESULTS]} />`}`;
}

/** @param {{ directories: Directory[], filter: string, reload: () => void }} props */
function Directories({ directories, filter, reload }) {
  if (!directories.length) {
    return html`<div class="notice"><p><b>No cached directories yet.</b> A task keeps directories for its next run with this annotation:</p>
      <${Command} text="tenon.dev/cache-paths: ~/.npm, target" /></div>`;
  }
  const matches = directories.filter((directory) => isMatch(`${directory.path} ${describeOwner(directory)}`, filter));
  const title = filter ? 'Clear the matching directories?' : 'Clear all cached directories?';
  return html`<ul class="entries">
    <li><span class="muted" role="status">${matches.length > MAX_ROWS && `The ${MAX_ROWS} most recently used of `}${describeDirectories(matches)}</span>
      ${matches.length > 1 && html`<${ActionButton} for=${CLEAR_DIRECTORIES} onClick=${() => clearDirectories(title, matches, reload)}>Clear ${filter ? 'these' : 'all'}<//>`}</li>
    ${matches.slice(0, MAX_ROWS).map((directory) => html`<${DirectoryRow} key=${directory.key} directory=${directory} reload=${reload} />`)}</ul>`;
}

/** @param {{ directory: Directory, reload: () => void }} props */
function DirectoryRow({ directory, reload }) {
  const path = sanitize(directory.path);
  return html`<li><span><b>${path}</b> · ${formatBytes(directory.bytes)}<br />${describeOwner(directory)}<br />
      <${Usage} entry=${directory} />
      ${directory.problem && html`<br /><small>The last save has failed: ${sanitize(directory.problem)}</small>`}</span>
    <${ActionButton} for=${CLEAR_DIRECTORIES} namespace=${directory.namespace} onClick=${() => clearDirectories(`Clear ${path}?`, [directory], reload)}>Clear<//></li>`;
}

/**
 * Lists the results by namespace, because the API clears whole namespaces.
 * @param {{ results: Result[], filter: string, reload: () => void }} props
 */
function Results({ results, filter, reload }) {
  if (!results.length) {
    return html`<div class="notice"><p><b>No cached task results yet.</b> With this annotation, a task is skipped while the listed files are unchanged:</p>
      <${Command} text="tenon.dev/inputs: src, package.json" /></div>`;
  }
  const matches = results.filter(({ namespace, task, taskRun }) => isMatch(`${namespace} ${task} ${taskRun}`, filter));
  if (!matches.length) return html`<p class="muted">No result matches the filter.</p>`;
  const shown = matches.slice(0, MAX_ROWS);
  return [...new Set(matches.map(({ namespace }) => namespace))].sort().map((namespace) => {
    const [all, rows] = [results, shown].map((list) => list.filter((result) => result.namespace === namespace));
    return html`<ul class="entries" key=${namespace}>
      <li><span class="muted" role="status">Namespace ${sanitize(namespace)}: ${describeResults(all)}${rows.length < all.length && ` (${rows.length} shown)`}</span>
        <${ActionButton} for=${CLEAR_RESULTS} namespace=${namespace} onClick=${() => clearResults(namespace, all, reload)}>Clear all<//></li>
      ${rows.map((result) => html`<li key=${result.key}><span><b>${sanitize(result.task)}</b> · ${formatBytes(result.snapshotBytes)}<br />
        ${sanitize(result.taskRun)}<br /><${Usage} entry=${result} /></span></li>`)}</ul>`;
  });
}

/** @param {{ entry: Directory | Result }} props */
const Usage = ({ entry }) => html`<small class="muted">${pluralize(entry.hits, 'hit')} · used <${RelativeTime} time=${entry.usedAt} />${' · '}
  <a href=${buildPath('runs', entry.runId)}>saved by this run</a></small>`;

/** @param {string} title @param {Directory[]} directories @param {() => void} reload */
function clearDirectories(title, directories, reload) {
  const description = `This deletes ${describeDirectories(directories)}. The next runs start from another cache or from an empty directory, and may take longer.`;
  confirmClearing(title, description, directories.map(({ namespace, key }) => DIRECTORIES_ROUTE + buildQuery({ namespace, key })), reload);
}

/** @param {string} namespace @param {Result[]} results @param {() => void} reload */
function clearResults(namespace, results, reload) {
  const description = `This deletes ${describeResults(results)}. The next runs cannot skip these tasks, and may take longer.`;
  confirmClearing(`Clear all task results in ${sanitize(namespace)}?`, description, [RESULTS_ROUTE + buildQuery({ namespace })], reload);
}

/** @param {string} title @param {string} description @param {string[]} paths the API paths to delete @param {() => void} reload */
function confirmClearing(title, description, paths, reload) {
  activeDialog.set({
    title,
    description,
    confirmLabel: 'Clear',
    isDestructive: true,
    onConfirm: async () => {
      try {
        for (const path of paths) await request(path, { method: 'DELETE' });
        showToast('Cleared');
      } finally {
        reload();
      }
    },
  });
}
