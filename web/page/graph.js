// Draws the dependency graph of a run as SVG. A large graph initially shows only the most relevant tasks.

import { html, useEffect, useLayoutEffect, useMemo, useRef, useState } from './base.js';
import { sanitize } from './format.js';
import { criticalPath, layoutGraph } from './layout.js';
import { buildPath } from './route.js';
import { StatusIcon, statusLabel } from './states.js';
import { findAttempt, taskStatus, taskUrlName } from './tasks.js';

/** @typedef {import('./tasks.js').RunTasks} RunTasks */
/** @typedef {import('./tasks.js').Task} Task */

/** A graph with more tasks than this is reduced to the relevant tasks by default. */
const MAX_TASKS = 60;
/** The number of characters from which a label is shortened, and the usual width of a character in pixels. */
const [MAX_LABEL_LENGTH, CHARACTER_WIDTH] = [18, 7];
const NODE_HEIGHT = 30;
const LAYER_GAP = 28;
const ROW_GAP = 10;

/** @param {Task} task */
const taskEndTime = (task) => Math.max(0, ...(task.runs ?? []).map((run) => Date.parse(findAttempt(run)?.endedAt ?? '') || 0));

/** @param {Task} task */
const taskLabel = (task) => sanitize(task.name) + (task.matrix && task.runs?.length ? ` ×${task.runs.length}` : '');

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
  const container = useRef(/** @type {HTMLElement | null} */ (null));
  const availableWidth = useWidth(container);
  const nodeWidth = 40 + CHARACTER_WIDTH * Math.min(MAX_LABEL_LENGTH, Math.max(0, ...[...shown, ...finallyTasks].map((task) => taskLabel(task).length)));
  const widthOf = (/** @type {number} */ columns, /** @type {number} */ gap) => 8 + columns * (nodeWidth + gap) - gap;
  // A graph that is too wide runs from top to bottom instead, if that makes it narrower.
  const isVertical = widthOf(layerCount, LAYER_GAP) > Math.max(availableWidth, widthOf(rowCount, ROW_GAP));
  // The size of a node along the edges and across them.
  const [length, breadth] = isVertical ? [NODE_HEIGHT, nodeWidth] : [nodeWidth, NODE_HEIGHT];
  const layerStart = (/** @type {number} */ layer) => 4 + layer * (length + LAYER_GAP);
  const rowStart = (/** @type {number} */ row) => 4 + row * (breadth + ROW_GAP);
  const toPoint = (/** @type {number} */ along, /** @type {number} */ across) => (isVertical ? [across, along] : [along, across]);
  const [mainWidth, mainHeight] = toPoint(layerStart(layerCount) - LAYER_GAP + 4, rowStart(rowCount) - ROW_GAP + 4);
  // The finally tasks are drawn in separate rows below the graph.
  const finallyColumns = Math.min(finallyTasks.length, Math.max(1, Math.floor(Math.max(availableWidth, mainWidth) / (nodeWidth + ROW_GAP))));
  const finallyY = (/** @type {number} */ row) => mainHeight + 36 + row * (NODE_HEIGHT + ROW_GAP);
  const width = Math.max(mainWidth, widthOf(finallyColumns, ROW_GAP));
  const height = finallyColumns ? finallyY(Math.ceil(finallyTasks.length / finallyColumns)) : mainHeight;
  useEffect(() => {
    const selectedBounds = container.current?.querySelector('[aria-current] > rect')?.getBoundingClientRect();
    const containerBounds = container.current?.getBoundingClientRect();
    if (container.current && selectedBounds && containerBounds) container.current.scrollLeft += selectedBounds.left - containerBounds.left - (containerBounds.width - nodeWidth) / 2;
  }, [selectedName, isVertical]);
  const renderNode = (/** @type {Task} */ task, /** @type {number[]} */ [x, y]) => html`
    <${TaskNode} key=${task.name} view=${view} task=${task} x=${x} y=${y} width=${nodeWidth} isSelected=${task.name === selectedName} />`;
  return html`
    ${isLarge && html`<p class="muted">${showsAll ? `Showing all ${mainTasks.length} tasks.` : `Showing ${shown.length} of ${mainTasks.length} tasks: the critical path, failed and running tasks, and the neighbours of the selected task.`}
      <button onClick=${() => setShowsAll(!showsAll)}>${showsAll ? 'Show fewer' : 'Show all'}</button></p>`}
    <div class="graph" ref=${container} tabindex="0" role="region" aria-label="Task graph">
      <svg width=${width} height=${height} viewBox="0 0 ${width} ${height}">
        ${edges.map(({ source, target, via }) => {
          const isHighlighted = source === selectedName || target === selectedName;
          const [first, ...others] = [positions.get(source), ...via, positions.get(target)].flatMap((position) => (position ? [position] : []));
          let across = rowStart(first.row) + breadth / 2;
          let pathData = `M${toPoint(layerStart(first.layer) + length, across)}`;
          for (const to of others) {
            const [along, nextAcross] = [layerStart(to.layer), rowStart(to.row) + breadth / 2];
            pathData += `C${toPoint(along - LAYER_GAP / 2, across)} ${toPoint(along - LAYER_GAP / 2, nextAcross)} ${toPoint(along, nextAcross)}`;
            across = nextAcross;
            if (via.includes(to)) pathData += `l${toPoint(length, 0)}`;
          }
          return html`<path key="${source} ${target}" class="edge ${isHighlighted ? 'is-near' : ''}" d=${pathData} />`;
        })}
        ${shown.map((task) => {
          const position = positions.get(task.name);
          return position && renderNode(task, toPoint(layerStart(position.layer), rowStart(position.row)));
        })}
        ${finallyTasks.length > 0 && html`<text x="4" y=${finallyY(0) - 8} class="muted">finally</text>`}
        ${finallyTasks.map((task, index) => renderNode(task, [4 + (index % finallyColumns) * (nodeWidth + ROW_GAP), finallyY(Math.floor(index / finallyColumns))]))}
      </svg>
    </div>`;
}

