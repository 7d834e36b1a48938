// Lists the JavaScript modules of the pages that are loaded on demand.

/**
 * The modules that each page needs in addition to those that index.html preloads. The first module has the page's
 * component as its default export. The others are its dependencies, which are listed so that the browser can request
 * them in parallel. A test compares these lists with the import statements.
 * @type {Record<string, string[]>}
 */
export const PAGE_MODULES = {
  run: [
    'run.js', 'actions.js', 'activity.js', 'ansi.js', 'excerpt.js', 'files.js', 'graph.js', 'layout.js', 'lines.js', 'log.js',
    'logrow.js', 'pane.js', 'tasklist.js', 'tasks.js', 'artifacts.js',
  ],
  queue: ['queue.js', 'actions.js'],
  agents: ['agents.js'],
  artifacts: ['artifacts.js'],
  wall: ['wall.js'],
  trends: ['trends.js', 'chart.js'],
  compare: ['compare.js'],
  tests: ['tests.js'],
  triggers: ['triggers.js', 'actions.js', 'repositories.js', 'start.js'],
  waiting: ['waiting.js', 'actions.js'],
  secrets: ['secrets.js'],
  cluster: ['cluster.js'],
};
