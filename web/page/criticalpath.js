// Shows where the time of a finished run went, along its critical path.

import { html } from './base.js';
import { formatDuration, sanitize } from './format.js';

/** The smallest part of a run's duration that gets a row of its own. */
const MIN_SHARE = 0.01;

/** @param {{ segments?: import('api').components['schemas']['PathSegment'][] }} props */
export function CriticalPath({ segments = [] }) {
  const total = segments.reduce((sum, segment) => sum + segment.durationMs, 0);
  if (!total) return null;
  const shown = segments.filter((segment) => segment.durationMs >= total * MIN_SHARE);
  const rest = shown.reduce((sum, segment) => sum - segment.durationMs, total);
  /**
   * @param {string | null | undefined} task
   * @param {string} activity
   * @param {number} ms
   * @param {number | null} [attempt]
   */
  const row = (task, activity, ms, attempt) => html`<li>
    <span>${task && html`<b>${sanitize(task)}</b> `}${attempt ? `(attempt ${attempt}) ` : ''}${sanitize(activity)}</span>
    <span class="muted">${formatDuration(ms)} · ${Math.round((100 * ms) / total)}%</span>
    <i style=${{ width: `${(100 * ms) / total}%` }}></i>
  </li>`;
  return html`<details class="run-details critical-path">
    <summary>Where the time went</summary>
    <p class="muted">The critical path: the tasks and waits that determined the end of this run.</p>
    <ol>
      ${shown.map((segment) => row(segment.task, segment.activity, segment.durationMs, segment.attempt))}
      ${rest >= total * MIN_SHARE && row(undefined, 'shorter activities', rest)}
    </ol>
  </details>`;
}

/** The shortest wait for the agent of a shared workspace that is worth a hint, in milliseconds. */
const MIN_CLAIM_WAIT = 1000;

/**
 * Says how long tasks have waited for the agent of a shared workspace, and how to avoid this.
 * @param {{ run: import('./api.js').Run }} props
 */
export function ClaimWait({ run }) {
  const ms = run.claimWaitMs ?? 0;
  if (ms < MIN_CLAIM_WAIT) return null;
  return html`<div class="notice is-wait claim-wait"><p>Tasks have waited <b>${formatDuration(ms)}</b> for the one agent with their workspace, while other agents had room. With the annotation <code>tenon.dev/separate-workspaces: "true"</code>, each task gets its own copy on any agent.</p></div>`;
}