/**
 * Returns the current width of an element in pixels. It includes the scrollbar, which depends on the content.
 * @param {{ current: HTMLElement | null }} element
 */
function useWidth(element) {
  const [width, setWidth] = useState(innerWidth);
  useLayoutEffect(() => {
    const measure = () => setWidth(element.current?.offsetWidth ?? 0);
    measure();
    addEventListener('resize', measure);
    return () => removeEventListener('resize', measure);
  }, []);
  return width;
}

/** @param {{ view: RunTasks, task: Task, x: number, y: number, width: number, isSelected: boolean }} props */
function TaskNode({ view, task, x, y, width, isSelected }) {
  const run = task.runs?.[0];
  const step = findAttempt(run)?.steps?.findLast((candidate) => candidate.startedAt && !candidate.sidecar);
  const label = taskLabel(task);
  const shortLabel = label.length > MAX_LABEL_LENGTH ? `${label.slice(0, MAX_LABEL_LENGTH - 1)}…` : label;
  return html`<a class="node" href="${buildPath('runs', view.run.id, taskUrlName(task, task.matrix ? run : undefined), step?.name ?? '-')}?view=graph" aria-current=${isSelected ? 'true' : undefined} aria-label="${label}: ${statusLabel(taskStatus(task))}">
    <title>${label}: ${statusLabel(taskStatus(task))}</title>
    <rect x=${x} y=${y} width=${width} height=${NODE_HEIGHT} rx="6" />
    <svg x=${x + 8} y=${y + 7} width="16" height="16"><${StatusIcon} status=${taskStatus(task)} /></svg>
    <text x=${x + 30} y=${y + 19}>${shortLabel}</text></a>`;
}
