// Tests that the web page shows and finds the repository, branch, commit, author and pull request of runs.

import assert from 'node:assert/strict';
import { after, afterEach, before, describe } from 'node:test';

import { TIMEOUT, World, browserTest, waitUntil } from './world.js';

const PULL_REQUEST_URL = 'https://git.example.com/acme/shop/pull/7';

/** @type {World} */
let world;
/** The IDs of the submitted runs. */
const runs = {};
/** The short ID of the commit of pull request 7. */
let shortCommit;

const build = (origin) => world.runCommit('build', 'true', origin);

/** Waits until the list contains exactly these runs. */
const waitForList = (page, ids) => waitUntil(
  page,
  (expected) => [...document.querySelectorAll('.runs li > a')].map((link) => link.pathname.split('/').pop()).join() === expected,
  ids.join(),
);

before(async () => {
  world = await World.start();
  runs.blog = (await build({ repository: 'blog', branch: 'main', author: 'Bo Chen', title: 'Write a post' })).id;
  runs.forged = (await build({
    repository: 'blog', branch: '<img/src=x/onerror=alert(1)>', author: 'Eve', title: 'Try a theme', pullRequest: 8, url: 'javascript:alert(2)',
  })).id;
  const request = await build({ repository: 'shop', branch: 'fix/cart', author: 'Ann Lee', title: 'Round prices', pullRequest: 7, url: PULL_REQUEST_URL });
  runs.request = request.id;
  shortCommit = request.commit.slice(0, 7);
}, { timeout: 3 * TIMEOUT });

after(() => world?.end(), { timeout: TIMEOUT });
afterEach(async () => assert.deepEqual(await world.closePages(), []), { timeout: TIMEOUT });

describe('the origin of a run', { concurrency: false }, () => {
  browserTest('is shown on a phone, with a link to the pull request', async () => {
    const page = await world.open('/runs', { width: 360 });
    const row = page.getByRole('link', { name: 'Succeeded shop/build #1 fix/cart' });
    await page.getByRole('listitem').filter({ has: row, hasText: 'Round prices' }).getByText(`${shortCommit} · Ann Lee`).waitFor();
    assert.equal(await page.getByRole('link', { name: 'Pull request 7' }).getAttribute('href'), '/repositories/shop/pulls/7');
    await page.getByText('Pull request 8').waitFor();
    assert.equal(await page.locator('main img, a[href^="javascript:"]').count(), 0);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), 'the page must not scroll horizontally');

    await row.click();
    await page.getByRole('heading', { name: 'Succeeded Round prices' }).waitFor();
    await page.getByText('fix/cart into main').waitFor();
    assert.equal(await page.getByRole('link', { name: 'Git server' }).getAttribute('href'), PULL_REQUEST_URL);
    await page.getByRole('link', { name: 'shop', exact: true }).click();
    await waitForList(page, [runs.request]);
  });

  browserTest('keeps the search text if the page is redrawn before the search starts', async () => {
    const page = await world.open('/runs');
    await page.getByLabel('Search runs').evaluate((input) => {
      input.value = 'chen';
      input.dispatchEvent(new Event('input', { bubbles: true }));
      input.form.querySelector('button').click();
    });
    await waitForList(page, [runs.blog]);
  });

  browserTest('can be searched and filtered', async () => {
    const page = await world.open('/runs');
    for (const [words, found] of [['blog', [runs.forged, runs.blog]], [shortCommit, [runs.request]], ['chen POST', [runs.blog]], ['', [runs.request, runs.forged, runs.blog]]]) {
      await page.getByLabel('Search runs').fill(words);
      await waitForList(page, found);
    }
    await page.getByRole('button', { name: 'More filters' }).click();
    await page.getByLabel('Branch', { exact: true }).fill('main');
    await page.keyboard.press('Tab');
    await waitForList(page, [runs.blog]);
    await page.getByLabel('To date').fill('2020-01-01');
    await page.getByText('No runs match the filters.').waitFor();
    await page.getByLabel('To date').fill(await page.evaluate(() => new Date().toLocaleDateString('sv')));
    await waitForList(page, [runs.blog]);
    await page.getByRole('button', { name: 'Clear filters' }).click();
    await waitForList(page, [runs.request, runs.forged, runs.blog]);
  });
});
