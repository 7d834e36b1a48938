// The section of a run's page that shows who started the run again, and who approved or rejected it.

import { html, useEffect, useRef } from './base.js';
import { RelativeTime } from './clocks.js';
import { useApi } from './components.js';
import { sanitize } from './format.js';

/** @typedef {import('api').components['schemas']} Schemas */

/**
 * Shows the activity of a run. Runs without approval tasks and without recorded activity cause no request.
 * @param {{ view: import('./tasks.js').RunTasks }} props
 */
export function RunActivity({ view }) {
  // The events of a task in a child Pipeline do not name its kind, so such tasks may be approvals too.
  const approvals = view.tasks.filter((task) => task.kind === 'Approval' || task.name.includes('/'));
  const isAnnotated = ['tenon.dev/started-by', 'pipelinesascode.tekton.dev/pull-request'].some((name) => view.annotations?.[name]);
  if (!approvals.length && !isAnnotated) return null;
  const progress = approvals.flatMap((task) => task.runs ?? []).map((run) => `${run.status} ${run.why}`).join();
  return html`<${ActivityList} key=${view.run.id} id=${view.run.id} progress=${progress} />`;
}

/** @param {Schemas['RunActivity']} activity */
function describeStart({ startedBy, startedWith }) {
  const person = html`<b>${sanitize(startedBy)}</b>`;
  if (startedWith === 'rerun') return html`${person} started this rerun`;
  return html`${person} started this run with ${startedWith === 'comment' ? 'a comment' : html`the comment <code>${sanitize(startedWith)}</code>`}`;
}

/** @param {{ id: string, progress: string }} props `progress` changes whenever an approval task may have a new answer */
function ActivityList({ id, progress }) {
  const { data, reload } = useApi(`/v1/runs/${id}/activity`);
  const loadedProgress = useRef(progress);
  useEffect(() => {
    if (loadedProgress.current !== progress) reload();
    loadedProgress.current = progress;
  }, [progress]);
  const activity = /** @type {Schemas['RunActivity'] | undefined} */ (data);
  if (!activity?.startedWith && !activity?.decisions.length) return null;
  return html`<ul class="activity" aria-label="Approvals and reruns">
    ${activity.startedWith && html`<li>${describeStart(activity)}</li>`}
    ${activity.decisions.map((decision) => html`<li><b>${sanitize(decision.by)}</b> ${decision.approved ? 'approved' : 'rejected'} ${sanitize(decision.subject)}
      <span class="muted"> <${RelativeTime} time=${decision.time} />${decision.ignored && ' (this answer does not count)'}</span>
      ${decision.message && html`: <q>${sanitize(decision.message)}</q>`}</li>`)}</ul>`;
}
