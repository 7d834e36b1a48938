// The wall dashboard for large screens. Failing pipelines come first and have larger tiles.

import { html, useEffect } from './base.js';
import { RelativeTime } from './clocks.js';
import { ErrorNotice, Loading, useApi } from './components.js';
import { formatClockTime, sanitize } from './format.js';
import { buildPath, currentRoute } from './route.js';
import { StatusIcon } from './states.js';

/** @typedef {import('api').components['schemas']['PipelineView']} Pipeline */

/** @param {Pipeline} pipeline */
const pipelineStatus = (pipeline) => (pipeline.brokenSince ? 'failed' : pipeline.runs[0]?.status ?? 'skipped');

export default function WallPage() {
  const namespace = currentRoute.use().query.get('ns') ?? '';
  const { data, error, reload } = useApi(`/v1/pipelines${namespace && `?namespace=${encodeURIComponent(namespace)}`}`, { interval: 5000 });
  useEffect(() => { document.title = 'Wall · Tenon'; }, []);
  if (!data) return error ? html`<${ErrorNotice} error=${error} reload=${reload} />` : html`<${Loading} />`;
  /** @type {Pipeline[]} */
  const pipelines = data.pipelines;
  const failing = pipelines.filter((pipeline) => pipeline.brokenSince).sort((a, b) => ((a.brokenSince ?? '') < (b.brokenSince ?? '') ? 1 : -1));
  const healthy = pipelines.filter((pipeline) => !pipeline.brokenSince);
  return html`<h1 class="visually-hidden">Pipelines</h1>
    <ul class="tiles">${[...failing, ...healthy].map((pipeline) => html`<li key=${`${pipeline.namespace}/${pipeline.name}`} class="is-${pipeline.brokenSince ? 'bad' : 'fine'}">
      <a href=${buildPath('runs', pipeline.runs[0]?.id ?? '')}><${StatusIcon} status=${pipelineStatus(pipeline)} />
        <span><span class="muted">${sanitize(pipeline.namespace)}</span><b>${sanitize(pipeline.name)}</b>
        ${pipeline.brokenSince && html`<span>failing since ${formatClockTime(pipeline.brokenSince)}</span>`}
        ${!pipeline.brokenSince && pipeline.runs[0] && html`<small><${RelativeTime} time=${pipeline.runs[0].createdAt} /></small>`}</span></a></li>`)}</ul>
    ${!pipelines.length && html`<p>No runs yet.</p>`}
    <p class="foot">${failing.length} failing · ${healthy.length} OK <span class="muted">${error ? `Update failed: ${error.message}` : `Updated at ${formatClockTime(new Date().toISOString())}`}</span></p>`;
}
