// Tests how the web page shows quotas and the tasks that wait for them.

import assert from 'node:assert/strict';
import { after, afterEach, before } from 'node:test';

import { TIMEOUT, World, browserTest, pipelineRunYaml } from './world.js';

/** @type {World} */
let world;

before(async () => { world = await World.start(); }, { timeout: 2 * TIMEOUT });
after(() => world?.end(), { timeout: TIMEOUT });
afterEach(async () => assert.deepEqual(await world.closePages(), []), { timeout: TIMEOUT });

browserTest('the queue page shows which run uses the quota that a task waits for', async () => {
  const body = JSON.stringify({ namespace: 'web', hard: { pods: '1', 'count/pipelineruns.tekton.dev': '2', 'requests.storage': '1Gi' } });
  await world.request('/v1/quotas', { method: 'POST', headers: { 'content-type': 'application/json' }, body });
  for (const name of ['first', 'second']) await world.submitRun(pipelineRunYaml(name, [['build', [['wait', 'sleep 600']]]]));

  for (const width of [1440, 390]) {
    const page = await world.open('/queue', { width });
    const waiting = page.getByRole('region', { name: 'Waiting for a quota' });
    await waiting.getByText('namespace web uses 1 task of its quota of 1 task; used by first').waitFor();
    assert.equal(await page.getByRole('region', { name: 'Waiting for an agent' }).count(), 0);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth) <= width);
    await page.getByRole('link', { name: 'Quotas' }).click();
    await page.getByText('Used by first (1 task)').waitFor();
    await page.getByText('uses 100% of its quota for unfinished runs').waitFor();
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth) <= width);
  }

  await world.request('/v1/quotas/web/default', { method: 'DELETE' });
  const page = await world.open('/queue');
  await page.getByRole('heading', { name: 'Queue' }).waitFor();
  await page.getByRole('region', { name: 'Waiting for a quota' }).waitFor({ state: 'detached' });
});

browserTest('the quotas page shows the time of a namespace on agents', async () => {
  const manifest = pipelineRunYaml('short', [['build', [['wait', 'sleep 1']]]]).replace('namespace: web', 'namespace: shop');
  const { agentMs } = await world.waitForRun(await world.submitRun(manifest));
  assert.ok(agentMs >= 1000, `${agentMs}`);
  const page = await world.open('/quotas', { width: 390 });
  const usage = page.getByRole('region', { name: 'Time on agents' });
  await usage.getByRole('link', { name: '12 weeks' }).click();
  await usage.getByText('the week of its end').waitFor();
  await usage.locator('summary').filter({ hasText: 'shop 1 run' }).click();
  await usage.getByRole('cell', { name: `${(agentMs / 60_000).toFixed(2)} min` }).waitFor();
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
});
