// Tests the pages that start from repositories, the navigation, and the pages for admins.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { after, afterEach, before, describe } from 'node:test';

import { assertUsable } from './accessibility.js';
import { TIMEOUT, World, browserTest, waitUntil } from './world.js';

const HOSTILE_TITLE = '<img src=x onerror=alert(1)> Round prices';

/** @type {World} */
let world;
/** The runs of the repository `shop`. */
const runs = {};

/** Waits until the rows with an attribute have exactly these values. */
const waitForRows = (page, attribute, values) => waitUntil(
  page,
  ([name, expected]) => [...document.querySelectorAll(`[${name}]`)].map((row) => row.getAttribute(name)).join() === expected,
  [attribute, values.join()],
);

const openTab = (page, name) => page.locator('.tabs').getByRole('link', { name }).click();

/** Clicks a button, and then the button of its dialog. */
async function confirm(page, button, dialogButton) {
  await button.click();
  await page.getByRole('dialog').getByRole('button', { name: dialogButton }).click();
  await page.getByRole('dialog').waitFor({ state: 'detached' });
}

before(async () => {
  world = await World.start();
  runs.main = await world.runCommit('ci', 'false', { repository: 'shop', branch: 'main', title: 'Improve the basket' });
  runs.request = await world.runCommit('ci', 'true', { repository: 'shop', branch: 'fix/cart', title: HOSTILE_TITLE, pullRequest: 7 });
  await world.runCommit('ci', 'true', { repository: 'blog', branch: 'main', title: 'Write a post' });
}, { timeout: 3 * TIMEOUT });

after(() => world?.end(), { timeout: TIMEOUT });
afterEach(async () => assert.deepEqual(await world.closePages(), []), { timeout: TIMEOUT });

describe('a developer', { concurrency: false }, () => {
  browserTest('finds the failing repository on a phone, and follows its branches, pull requests and trends', async () => {
    const page = await world.open('/', { width: 360 });
    await waitForRows(page, 'data-repository', ['shop', 'blog']);
    await assertUsable(page);
    await page.getByLabel('Filter by name').fill('SHO');
    await waitForRows(page, 'data-repository', ['shop']);
    await page.getByRole('link', { name: /Failing shop.*ci failed · Improve the basket ci 0 of 1 passed/ }).click();
    await waitForRows(page, 'data-run', [runs.request.id, runs.main.id]);

    await openTab(page, 'Pull requests');
    await page.getByRole('listitem').filter({ hasText: HOSTILE_TITLE }).getByText('Passed', { exact: true }).waitFor();
    await world.mergeRequest(runs.request);
    await page.reload();
    await page.getByText('Merged or closed').waitFor();
    await assertUsable(page);
    await page.getByRole('link', { name: HOSTILE_TITLE }).click();
    await page.getByRole('link', { name: 'All runs of pull request 7' }).click();
    await waitForRows(page, 'data-run', [runs.request.id]);

    await openTab(page, 'Branches');
    await page.getByRole('link', { name: 'main', exact: true }).click();
    await waitForRows(page, 'data-run', [runs.main.id]);

    await openTab(page, 'Trends');
    await page.getByRole('img', { name: /^Success rate/ }).waitFor();
  });

  browserTest('starts a schedule of a repository, and changes its settings', async () => {
    const body = JSON.stringify({ cron: '0 3 1 1 *', name: 'yearly', namespace: 'web', repository: 'blog', pipeline: 'ci' });
    await world.request('/v1/schedules', { method: 'POST', headers: { 'content-type': 'application/json' }, body });
    const page = await world.open('/repositories/blog/schedules', { scheme: 'dark' });
    await confirm(page, page.getByRole('button', { name: 'Start now' }), 'Start');
    await page.getByText('started by the schedule yearly').waitFor();
    await page.getByRole('link', { name: 'blog', exact: true }).click();

    await openTab(page, 'Settings');
    await page.getByRole('link', { name: /push to main.*started ci/ }).first().waitFor();
    await page.getByText('Set a value').click();
    await page.getByLabel('Secret name').fill('deploy');
    await page.getByLabel('Key', { exact: true }).fill('token');
    await page.getByLabel('Value (one line)').fill('hunter2');
    await page.getByRole('button', { name: 'Save' }).click();
    await page.getByRole('listitem').filter({ hasText: 'deploy:token' }).getByText('repository blog').waitFor();
    await confirm(page, page.getByRole('button', { name: 'Make public' }), 'Make public');
    await page.getByText('Anybody can read the runs and logs').waitFor();
    await assertUsable(page);
    await page.getByRole('button', { name: 'Remove the repository' }).click();
    await page.getByRole('dialog').waitFor();
    await page.goBack();
    await page.getByRole('dialog').waitFor({ state: 'detached' });
    const repository = await (await world.request('/v1/repositories/blog')).json();
    assert.deepEqual([repository.public, repository.namespace, repository.forge], [true, 'web', 'git']);
  });

  browserTest('uses old and mistyped addresses, and closes the menu with Escape', async () => {
    const page = await world.open('/?repository=shop&status=failed', { expected: [/status of 404/] });
    await waitForRows(page, 'data-run', [runs.main.id]);
    assert.equal(await page.getByRole('navigation', { name: 'Pages' }).getByRole('link').count(), 5);
    await openTab(page, 'Trends');
    await page.getByRole('link', { name: /^shop \/ ci/ }).click();
    await page.getByRole('heading', { name: 'Trends of ci' }).waitFor();

    await page.locator('header summary').click();
    await page.keyboard.press('Escape');
    await page.getByRole('button', { name: 'Keyboard shortcuts' }).waitFor({ state: 'hidden' });

    for (const [address, heading] of [['/triggers', 'Repositories'], ['/repositories/shpo', 'Not found'], ['/repositores/%zz', 'Not found']]) {
      await page.goto(world.relay.url + address);
      await page.getByRole('heading', { name: heading }).waitFor();
    }
    assert.equal((await (await fetch(`${world.server}/repositores`)).json()).code, 'not-found/path');
  });
});

