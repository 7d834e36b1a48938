// Shows the recent results and durations of a pipeline as bars.

import { html } from './base.js';
import { formatDuration, pluralize, sanitize } from './format.js';

/**
 * Draws a bar for each run, the oldest first. Its height is the duration, and a cross below it marks a failure. The text
 * beside the bars summarizes them, so screen readers ignore them.
 * @param {{ pipeline: import('api').components['schemas']['PipelineSummary'] }} props
 */
export function History({ pipeline: { name, recentResults: results } }) {
  const passed = results.filter(({ result }) => result === 'succeeded');
  // Failed runs often end early.
  const durations = (passed.length ? passed : results).map((run) => run.durationMs).sort((a, b) => a - b);
  const longest = Math.max(1, ...results.map((run) => run.durationMs));
  return html`<span class="history"><span class="results" aria-hidden="true">${results.toReversed().map(({ result, durationMs }) => html`
    <i class="is-${result}" title="${result} after ${formatDuration(durationMs)}" style=${{ height: `${(100 * durationMs) / longest}%` }} />`)}</span>
    <small><span class="name">${sanitize(name)}</span> <span class="muted" title="The result of the latest ${pluralize(results.length, 'run')}, and the median duration">
      ${passed.length} of ${results.length} passed · ${formatDuration(durations[durations.length >> 1])}</span></small></span>`;
}
