// Shows the command that repeats a failed task on the developer's machine.

import { html } from './base.js';
import { formatRunCommand } from './commands.js';
import { Command, useDenialReason } from './components.js';
import { isFinished } from './states.js';
import { findAttempt, findFailedStep } from './tasks.js';

/** @typedef {import('./tasks.js').RunTasks} RunTasks */

/**
 * Returns the name of a task or matrix row that has failed on an agent. It prefers the task of the log excerpt.
 * @param {RunTasks} view
 */
function findReproducibleTask(view) {
  const all = view.tasks.flatMap((task) => (task.runs ?? []).map((run) => ({ task, run })));
  const found = [findFailedStep(view) ?? [], all].flat()
    .find(({ run }) => ['failed', 'timeout'].includes(run.status) && findAttempt(run)?.agent && findAttempt(run)?.steps?.length);
  if (!found) return undefined;
  // The command selects the failed row of a matrix, so the TaskRun's generated name is only needed if several have failed.
  const failedRows = (found.task.runs ?? []).filter((run) => !['succeeded', 'skipped', 'cancelled'].includes(run.status));
  return failedRows.length > 1 ? found.run.name : found.task.name;
}

/** @param {{ view: RunTasks }} props */
export function ReproduceCommand({ view }) {
  const { namespace, status, repository, labels } = view.run;
  // The command needs the same role as a rerun.
  const isDenied = Boolean(useDenialReason(namespace)('rerunRun'));
  const isPossible = isFinished(status) && status !== 'succeeded' && labels?.['tenon.dev/backend'] !== 'cluster';
  const task = isPossible && !isDenied && findReproducibleTask(view);
  if (!task) return null;
  return html`<section class="reproduce" aria-label="Reproduce the failure">
    <${Command} text=${formatRunCommand(['runs', 'reproduce'], view.run, task)} />
    <small class="muted">Repeats this task on your machine. Add <code>--shell</code> to look around${repository && html`, or <code>--changes</code> to try the fix in your checkout`}.</small>
  </section>`;
}
