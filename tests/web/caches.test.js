// Tests how the web page shows cache hits, misses, cached directories and cached task results.

import assert from 'node:assert/strict';
import { after, afterEach, before } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { TIMEOUT, World, browserTest } from './world.js';

/** @type {World} */
let world;

// Declared inputs need containers.
before(async () => { world = await World.start({ backend: 'docker' }); }, { timeout: 2 * TIMEOUT });
after(() => world?.end(), { timeout: TIMEOUT });
afterEach(async () => assert.deepEqual(await world.closePages(), []), { timeout: TIMEOUT });

/** Runs a pipeline whose task `build` has these annotations, and returns the ID of the finished run. */
async function runBuild(annotations, script, text = '', namespace = 'web') {
  const task = (name, metadata, script) => ({
    name,
    workspaces: [{ name: 'source' }],
    taskSpec: { metadata, workspaces: [{ name: 'source' }], steps: [{ name: 'run', image: 'tenon-test/busybox', imagePullPolicy: 'Never', workingDir: '$(workspaces.source.path)', script }] },
  });
  const id = await world.submitRun(JSON.stringify({
    apiVersion: 'tekton.dev/v1',
    kind: 'PipelineRun',
    metadata: { generateName: 'shop-', namespace },
    spec: {
      // A container with its own network adds an interface to this machine. Every Chromium then aborts its requests,
      // also in the test files that run at the same time.
      taskRunTemplate: { podTemplate: { hostNetwork: true } },
      workspaces: [{ name: 'source', volumeClaimTemplate: { spec: { accessModes: ['ReadWriteOnce'], resources: { requests: { storage: '1Gi' } } } } }],
      pipelineSpec: {
        workspaces: [{ name: 'source' }],
        tasks: [task('write', {}, `echo ${text} > main.c`), { ...task('build', { annotations }, script), runAfter: ['write'] }],
      },
    },
  }));
  assert.equal((await world.waitForRun(id)).status, 'succeeded');
  return id;
}

/** Waits until the cluster has this number of cached directories. Agents save them after the task has ended. */
async function waitForDirectories(count) {
  for (const deadline = Date.now() + TIMEOUT; Date.now() < deadline; await sleep(50)) {
    const { directories } = await (await world.request('/v1/cached-directories')).json();
    if (directories.length === count) return;
  }
  assert.fail(`the cluster does not have ${count} cached directories`);
}

browserTest('a task shows its cached directories, and the caches page clears them', async () => {
  const build = () => runBuild({ 'tenon.dev/cache-paths': 'packages, objects' }, 'test -e objects/b || sleep 4; echo data | tee packages/a objects/b');
  const first = await world.open(`/runs/${await build()}/build/run`);
  await first.getByText('Cached directories: 2 misses').click();
  await first.getByText('packages started empty').waitFor();
  await waitForDirectories(2);

  const second = await world.open(`/runs/${await build()}/build/run`, { width: 390 });
  await second.getByText(/Cached directories: 2 hits, [\d.]+s faster than with empty caches/).click();
  await second.getByText(/packages \d+ B from .*, ready in/).waitFor();
  assert.ok(await second.evaluate(() => document.documentElement.scrollWidth <= innerWidth));

  const page = await world.open('/caches', { width: 390 });
  await page.getByText(/2 directories, \d+ B/).waitFor();
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
  await page.getByRole('listitem').filter({ hasText: 'objects' }).getByRole('button', { name: 'Clear' }).click();
  await page.getByRole('dialog').getByRole('button', { name: 'Clear' }).click();
  await page.getByRole('status').getByText(/1 directory, \d+ B/).waitFor();
  await page.getByText('packages').waitFor();
  await waitForDirectories(1);
});

browserTest('a skipped task links to the original run, and a miss names the changed file', async () => {
  const build = (text) => runBuild({ 'tenon.dev/inputs': 'main.c' }, 'sleep 2; cp main.c app', text);
  const original = await build('one');
  const page = await world.open(`/runs/${await build('one')}`);
  await page.getByRole('link', { name: /build From the cache, [\d.]+s saved/ }).click();
  await page.getByRole('link', { name: 'Open the original run' }).click();
  await page.waitForURL(`**/runs/${original}`);

  const changed = await world.open(`/runs/${await build('two')}/build/run`);
  await changed.getByText(/Cache miss: .*main\.c/).waitFor();
});

browserTest('the caches page lists task results, and clears those of one namespace', async () => {
  await world.request('/v1/cached-tasks', { method: 'DELETE' });
  const build = (text, namespace) => runBuild({ 'tenon.dev/inputs': 'main.c' }, 'cp main.c app', text, namespace);
  await build('one', 'web');
  await build('two', 'web');
  const original = await build('one', 'docs');
  await build('one', 'docs');

  const page = await world.open('/caches', { width: 390 });
  const results = page.getByRole('region', { name: 'Task results' });
  const [web, docs] = ['web', 'docs'].map((name) => results.getByRole('list').filter({ hasText: `Namespace ${name}:` }));
  const clear = async (list, question) => {
    await list.getByRole('button', { name: 'Clear all' }).click();
    await page.getByRole('dialog').filter({ hasText: question }).getByRole('button', { name: 'Clear' }).click();
    await list.waitFor({ state: 'detached' });
  };
  await web.getByText('2 results').waitFor();
  const link = docs.getByRole('listitem').filter({ hasText: /build.*1 hit/ }).getByRole('link');
  assert.equal(await link.getAttribute('href'), `/runs/${original}`);
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));

  // The question counts the results that the filter hides, because they are deleted too.
  const listResults = async () => (await (await world.request('/v1/cached-tasks')).json()).tasks;
  await page.getByRole('searchbox').fill((await listResults()).find(({ namespace }) => namespace === 'web').taskRun);
  await web.getByText('(1 shown)').waitFor();
  await clear(web, /in web\?\s*This deletes 2 results/);
  await results.getByText('No result matches the filter.').waitFor();
  assert.deepEqual((await listResults()).map(({ namespace }) => namespace), ['docs']);

  await page.getByRole('searchbox').fill('');
  await clear(docs, 'This deletes 1 result,');
  await results.getByText('No cached task results yet.').waitFor();
});
