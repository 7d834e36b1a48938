// Shows the command that repeats a failed task on the developer's machine.

import { html } from './base.js';
import { Command, useDenialReason } from './components.js';
import { quoteArgument } from './format.js';
import { isFinished } from './states.js';
import { findAttempt, findFailedStep, taskUrlName } from './tasks.js';

/** @typedef {import('./tasks.js').RunTasks} RunTasks */

/**
 * Returns the name of a task or matrix row that has failed on an agent. It prefers the task of the log excerpt.
 * @param {RunTasks} view
 */
function findReproducibleTask(view) {
  const all = view.tasks.flatMap((task) => (task.runs ?? []).map((run) => ({ task, run })));
  const found = [findFailedStep(view) ?? [], all].flat()
    .find(({ run }) => ['failed', 'timeout'].includes(run.status) && findAttempt(run)?.agent && findAttempt(run)?.steps?.length);
  return found && taskUrlName(found.task, found.run);
}

/** @param {{ view: RunTasks }} props */
export function ReproduceCommand({ view }) {
  const { id, namespace, status, repository, labels } = view.run;
  // The command needs the same role as a rerun.
  const isDenied = Boolean(useDenialReason(namespace)('rerunRun'));
  const isPossible = isFinished(status) && status !== 'succeeded' && labels?.['tenon.dev/backend'] !== 'cluster';
  const task = isPossible && !isDenied && findReproducibleTask(view);
  if (!task) return null;
  return html`<section class="reproduce" aria-label="Reproduce the failure">
    <${Command} text=${['tenon', 'runs', 'reproduce', id, '--task', task, '--server', location.origin].map(quoteArgument).join(' ')} />
    <small class="muted">Repeats this task on your machine. Add <code>--shell</code> to look around${repository && html`, or <code>--changes</code> to try the fix in your checkout`}.</small>
  </section>`;
}
