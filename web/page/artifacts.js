// Artifacts, which are files that tasks have saved: the section on the page of a run, and the page that lists the
// artifacts of all runs with the storage that they use.

import { html, useEffect, useRef, useState } from './base.js';
import { buildQuery, request } from './api.js';
import { ActionButton, ErrorNotice, Loading, activeDialog, useApi } from './components.js';
import { formatCount, formatExactTime, pluralize, sanitize } from './format.js';
import { formatRevision, qualifiedRunLabel } from './pipeline.js';
import { buildPath, currentRoute, navigate } from './route.js';

/** @typedef {import('api').components['schemas']} Schemas */
/** @typedef {Schemas['Artifact']} Artifact */

/** Interval at which the artifacts of a running run are fetched again, in milliseconds. */
const POLL_INTERVAL = 5000;
/** Maximum number of artifacts on the page of a run. A link leads to the complete list. */
const MAX_RUN_ARTIFACTS = 50;
/** Number of artifacts on each page of the list. The run of each one is fetched separately. */
const PAGE_SIZE = 30;
/** Number of files of an artifact that are listed until the user chooses to show all. */
const INITIAL_FILE_COUNT = 200;
const DAY = 86_400_000;

/**
 * Formats a size with decimal units, in which `tenon artifacts` shows and sets the storage limits.
 * @param {number} bytes
 */
function formatSize(bytes) {
  const units = ['B', 'kB', 'MB', 'GB', 'TB'];
  const power = Math.min(Math.floor((String(bytes).length - 1) / 3), units.length - 1);
  return `${Number((bytes / 1000 ** power).toFixed(1))} ${units[power]}`;
}

/**
 * Shows the test results, the coverage and the artifacts of a run.
 * @param {{ run: Schemas['Run'], isLive: boolean }} props
 */
export function RunArtifacts({ run, isLive }) {
  const path = `/v1/artifacts${buildQuery({ run: run.id, pageSize: MAX_RUN_ARTIFACTS })}`;
  const { data, error, reload } = useApi(path, { interval: isLive ? POLL_INTERVAL : undefined });
  const wasLive = useRef(isLive);
  useEffect(() => {
    if (wasLive.current && !isLive) reload();
    wasLive.current = isLive;
  }, [isLive]);
  /** @type {Artifact[]} */
  const artifacts = [...data?.artifacts ?? []].sort((one, other) => one.name.localeCompare(other.name));
  const tests = run.tests?.tasks.filter((report) => report.passed + report.failed + report.skipped > 0) ?? [];
  return html`
    ${tests.length > 0 && html`<section class="artifacts" aria-label="Test reports"><h2>Test reports</h2>
      <ul>${tests.map((report) => html`<li key=${report.task}><p><b>${sanitize(report.task)}</b>${' '}
        <span class="muted">${formatCount(report.passed)} passed, ${formatCount(report.failed)} failed, ${formatCount(report.skipped)} skipped</span></p></li>`)}</ul></section>`}
    ${!data && error && error.status > 0 && html`<${ErrorNotice} error=${error} reload=${reload} />`}
    ${artifacts.length > 0 && html`<section class="artifacts" aria-label="Artifacts"><h2>Artifacts</h2>
      <ul>${artifacts.map((artifact) => html`<${ArtifactRow} key=${artifact.id} artifact=${artifact} />`)}</ul>
      ${data.nextPageToken && html`<p><a href="/artifacts?run=${run.id}">Show all artifacts of this run</a></p>`}</section>`}`;
}

/** @param {Artifact} artifact */
function describeExpiry(artifact) {
  const days = Math.round((Date.parse(artifact.expiresAt) - Date.now()) / DAY);
  return days > 0 ? `expires in ${pluralize(days, 'day')}` : 'expires soon';
}

/**
 * Shows one artifact. Its name is the download link.
 * @param {{ artifact: Artifact, onRemove?: () => void }} props `onRemove` adds a link to the run and a Remove button
 */
