// Lists the files in the saved workspaces of a run, with download links.

import { html, useState } from './base.js';
import { buildQuery } from './api.js';
import { formatRunCommand } from './commands.js';
import { ErrorNotice, Loading, useApi, useDenialReason } from './components.js';
import { formatBytes, sanitize } from './format.js';

/** @typedef {import('api').components['schemas']} Schemas */
/** @typedef {Schemas['Run']} Run */

/** Number of files that are listed until the user chooses to show all. */
const INITIAL_FILE_COUNT = 200;

/** @param {{ run: Run }} props */
export function Workspaces({ run }) {
  const { data } = useApi(`/v1/runs/${run.id}/workspaces`);
  const getDenialReason = useDenialReason();
  /** @type {Schemas['RunWorkspace'][]} */
  const workspaces = data?.workspaces ?? [];
  if (!workspaces.length) return null;
  const denialReason = getDenialReason('listFiles');
  return html`<h3>Workspaces</h3>
    ${denialReason && html`<p class="muted">${denialReason}</p>`}
    ${workspaces.map((workspace) => (workspace.snapshot && !denialReason
      ? html`<${Workspace} key=${workspace.name} run=${run} name=${workspace.name} />`
      : html`<p>${sanitize(workspace.name)} <span class="muted">${workspace.snapshot ? '' : '(not saved)'}</span></p>`))}
    ${workspaces.map(({ name, warning }) => warning && html`<p class="muted">Workspace ${sanitize(name)}: ${sanitize(warning)}</p>`)}`;
}

/** @param {{ run: Run, name: string }} props */
function Workspace({ run, name }) {
  const [isOpen, setOpen] = useState(false);
  return html`<details class="files" onToggle=${(/** @type {any} */ event) => setOpen(event.target.open)}>
    <summary>${sanitize(name)}</summary>${isOpen && html`<${FileList} run=${run} name=${name} />`}</details>`;
}

/** @param {{ run: Run, name: string }} props */
function FileList({ run, name }) {
  const apiPath = `/v1/runs/${run.id}/files/${encodeURIComponent(name)}`;
  const { data, error, reload } = useApi(apiPath);
  const [showsAll, setShowsAll] = useState(false);
  if (!data) return error ? html`<${ErrorNotice} error=${error} reload=${reload} />` : html`<${Loading} />`;
  /** @type {Schemas['FileView'][]} */
  const files = data.files;
  if (!files.length) return html`<p class="muted">This workspace is empty.</p>`;
  return html`<ul>${files.slice(0, showsAll ? undefined : INITIAL_FILE_COUNT).map((file) => html`<li key=${file.path}>
      ${file.target ? html`<span>${sanitize(file.path)} → ${sanitize(file.target)}</span>` : html`<a href="${apiPath}/content${buildQuery({ path: file.path })}" download>${sanitize(file.path)}</a>`}
      <span class="muted">${file.target ? '' : formatBytes(file.size)}</span></li>`)}</ul>
    ${!showsAll && files.length > INITIAL_FILE_COUNT && html`<button onClick=${() => setShowsAll(true)}>Show all ${files.length} files</button>`}
    ${data.more && html`<p class="muted">This list is incomplete. To list more files, run <code>${formatRunCommand(['runs', 'files'], run)}</code></p>`}`;
}