describe('an admin', { concurrency: false }, () => {
  browserTest('sees the current pools on the page of agents, which a team member does not', async () => {
    const { server, dir, tenon } = await world.startSecuredCluster();
    const admin = readFileSync(path.join(dir, 'admin.token'), 'utf8').trim();
    const openAgents = async (token) => {
      const page = await world.open('/agents', { base: server, width: 390, expected: [/401/] });
      await page.getByLabel('Token').fill(token);
      await page.keyboard.press('Enter');
      await page.getByText('No agents yet').waitFor();
      return page;
    };
    for (const [pool, limit] of [['gpu', '2'], ['gpu', '4'], ['old', '1']]) await tenon(admin, 'pools', 'create', pool, '--max-agents', limit, '--label', 'zone=a');
    await tenon(admin, 'pools', 'revoke', 'old');

    const page = await openAgents(admin);
    const rows = page.getByRole('region', { name: 'Pools' }).getByRole('listitem');
    await rows.first().waitFor();
    assert.match((await rows.allTextContents()).join('\n'), /^gpuzone=a · token expires .*0 of 4 agents$/);
    await assertUsable(page);

    const member = await openAgents(await tenon(admin, 'tokens', 'create', 'ann', '--role', 'operator', '--namespace', 'web'));
    assert.equal(await member.getByRole('region', { name: 'Pools' }).count(), 0);
  });

  browserTest('creates a token for a team member, who gets no admin pages, and finds its revocation in the audit log', async () => {
    const { server, dir } = await world.startSecuredCluster();
    const signIn = async (address, token) => {
      const page = await world.open(address, { base: server, expected: [/401/] });
      await page.getByLabel('Token').fill(token);
      await page.keyboard.press('Enter');
      return page;
    };
    const page = await signIn('/tokens', readFileSync(path.join(dir, 'admin.token'), 'utf8').trim());
    await page.getByText('Create a token').click();
    await page.getByLabel('Owner').fill('ann');
    await page.getByLabel('Namespaces').fill('web');
    await page.getByRole('button', { name: 'Create' }).click();
    const member = await signIn('/', await page.locator('.command code').innerText());
    await member.getByText('Ask an operator of your team').waitFor();
    assert.equal(await member.getByRole('link', { name: 'Connect a repository' }).count(), 0);
    await member.getByRole('link', { name: 'Settings' }).click();
    await member.getByText('There are no Secrets yet').waitFor();
    assert.equal(await member.getByRole('link', { name: /People|Tokens|Audit log/ }).count(), 0);

    await confirm(page, page.getByRole('listitem').filter({ hasText: 'ann · viewer in web' }).getByRole('button', { name: 'Revoke' }), 'Revoke');
    await openTab(page, 'Audit log');
    await page.getByLabel('Action or object').fill('RevokeToken');
    await page.keyboard.press('Enter');
    await page.getByRole('listitem').filter({ hasText: 'CreateToken' }).waitFor({ state: 'detached' });
    await page.getByRole('listitem').filter({ hasText: 'RevokeToken' }).waitFor();
  });

  browserTest('is warned on every page while a coordinator does not answer', async () => {
    const page = await world.open('/queue');
    // The cluster has only one coordinator, so a second one is added to its real status.
    const status = await (await world.request('/v1/cluster')).json();
    status.members.push({ ...status.members[0], id: 2, name: 'c2', unreachable: true });
    await page.route('**/v1/cluster', (route) => route.fulfill({ json: status }));
    await page.goto(`${world.relay.url}/repositories/shop`);
    await page.getByText('The coordinator c2 does not answer.').waitFor();
    await page.getByRole('link', { name: 'View the coordinators' }).click();
    await page.getByText('voter, does not answer').waitFor();
  });
});
