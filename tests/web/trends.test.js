// Tests the wall, the trends page, the comparison of runs and badges with two repositories whose pipelines have the
// same name.

import assert from 'node:assert/strict';
import { after, afterEach, before, describe } from 'node:test';

import { findWcagViolations } from './accessibility.js';
import { TIMEOUT, World, browserTest, pipelineRunYaml, waitUntil } from './world.js';

/** @type {World} */
let world;
/** The ID of the failed run on the main branch of the repository `shop`. */
let failedRun;

const COMMIT_TITLE = '<b>fix</b> the basket';

/** Pushes the pipeline `ci` to a branch, and returns the ID of its run. */
async function push(repository, branch, exitCode) {
  const title = exitCode ? COMMIT_TITLE : 'add a basket';
  return (await world.runCommit('ci', `exit ${exitCode}`, { repository, branch, title })).id;
}

const fitsIntoWindow = (page) => page.evaluate(() => document.documentElement.scrollWidth <= innerWidth);

before(async () => {
  world = await World.start();
  await push('shop', 'main', 0);
  failedRun = await push('shop', 'main', 1);
  await push('blog', 'main', 0);
  await push('blog', 'draft', 1);
  await world.waitForRun(await world.submitRun(pipelineRunYaml('experiment', [['unit', [['test', 'false']]]])));
}, { timeout: 2 * TIMEOUT });

after(() => world?.end(), { timeout: TIMEOUT });
afterEach(async () => assert.deepEqual(await world.closePages(), []), { timeout: TIMEOUT });

describe('trends and comparisons', { concurrency: false }, () => {
  browserTest('only the failed main branch is listed as failing', async () => {
    const page = await world.open('/runs');
    const failing = page.getByRole('region', { name: 'Failing pipelines' }).getByRole('link');
    await failing.first().waitFor();
    assert.match(await failing.innerText(), /^shop ci/);
    await page.getByRole('link', { name: 'Wall' }).click();
    await page.getByText('1 failing · 1 OK').waitFor();
    await page.getByRole('link', { name: 'Show all branches' }).click();
    await page.getByText('3 failing · 1 OK').waitFor();
    await page.getByRole('link', { name: /^shop ci · main failing/ }).waitFor();
    await page.getByRole('link', { name: 'Tenon' }).click();
    await page.getByText('2 repositories, 1 failing').waitFor();
  });

  browserTest('the wall leads to the trends, where a badge can be added and removed', async () => {
    const page = await world.open('/wall', { width: 360 });
    await page.getByRole('link', { name: 'Trends of ci in web / shop / main' }).click();
    await page.getByRole('img', { name: /^Success rate\. week of .*%$/ }).waitFor();
    await page.getByRole('button', { name: 'Add badge' }).click();
    await page.getByRole('button', { name: 'Publish' }).click();
    await page.getByText(/!\[Build status\]\(http.*status\.svg\)/).waitFor();
    await waitUntil(page, () => document.querySelector('main img')?.naturalWidth > 0);
    assert.ok(await fitsIntoWindow(page));
    assert.deepEqual(await findWcagViolations(page), []);
    await page.getByRole('button', { name: 'Remove badge' }).click();
    await page.getByRole('button', { name: 'Remove', exact: true }).click();
    await page.getByRole('button', { name: 'Add badge' }).waitFor();
  });

  browserTest('a failed run leads to its comparison with the last success', async () => {
    const page = await world.open(`/runs/${failedRun}`, { width: 360, scheme: 'dark' });
    await page.getByRole('link', { name: 'Compare' }).click();
    await page.getByRole('row', { name: /unit Succeeded .* Failed/ }).waitFor();
    await page.getByRole('cell', { name: COMMIT_TITLE }).waitFor();
    await page.getByRole('row', { name: /shop\/ci #1 .* shop\/ci #2/ }).waitFor();
    assert.ok(await fitsIntoWindow(page));
    assert.deepEqual(await findWcagViolations(page), []);
  });
});
