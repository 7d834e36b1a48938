// Tests how the web page shows the health of the file store and the disks of agents.

import assert from 'node:assert/strict';
import { after, afterEach, before } from 'node:test';

import { TIMEOUT, World, browserTest } from './world.js';

/** @type {World} */
let world;

before(async () => { world = await World.start(); }, { timeout: 2 * TIMEOUT });
after(() => world?.end(), { timeout: TIMEOUT });
afterEach(async () => assert.deepEqual(await world.closePages(), []), { timeout: TIMEOUT });

browserTest('the cluster pages show the disks of agents, a failing store and lost files', async () => {
  const page = await world.open('/agents');
  await page.getByText(/disk: .+ of .+ free/).waitFor();
  await page.getByRole('link', { name: 'Coordinators' }).click();
  const section = page.getByRole('region', { name: 'File store' });
  await section.getByText('Available').waitFor();

  const storage = { state: 'read-only', problem: 'the <b>store</b> is full', url: 's3://bucket', lost: { claims: 1, artifacts: 2, cachedTasks: 0 } };
  const status = await (await fetch(`${world.server}/v1/cluster`)).json();
  await page.route('**/v1/cluster', (route) => route.fulfill({ json: { ...status, storage } }));
  await page.reload();
  await section.getByText('because the <b>store</b> is full').waitFor();
  await section.getByText('Files are lost: 1 claim, 2 artifacts.').waitFor();
  await page.getByText('The file store accepts no files.').waitFor();
});
