// Lists the JavaScript modules of the pages that are loaded on demand.

/**
 * The modules that each page or tab needs in addition to those that index.html preloads. The first module has the
 * component as its default export. The others are its dependencies, which are listed so that the browser can request
 * them in parallel. A test compares these lists with the import statements.
 * @type {Record<string, string[]>}
 */
export const PAGE_MODULES = {
  run: [
    'run.js', 'actions.js', 'activity.js', 'ansi.js', 'excerpt.js', 'files.js', 'graph.js', 'layout.js', 'lines.js', 'log.js',
    'logrow.js', 'pane.js', 'tasklist.js', 'tasks.js', 'artifacts.js', 'criticalpath.js', 'cacheuse.js', 'hostuse.js', 'reproduce.js',
    'commands.js', 'sections.js', 'approval.js', 'facts.js',
  ],
  repository: ['repository.js'],
  verdict: ['verdict.js'],
  pulls: ['pulls.js'],
  refs: ['refs.js', 'pulls.js'],
  start: ['start.js', 'actions.js', 'approval.js', 'refs.js', 'pulls.js'],
  settings: ['settings.js', 'connect.js', 'contributors.js', 'secrets.js'],
  connect: ['connect.js'],
  connections: ['connections.js'],
  inbox: ['inbox.js', 'actions.js', 'approval.js'],
  trends: ['trends.js', 'chart.js'],
  compare: ['compare.js'],
  tests: ['tests.js'],
  artifacts: ['artifacts.js'],
  schedules: ['schedules.js'],
  login: ['login.js'],
  wall: ['wall.js'],
  agents: ['agents.js', 'pools.js', 'tasks.js'],
  queue: ['queue.js'],
  quotas: ['quotas.js', 'chart.js'],
  caches: ['caches.js'],
  cluster: ['cluster.js'],
  secrets: ['secrets.js'],
  people: ['people.js'],
  tokens: ['tokens.js'],
  audit: ['audit.js'],
};