function ArtifactRow({ artifact, onRemove }) {
  const [showsFiles, setShowsFiles] = useState(false);
  const apiPath = `/v1/artifacts/${artifact.id}`;
  const name = sanitize(artifact.name);
  const hasFiles = !artifact.problem && !artifact.lost;
  return html`<li>
    <p>${!hasFiles ? html`<b>${name}</b>` : html`<a class="download" href="${apiPath}/download" download title="Download ${name}">${name}</a>`}
      ${artifact.page && hasFiles && html`<a href="${apiPath}/view" target="_blank" rel="noopener noreferrer" aria-label="Open report ${name}">Open report</a>`}
      ${onRemove && html`<${ActionButton} for="removeArtifact" namespace=${artifact.namespace} onClick=${onRemove}>Remove<//>`}</p>
    ${artifact.coverage && html`<${Coverage} coverage=${artifact.coverage} />`}
    ${artifact.problem && html`<p class="problem">Not saved: ${sanitize(artifact.problem)}</p>`}
    ${artifact.lost && html`<p class="problem">Lost: the cluster no longer has the files. Repeat the run to create them again.</p>`}
    <p class="muted">
      ${onRemove && html`<${ArtifactSource} artifact=${artifact} />`}
      <span>task ${sanitize(artifact.task)}</span>
      ${!artifact.problem && html`<span>${formatSize(artifact.bytes)}</span><span title=${formatExactTime(artifact.expiresAt)}>${describeExpiry(artifact)}</span>`}</p>
    ${hasFiles && html`<details class="files" onToggle=${(/** @type {any} */ event) => setShowsFiles(event.target.open)}>
      <summary>${pluralize(artifact.files, 'file')}</summary>${showsFiles && html`<${ArtifactFiles} apiPath=${apiPath} />`}</details>`}
  </li>`;
}

/**
 * Links to the run that has saved an artifact, and names its repository and branch.
 * @param {{ artifact: Artifact }} props
 */
function ArtifactSource({ artifact }) {
  /** @type {Schemas['Run'] | undefined} */
  const run = useApi(buildPath('v1', 'runs', artifact.run)).data;
  const revision = run && formatRevision(run);
  return html`<a href=${buildPath('runs', artifact.run)}>${qualifiedRunLabel(run ?? { name: artifact.runName, namespace: artifact.namespace })}</a>
    ${revision && html`<span>${revision}</span>`}`;
}

/** @param {{ coverage: Schemas['LineCoverage'] }} props */
function Coverage({ coverage: { covered, total } }) {
  // Rounding down prevents an incomplete coverage from appearing as 100%.
  const percent = Math.floor((covered * 1000) / total) / 10;
  return html`<p><meter value=${covered} max=${total} aria-label="Line coverage" />
    <span>${percent.toFixed(1)}% coverage (${formatCount(covered)} of ${pluralize(total, 'line')})</span></p>`;
}

/**
 * Lists the files of an artifact. Each link shows its file in a new tab, or downloads it if browsers cannot show it.
 * @param {{ apiPath: string }} props
 */
function ArtifactFiles({ apiPath }) {
  const { data, error, reload } = useApi(apiPath);
  const [showsAll, setShowsAll] = useState(false);
  if (!data) return error ? html`<${ErrorNotice} error=${error} reload=${reload} />` : html`<${Loading} />`;
  /** @type {Schemas['ArtifactFile'][]} */
  const files = data.files;
  return html`<ul>${files.slice(0, showsAll ? undefined : INITIAL_FILE_COUNT).map((file) => html`<li key=${file.path}>
      <a href="${apiPath}/view${buildQuery({ path: file.path })}" target="_blank" rel="noopener noreferrer">${sanitize(file.path)}</a>
      <span class="muted">${formatSize(file.bytes)}</span></li>`)}</ul>
    ${!showsAll && files.length > INITIAL_FILE_COUNT && html`<button onClick=${() => setShowsAll(true)}>Show ${pluralize(files.length, 'file')}</button>`}
    ${data.artifact.files > files.length && html`<p class="muted">This list is incomplete. The download contains all files.</p>`}`;
}

/** @param {Artifact} artifact @param {() => void} onRemoved */
function confirmRemoval(artifact, onRemoved) {
  activeDialog.set({
    title: `Remove the artifact ${sanitize(artifact.name)} of ${sanitize(artifact.runName)}?`,
    confirmLabel: 'Remove',
    isDestructive: true,
    onConfirm: async () => {
      await request(`/v1/artifacts/${artifact.id}`, { method: 'DELETE' });
      onRemoved();
    },
  });
}

/** @param {{ storage: Schemas['ArtifactStorage'] }} props */
function StorageUsage({ storage }) {
  return html`<section class="artifacts" aria-label="Storage"><h2>Storage</h2>
    <ul>${storage.namespaces.map(({ namespace, artifacts, bytes }) => html`<li key=${namespace}><p>
      <a href="/artifacts${buildQuery({ namespace })}">${sanitize(namespace)}</a>
      <meter value=${bytes} max=${storage.maxNamespaceBytes} aria-label="Storage of ${sanitize(namespace)}" />
      <span class="muted">${formatSize(bytes)} of ${formatSize(storage.maxNamespaceBytes)} in ${pluralize(artifacts, 'artifact')}</span></p></li>`)}</ul>
    <p class="muted">One artifact can have up to ${formatSize(storage.maxArtifactBytes)}, and all artifacts of the cluster up to${' '}
      ${formatSize(storage.maxClusterBytes)}. By default, an artifact is kept for ${pluralize(storage.defaultRetentionDays, 'day')}.</p></section>`;
}

export default function ArtifactsPage() {
  const { query } = currentRoute.use();
  const [namespace, run, name, pageToken] = ['namespace', 'run', 'name', 'pageToken'].map((key) => query.get(key) ?? '');
  const list = useApi(`/v1/artifacts${buildQuery({ namespace, run, name, pageToken, pageSize: PAGE_SIZE })}`);
  const storage = useApi('/v1/artifact-storage');
  useEffect(() => { document.title = 'Artifacts · Tenon'; }, []);
  const search = (/** @type {any} */ event) => {
    event.preventDefault();
    navigate(`/artifacts${buildQuery({ namespace, run, name: event.target.elements.text.value.trim() })}`);
  };
  const reload = () => [list, storage].forEach((response) => response.reload());
  /** @type {Artifact[] | undefined} */
  const artifacts = list.data?.artifacts;
  return html`<h1>Artifacts</h1>
    ${storage.data && html`<${StorageUsage} storage=${storage.data} />`}
    <section class="artifacts" aria-label="Artifacts"><h2>${namespace ? `Artifacts in ${sanitize(namespace)}` : 'Newest artifacts'}</h2>
      <form role="search" onSubmit=${search}><input key=${name} name="text" type="search" defaultValue=${name} placeholder="Search by name" aria-label="Search by name" /></form>
      ${!artifacts && (list.error ? html`<${ErrorNotice} error=${list.error} reload=${reload} />` : html`<${Loading} />`)}
      ${artifacts?.length === 0 && html`<div class="notice"><p>No artifacts were found. To save the files of a task, set its annotation${' '}
        <code>tenon.dev/artifacts</code> to their paths.</p></div>`}
      <ul>${artifacts?.map((artifact) => html`<${ArtifactRow} key=${artifact.id} artifact=${artifact} onRemove=${() => confirmRemoval(artifact, reload)} />`)}</ul>
      ${list.data?.nextPageToken && html`<p><a href="/artifacts${buildQuery({ namespace, run, name, pageToken: list.data.nextPageToken })}">Older artifacts</a></p>`}
    </section>`;
}
