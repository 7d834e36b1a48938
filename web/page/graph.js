// Draws the dependency graph of a run as SVG. A large graph initially shows only the most relevant tasks.

import { html, useEffect, useMemo, useRef, useState } from './base.js';
import { sanitize } from './format.js';
import { criticalPath, layoutGraph } from './layout.js';
import { buildPath } from './route.js';
import { StatusIcon, statusLabel } from './states.js';
import { findAttempt, taskStatus, taskUrlName } from './tasks.js';

/** @typedef {import('./tasks.js').RunTasks} RunTasks */
/** @typedef {import('./tasks.js').Task} Task */

/** A graph with more tasks than this is reduced to the relevant tasks by default. */
const MAX_TASKS = 60;
const NODE_WIDTH = 148;
const NODE_HEIGHT = 30;
const LAYER_GAP = 36;
const ROW_GAP = 10;

/** @param {Task} task */
const taskEndTime = (task) => Math.max(0, ...(task.runs ?? []).map((run) => Date.parse(findAttempt(run)?.endedAt ?? '') || 0));

/**
 * Returns the tasks on the critical path, the failed and running tasks, and the selected task with its neighbours.
 * @param {Task[]} tasks
 * @param {string | undefined} selectedName
 */
function relevantTasks(tasks, selectedName) {
  const nodes = tasks.map((task) => ({ name: task.name, after: task.after ?? [] }));
  const endTimes = new Map(tasks.map((task) => [task.name, taskEndTime(task)]));
  const relevant = criticalPath(nodes, (name) => endTimes.get(name) ?? 0);
  for (const task of tasks) {
    if (['failed', 'timeout', 'infrafailed', 'running'].includes(taskStatus(task))) relevant.add(task.name);
    if (task.name === selectedName) for (const name of [task.name, ...(task.after ?? [])]) relevant.add(name);
    if (selectedName && task.after?.includes(selectedName)) relevant.add(task.name);
  }
  return tasks.filter((task) => relevant.has(task.name));
}

/** @param {{ view: RunTasks, selection: any }} props */
export function TaskGraph({ view, selection }) {
  const [showsAll, setShowsAll] = useState(false);
  const mainTasks = view.tasks.filter((task) => !task.finally);
  const finallyTasks = view.tasks.filter((task) => task.finally);
  const isLarge = mainTasks.length > MAX_TASKS;
  const selectedName = selection?.task.name;
  const shown = isLarge && !showsAll ? relevantTasks(mainTasks, selectedName) : mainTasks;
  const key = shown.map((task) => task.name).join(' ');
  const { positions, edges } = useMemo(() => layoutGraph(shown.map((task) => ({ name: task.name, after: task.after ?? [] }))), [key]);
  const layerCount = Math.max(0, ...[...positions.values()].map((position) => position.layer)) + 1;
  const rowCount = Math.max(0, ...[...positions.values()].map((position) => position.row)) + 1;
  const layerX = (/** @type {number} */ layer) => 4 + layer * (NODE_WIDTH + LAYER_GAP);
  const rowY = (/** @type {number} */ row) => 4 + row * (NODE_HEIGHT + ROW_GAP);
  const centreY = (/** @type {import('./layout.js').Position} */ position) => rowY(position.row) + NODE_HEIGHT / 2;
  // The finally tasks are drawn in a separate row below the graph.
  const finallyY = rowY(rowCount) + 14;
  const width = Math.max(layerX(layerCount), layerX(finallyTasks.length)) - LAYER_GAP + 8;
  const height = finallyY + (finallyTasks.length ? NODE_HEIGHT + 30 : 0);
  const container = useRef(/** @type {HTMLElement | null} */ (null));
  useEffect(() => {
    const selectedBounds = container.current?.querySelector('[aria-current] > rect')?.getBoundingClientRect();
    const containerBounds = container.current?.getBoundingClientRect();
    if (container.current && selectedBounds && containerBounds) container.current.scrollLeft += selectedBounds.left - containerBounds.left - (containerBounds.width - NODE_WIDTH) / 2;
  }, [selectedName]);
  return html`
    ${isLarge && html`<p class="muted">${showsAll ? `Showing all ${mainTasks.length} tasks.` : `Showing ${shown.length} of ${mainTasks.length} tasks: the critical path, failed and running tasks, and the neighbours of the selected task.`}
      <button onClick=${() => setShowsAll(!showsAll)}>${showsAll ? 'Show fewer' : 'Show all'}</button></p>`}
    <div class="graph" ref=${container} tabindex="0" role="region" aria-label="Task graph">
      <svg width=${width} height=${height} viewBox="0 0 ${width} ${height}">
        ${edges.map(({ source, target, via }) => {
          const isHighlighted = source === selectedName || target === selectedName;
          const [first, ...others] = [positions.get(source), ...via, positions.get(target)].flatMap((position) => (position ? [position] : []));
          let pathData = `M${layerX(first.layer) + NODE_WIDTH} ${centreY(first)}`;
          let y = centreY(first);
          for (const to of others) {
            const x = layerX(to.layer);
            pathData += `C${x - LAYER_GAP / 2} ${y} ${x - LAYER_GAP / 2} ${centreY(to)} ${x} ${centreY(to)}`;
            y = centreY(to);
            if (via.includes(to)) pathData += `h${NODE_WIDTH}`;
          }
          return html`<path key="${source} ${target}" class="edge ${isHighlighted ? 'is-near' : ''}" d=${pathData} />`;
        })}
        ${shown.map((task) => {
          const position = positions.get(task.name);
          return position && html`<${TaskNode} key=${task.name} view=${view} task=${task} x=${layerX(position.layer)} y=${rowY(position.row)} isSelected=${task.name === selectedName} />`;
        })}
        ${finallyTasks.length > 0 && html`<text x="4" y=${finallyY + 8} class="muted">finally</text>`}
        ${finallyTasks.map((task, index) => html`<${TaskNode} key=${task.name} view=${view} task=${task} x=${layerX(index)} y=${finallyY + 16} isSelected=${task.name === selectedName} />`)}
      </svg>
    </div>`;
}

/** @param {{ view: RunTasks, task: Task, x: number, y: number, isSelected: boolean }} props */
function TaskNode({ view, task, x, y, isSelected }) {
  const run = task.runs?.[0];
  const step = findAttempt(run)?.steps?.findLast((candidate) => candidate.startedAt && !candidate.sidecar);
  const label = sanitize(task.name) + (task.matrix && task.runs?.length ? ` ×${task.runs.length}` : '');
  const shortLabel = label.length > 18 ? `${label.slice(0, 17)}…` : label;
  return html`<a class="node" href="${buildPath('runs', view.run.id, taskUrlName(task, task.matrix ? run : undefined), step?.name ?? '-')}?view=graph" aria-current=${isSelected ? 'true' : undefined} aria-label="${label}: ${statusLabel(taskStatus(task))}">
    <title>${label}: ${statusLabel(taskStatus(task))}</title>
    <rect x=${x} y=${y} width=${NODE_WIDTH} height=${NODE_HEIGHT} rx="6" />
    <svg x=${x + 8} y=${y + 7} width="16" height="16"><${StatusIcon} status=${taskStatus(task)} /></svg>
    <text x=${x + 30} y=${y + 19}>${shortLabel}</text></a>`;
}
