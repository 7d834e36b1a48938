// The wall dashboard for large screens. Failing pipelines come first and have larger tiles.

import { html, useEffect } from './base.js';
import { buildQuery } from './api.js';
import { RelativeTime } from './clocks.js';
import { ErrorNotice, Loading, useApi } from './components.js';
import { formatClockTime, sanitize } from './format.js';
import { formatRevision, pipelineSource, trendsUrl } from './pipeline.js';
import { buildPath, currentRoute } from './route.js';
import { useMainPipelines } from './runs.js';
import { StatusIcon } from './states.js';

/** @typedef {import('api').components['schemas']['PipelineView']} Pipeline */

/** @param {Pipeline} pipeline */
const pipelineStatus = (pipeline) => (pipeline.brokenSince ? 'failed' : pipeline.runs[0]?.status ?? 'skipped');

export default function WallPage() {
  const { query } = currentRoute.use();
  const filters = { namespace: query.get('ns') ?? '', allBranches: query.get('branches') === 'all' };
  const { data, error, reload } = useApi(`/v1/pipelines${buildQuery(filters)}`, { interval: 5000 });
  useEffect(() => { document.title = 'Wall · Tenon'; }, []);
  const mainPipelines = useMainPipelines(data?.pipelines ?? []);
  if (!data) return error ? html`<${ErrorNotice} error=${error} reload=${reload} />` : html`<${Loading} />`;
  /** @type {Pipeline[]} */
  const pipelines = filters.allBranches ? data.pipelines : mainPipelines;
  const failing = pipelines.filter((pipeline) => pipeline.brokenSince).sort((a, b) => ((a.brokenSince ?? '') < (b.brokenSince ?? '') ? 1 : -1));
  const healthy = pipelines.filter((pipeline) => !pipeline.brokenSince);
  return html`<h1 class="visually-hidden">Pipelines</h1>
    <p><a class="back" href="/">Tenon</a></p>
    <ul class="tiles">${[...failing, ...healthy].map((pipeline) => html`<li key=${trendsUrl(pipeline, pipeline.name)} class="is-${pipeline.brokenSince ? 'bad' : 'fine'}">
      <a href=${buildPath('runs', pipeline.runs[0]?.id ?? '')}><${StatusIcon} status=${pipelineStatus(pipeline)} />
        <span><b>${sanitize(pipeline.repository || pipeline.name)}</b>
        <span>${[sanitize(pipeline.repository ? pipeline.name : pipeline.namespace), formatRevision(pipeline)].filter(Boolean).join(' · ')}</span>
        ${pipeline.brokenSince && html`<span>failing since ${formatClockTime(pipeline.brokenSince)}</span>`}
        ${!pipeline.brokenSince && pipeline.runs[0] && html`<small><${RelativeTime} time=${pipeline.runs[0].createdAt} /></small>`}</span></a>
      <a class="to-trends" href=${trendsUrl(pipeline, pipeline.name)} aria-label="Trends of ${sanitize(pipeline.name)} in ${pipelineSource(pipeline)}">Trends</a></li>`)}</ul>
    ${!pipelines.length && html`<p>${filters.allBranches ? 'No runs yet.' : 'No runs on a main branch yet.'} <a href="/repositories">View the repositories</a></p>`}
    <p class="foot">${failing.length} failing · ${healthy.length} OK · <span class="muted">${error ? `Update failed: ${error.message}` : `Updated at ${formatClockTime(new Date().toISOString())}`}</span>${' '}
      <a href="/wall${buildQuery({ ns: filters.namespace, branches: filters.allBranches ? '' : 'all' })}">${filters.allBranches ? 'Show only main branches' : 'Show all branches and manual runs'}</a></p>`;
}
