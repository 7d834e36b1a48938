// Computes a layered layout for the task graph. Each task is placed to the right of its dependencies, and each layer is
// ordered to reduce edge crossings. This module does not use the DOM.

/** @typedef {{ name: string, after: string[] }} GraphNode */
/** @typedef {{ layer: number, row: number }} Position */

/** @typedef {{ source: string, target: string, via: Position[] }} Edge */

/** Number of passes that reorder the layers, alternating between left to right and right to left. */
const ORDERING_PASSES = 8;

/** @param {GraphNode[]} tasks @returns {{ positions: Map<string, Position>, edges: Edge[] }} */
export function layoutGraph(tasks) {
  const byName = new Map(tasks.map((node) => [node.name, { ...node, after: [...node.after] }]));
  /** @type {Map<string, number>} */
  const layers = new Map();
  /** @type {(name: string) => number} */
  const computeLayer = (name) => {
    const cached = layers.get(name);
    if (cached !== undefined) return cached;
    // Pipelines have no cycles, but this provisional value prevents infinite recursion if the data contains one.
    layers.set(name, 0);
    const dependencies = (byName.get(name)?.after ?? []).filter((dependency) => byName.has(dependency));
    const layer = dependencies.reduce((max, dependency) => Math.max(max, computeLayer(dependency) + 1), 0);
    layers.set(name, layer);
    return layer;
  };
  /** @type {string[][]} */
  const rows = [];
  for (const { name } of tasks) (rows[computeLayer(name)] ??= []).push(name);

  // An edge that spans several layers gets a dummy node in each layer between its ends, so that it does not cross a
  // task.
  /** @type {{ source: string, target: string, dummyNodes: string[] }[]} */
  const routes = [];
  for (const task of tasks) {
    const node = /** @type {GraphNode} */ (byName.get(task.name));
    for (const [index, dependency] of task.after.entries()) {
      if (!byName.has(dependency)) continue;
      const dummyNodes = [];
      let from = dependency;
      for (let layer = computeLayer(dependency) + 1; layer < computeLayer(task.name); layer += 1) {
        const name = `${dependency}\n${task.name}\n${layer}`;
        byName.set(name, { name, after: [from] });
        layers.set(name, layer);
        rows[layer].push(name);
        dummyNodes.push(name);
        from = name;
      }
      node.after[index] = from;
      routes.push({ source: dependency, target: task.name, dummyNodes });
    }
  }
  const nodes = [...byName.values()];

  /** @type {Map<string, string[]>} */
  const dependents = new Map(nodes.map((node) => [node.name, []]));
  for (const node of nodes) for (const dependency of node.after) dependents.get(dependency)?.push(node.name);
  const positions = new Map();
  const assignRows = (/** @type {string[]} */ names, /** @type {number} */ layer) => names.forEach((name, row) => positions.set(name, { layer, row }));
  rows.forEach(assignRows);
  for (let pass = 0; pass < ORDERING_PASSES; pass += 1) {
    const isForward = pass % 2 === 0;
    const order = isForward ? rows.keys() : [...rows.keys()].reverse();
    for (const layer of order) {
      const averageNeighbourRow = (/** @type {string} */ name) => {
        const neighbours = (isForward ? byName.get(name)?.after : dependents.get(name))?.filter((neighbour) => positions.has(neighbour)) ?? [];
        return neighbours.length ? neighbours.reduce((sum, neighbour) => sum + positions.get(neighbour).row, 0) / neighbours.length : positions.get(name).row;
      };
      const targetRows = new Map(rows[layer].map((name) => [name, averageNeighbourRow(name)]));
      rows[layer].sort((a, b) => /** @type {number} */ (targetRows.get(a)) - /** @type {number} */ (targetRows.get(b)));
      assignRows(rows[layer], layer);
    }
  }
  return { positions, edges: routes.map(({ source, target, dummyNodes }) => ({ source, target, via: dummyNodes.map((name) => positions.get(name)) })) };
}

/**
 * Returns the critical path: the task that ended last, its dependency that ended last, and so on.
 * @param {GraphNode[]} nodes
 * @param {(name: string) => number} endTime
 */
export function criticalPath(nodes, endTime) {
  const byName = new Map(nodes.map((node) => [node.name, node]));
  const lastToEnd = (/** @type {string[]} */ names) => names.reduce((/** @type {string | undefined} */ latest, name) => (latest === undefined || endTime(name) > endTime(latest) ? name : latest), undefined);
  const chain = new Set();
  for (let current = lastToEnd([...byName.keys()]); current && !chain.has(current); current = lastToEnd(byName.get(current)?.after ?? [])) chain.add(current);
  return chain;
}
