// The page that compares two runs: their commits, tasks, failed tests, params, results and images.

import { html, useEffect } from './base.js';
import { buildQuery } from './api.js';
import { ErrorNotice, Loading, useApi } from './components.js';
import { formatClockTime, formatDuration, formatDurationChange, sanitize } from './format.js';
import { formatRevision, runLabel } from './pipeline.js';
import { buildPath, currentRoute, navigate } from './route.js';
import { StatusBadge, statusLabel } from './states.js';

/** @typedef {import('api').components['schemas']} Schemas */

/** Number of characters that are shown of a commit hash. */
const COMMIT_LENGTH = 10;
/** Number of recent runs from which the user can choose the baseline. */
const MAX_BASELINES = 30;

/** @param {Schemas['ValueComparison']} value */
function shortenCommit(value) {
  if (value.name !== 'commit') return value;
  return { ...value, before: value.before?.slice(0, COMMIT_LENGTH), after: value.after?.slice(0, COMMIT_LENGTH) };
}

export default function ComparePage() {
  const { query } = currentRoute.use();
  const [run, baseline] = [query.get('run') ?? '', query.get('baseline') ?? ''];
  useEffect(() => { document.title = 'Compare runs · Tenon'; }, []);
  return html`<h1>Compare runs</h1>
    ${run ? html`<${Comparison} run=${run} baseline=${baseline} />` : html`<div class="notice"><p><a href="/runs">Open a run</a>, and then choose Compare.</p></div>`}`;
}

/** @param {{ run: string, baseline: string }} props */
function Comparison({ run, baseline }) {
  const { data, error, reload } = useApi(`${buildPath('v1', 'runs', run, 'comparison')}${buildQuery({ baseline })}`);
  const picker = html`<${BaselinePicker} run=${run} baseline=${data?.baseline.id ?? baseline} label=${data ? runLabel(data.baseline) : ''} />`;
  if (error?.code === 'not-found/baseline') return html`${picker}<div class="notice"><p>This pipeline has no earlier successful run to compare with. <a href=${buildPath('runs', run)}>Back to the run</a></p></div>`;
  if (!data) return error ? html`<${ErrorNotice} error=${error} reload=${reload} />` : html`<${Loading} />`;
  /** @type {Schemas['RunComparison']} */
  const comparison = data;
  const { params, results, images } = comparison;
  return html`${picker}
    <${Section} title="Runs" column="Property">
      <tr><th scope="row">run</th>${[comparison.baseline, comparison.run].map((side) => html`<td>
        <a href=${buildPath('runs', side.id)}>${runLabel(side)}</a> <small class="muted">${formatClockTime(side.createdAt)}</small></td>`)}</tr>
      <${StatusRow} name="status" before=${comparison.baseline} after=${comparison.run} />
      ${comparison.source.map((value) => html`<${ValueRow} value=${shortenCommit(value)} />`)}
    <//>
    ${comparison.tasks.length > 0 && html`<${Section} title="Tasks" column="Task">${comparison.tasks.map((task) => html`<${StatusRow} ...${task} />`)}<//>`}
    <${ValueSection} title="Failed tests" column="Test" values=${comparison.tests} missing="did not fail" />
    <${ValueSection} title="Changed params" column="Param" values=${params} />
    <${ValueSection} title="Changed results" column="Result" values=${results} />
    <${ValueSection} title="Changed images" column="Step" values=${images} />
    ${params.length + results.length + images.length === 0 && html`<p class="foot muted">The params, results and images are the same.</p>`}`;
}

/**
 * Lets the user choose the baseline from the newest runs of the same pipeline.
 * @param {{ run: string, baseline: string, label: string }} props `label` names the baseline
 */
function BaselinePicker({ run, baseline, label }) {
  /** @type {Schemas['Run'] | undefined} */
  const own = useApi(buildPath('v1', 'runs', run)).data;
  const filters = own && buildQuery({ namespace: own.namespace, repository: own.repository, pipelineName: own.pipelineName, pageSize: MAX_BASELINES });
  /** @type {Schemas['Run'][]} */
  const runs = useApi(filters ? `/v1/runs${filters}` : '').data?.runs ?? [];
  const others = runs.filter((other) => other.id !== run && other.repository === own?.repository);
  if (!others.length) return null;
  const choose = (/** @type {any} */ event) => navigate(`/compare${buildQuery({ run, baseline: event.target.value })}`);
  return html`<label class="baseline">Compare with <select value=${baseline} onChange=${choose}>
    ${!others.some((other) => other.id === baseline) && html`<option value=${baseline}>${label || 'Choose a run'}</option>`}
    ${others.map((other) => html`<option key=${other.id} value=${other.id}>${[runLabel(other), formatRevision(other), statusLabel(other.status), formatClockTime(other.createdAt)].filter(Boolean).join(' · ')}</option>`)}
  </select></label>`;
}

/** @param {{ title: string, column: string, children?: any }} props */
function Section({ title, column, children }) {
  return html`<section class="analysis is-comparison" aria-label=${title}><h2>${title}</h2>
    <table><thead><tr><th>${column}</th><th>Before</th><th>After</th></tr></thead><tbody>${children}</tbody></table>
  </section>`;
}

/** @param {{ title: string, column: string, values: Schemas['ValueComparison'][], missing?: string }} props */
function ValueSection({ title, column, values, missing }) {
  if (!values.length) return null;
  return html`<${Section} title=${title} column=${column}>${values.map((value) => html`<${ValueRow} value=${value} missing=${missing} />`)}<//>`;
}

/** @param {{ value: Schemas['ValueComparison'], missing?: string }} props */
function ValueRow({ value, missing = 'none' }) {
  return html`<tr><th scope="row">${sanitize(value.name)}</th>
    ${[value.before, value.after].map((side) => html`<td>${side == null ? html`<i class="muted">${missing}</i>` : sanitize(side)}</td>`)}</tr>`;
}

/** @typedef {{ status: string, durationMs?: number | null } | null} Status */

/**
 * A row with the status and duration of a run or task on both sides.
 * @param {{ name: string, before?: Status, after?: Status }} props
 */
function StatusRow({ name, before, after }) {
  const cell = (/** @type {Status | undefined} */ side) => (side
    ? html`<${StatusBadge} status=${side.status} /> ${side.durationMs != null && html`<span class="figure">${formatDuration(side.durationMs)}</span>`}`
    : html`<i class="muted">none</i>`);
  return html`<tr><th scope="row">${sanitize(name)}</th><td>${cell(before)}</td>
    <td>${cell(after)} <small class="muted">${formatDurationChange(before?.durationMs, after?.durationMs)}</small></td></tr>`;
}
