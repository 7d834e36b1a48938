// Tests the form that adds a repository, and the explanations when nothing starts, at the width of a phone.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { after, afterEach, before, describe } from 'node:test';

import { assertUsable } from './accessibility.js';
import { TIMEOUT, World, browserTest, pipelineRunYaml } from './world.js';

/** @type {World} */
let world;

/** Commits a file to the repository `shop`, and returns the URL of the repository. */
function commitFile(name, text) {
  const directory = path.join(world.dir, 'shop');
  mkdirSync(path.dirname(path.join(directory, name)), { recursive: true });
  writeFileSync(path.join(directory, name), text);
  const git = (...args) => execFileSync('git', ['-c', 'user.name=Ann', '-c', 'user.email=ann@test', ...args], { cwd: directory, env: { ...process.env, GIT_CONFIG_GLOBAL: '/dev/null' } });
  git('init', '--quiet', '--initial-branch=main');
  git('add', '--all');
  git('commit', '--quiet', '--message=Change it');
  return `file://${directory}`;
}

/** Returns a PipelineRun that waits for pushes to a branch. */
function runFor(branch) {
  const prefix = 'pipelinesascode.tekton.dev';
  return pipelineRunYaml('ci', [['unit', [['test', 'true']]]], `  annotations: {${prefix}/on-event: push, ${prefix}/on-target-branch: ${branch}}\n`);
}

before(async () => { world = await World.start(); }, { timeout: 2 * TIMEOUT });
after(() => world?.end(), { timeout: TIMEOUT });
afterEach(async () => assert.deepEqual(await world.closePages(), []), { timeout: TIMEOUT });

describe('an operator on a phone', { concurrency: false }, () => {
  browserTest('learns why an organisation cannot be connected', async () => {
    const page = await world.open('/connect', { width: 360, expected: [/status of 400/] });
    await page.getByRole('link', { name: 'connect their organisation' }).click();
    // The coordinator is no Git server.
    await page.getByLabel('URL of the organisation').fill(`${world.server}/acme`);
    await page.getByLabel('Access token').fill('unknown');
    await page.getByLabel('Type of the Git server').selectOption('gitea');
    await page.getByRole('button', { name: 'Connect' }).click();
    await page.getByRole('alert').getByText('cannot list the repositories').waitFor();
    await assertUsable(page);
  });

  browserTest('adds a repository, learns why nothing starts, and opens the first run', async () => {
    const page = await world.open('/', { width: 360, expected: [/status of 400/] });
    await page.getByRole('link', { name: 'Connect a repository' }).click();
    const add = async (url) => {
      await page.getByLabel('URL', { exact: true }).fill(url);
      await page.getByLabel('Namespace').fill('web');
      await page.getByRole('button', { name: 'Connect', exact: true }).click();
    };
    await add('ftp://example.test/shop');
    await page.getByText('Git does not support this URL').waitFor();
    await add('https://ann:password@example.test/shop');
    await page.getByText('put the token into its own field').waitFor();
    await add(`file://${world.dir}/missing`);
    await page.getByText('the repository missing was not added').waitFor();
    assert.deepEqual((await (await world.request('/v1/repositories')).json()).repositories, []);

    await add(commitFile('Makefile', 'test:\n\ttrue\n'));
    await page.getByText('Show the pipeline that it would write').click();
    await page.locator('pre').filter({ hasText: 'make test' }).waitFor();
    await page.getByText('Store the secret of the webhook now').waitFor();
    await assertUsable(page);

    await add(commitFile('.tekton/ci.yaml', runFor('release')));
    await page.getByText('ci: it only runs for the branch release').first().waitFor();
    await page.getByRole('link', { name: 'Open the repository' }).click();
    await page.getByRole('link', { name: 'See why a push started nothing' }).click();
    await page.getByRole('region', { name: 'Webhook deliveries' }).getByText('ci: it only runs for the branch release').waitFor();
    await page.getByRole('region', { name: 'Connection' }).getByText('No event has arrived yet').waitFor();
    await page.getByRole('button', { name: 'Check' }).click();
    await page.getByRole('region', { name: 'Connection' }).getByText('not every push to main starts a run').waitFor();

    await page.goto(`${world.relay.url}/connect`);
    await add(commitFile('.tekton/ci.yaml', runFor('main')));
    await page.getByRole('link', { name: 'Open the run' }).click();
    await page.getByRole('heading', { name: /Succeeded/ }).waitFor();
  });

  browserTest('starts a pipeline with a param', async () => {
    commitFile('.tekton/greet.yaml', `apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: greet}
spec:
  pipelineSpec:
    params: [{name: whom, default: world}, {name: word, default: hi, enum: [hi, hello]}]
    tasks: [{name: greet, taskSpec: {steps: [{name: say, image: busybox, script: 'echo $(params.word) $(params.whom)'}]}}]
`);
    const page = await world.open('/repositories/shop/pipelines', { width: 360 });
    await page.getByRole('combobox', { name: 'Pipeline' }).selectOption('greet');
    await page.getByLabel('whom').fill('Ann');
    await page.getByLabel('word').selectOption('hello');
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), 'the page is wider than the screen');
    await page.getByRole('button', { name: 'Start', exact: true }).click();
    await page.getByRole('heading', { name: /Succeeded/ }).waitFor();
    await page.locator('a.task').click();
    await page.getByText('hello Ann').waitFor();
  });

  browserTest('gets a working secret for a webhook that Tenon cannot set up', async () => {
    const body = JSON.stringify({ url: `file://${world.dir}/shop`, name: 'mirror', forge: 'gitlab', poll: '0' });
    await world.request('/v1/repositories', { method: 'POST', headers: { 'content-type': 'application/json' }, body });
    const page = await world.open('/repositories/mirror/settings', { width: 360 });
    await page.getByRole('button', { name: 'Set up the webhook' }).click();
    await page.getByRole('button', { name: 'Create a new secret' }).click();
    await page.getByRole('dialog').getByRole('button', { name: 'Replace' }).click();
    const secret = await page.getByRole('region', { name: 'Connection' }).locator('.command code').innerText();
    assert.doesNotMatch(await page.getByRole('region', { name: 'Connection' }).innerText(), / --[a-z]/);
    const headers = { 'content-type': 'application/json', 'x-gitlab-event': 'Push Hook', 'x-gitlab-token': secret };
    await world.request('/v1/hooks/mirror', { method: 'POST', headers, body: JSON.stringify({ ref: 'refs/heads/gone', after: '0'.repeat(40) }) });
  });
});

describe('a submitter', { concurrency: false }, () => {
  browserTest('can only choose listed values for the params of the main branch', async () => {
    const { server, dir, tenon } = await world.startSecuredCluster();
    const admin = readFileSync(path.join(dir, 'admin.token'), 'utf8').trim();
    await tenon(admin, 'repos', 'add', `file://${world.dir}/shop`, '--poll', '0');
    const { token } = JSON.parse(await tenon(admin, 'tokens', 'create', 'sam', '--role', 'submitter', '-o', 'json'));
    const page = await world.open('/repositories/shop/pipelines', { base: server, expected: [/40[13]/] });
    await page.getByLabel('Token').fill(token);
    await page.getByRole('button', { name: 'Sign in' }).click();
    await page.getByRole('combobox', { name: 'Pipeline' }).selectOption('greet');
    const { entries } = JSON.parse(await tenon(admin, 'audit', '--refused', '-o', 'json'));
    const anonymous = entries.filter((entry) => entry.outcome === 'unauthenticated/missing');
    assert.equal(anonymous.length, 1, 'the signed-out page must cause only one entry in the audit log');

    const original = await page.getByLabel('whom').inputValue();
    await page.getByLabel('whom').fill('you');
    await page.getByRole('button', { name: 'Start' }).click();
    await page.getByRole('alert').getByText('ask an operator').waitFor();
    await page.getByLabel('whom').fill(original);
    await page.getByLabel('word').selectOption('hello');
    await page.getByRole('button', { name: 'Start' }).click();
    await page.getByText('shop/greet #1').waitFor();
  });
});

describe('a visitor who is not signed in', { concurrency: false }, () => {
  browserTest('follows a run of a public repository, and must sign in for everything else', async () => {
    const url = commitFile('.tekton/gate.yaml', `apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: gate}
spec: {pipelineSpec: {tasks: [{name: go-live, taskRef: {apiVersion: tenon.dev/v1, kind: Approval}}]}}
`);
    const { server, dir, tenon } = await world.startSecuredCluster();
    const admin = readFileSync(path.join(dir, 'admin.token'), 'utf8').trim();
    await tenon(admin, 'repos', 'add', url, '--public', '--poll', '0');
    const run = await tenon(admin, 'repos', 'start', 'shop', 'gate');

    const page = await world.open('/?repository=shop', { base: server, expected: [/40[14]/] });
    await page.getByRole('link', { name: 'Sign in' }).waitFor();
    await page.getByRole('button', { name: 'Clear filters' }).click();
    await page.getByRole('link', { name: /gate/ }).click();
    await page.getByRole('heading', { name: /Needs approval/ }).waitFor();
    // This is the link of the commit status while a pull request waits for an approval.
    await page.goto(`${server}/waiting?repository=shop&request=7`);
    await page.getByText('No checks for pull request 7').waitFor();
    // This is the link of the commit status while the run waits for an approval.
    await page.goto(`${server}/waiting?run=${run}`);
    await page.getByRole('heading', { name: /Needs approval/ }).waitFor();
    assert.equal(await page.getByRole('button', { name: /Approve|Cancel/ }).count(), 0);
    await tenon(admin, 'runs', 'cancel', run, '--message', 'for members only');
    await page.getByRole('heading', { name: /Cancelled/ }).waitFor();
    const reason = await page.getByRole('region', { name: 'Reason for the cancellation' }).innerText();
    assert.match(reason, /^Cancelled\s+cancelled on request$/);

    await page.getByRole('link', { name: 'Tenon' }).click();
    await page.locator('[data-repository=shop] > a').click();
    await page.locator(`[data-run="${run}"]`).waitFor();
    assert.deepEqual(await page.getByRole('navigation', { name: 'Repository' }).getByRole('link').allInnerTexts(), ['Runs', 'Branches', 'Pull requests']);
    await page.getByRole('link', { name: 'Branches' }).click();
    await page.getByRole('link', { name: '/gate #1' }).click();
    await page.getByRole('heading', { name: /Cancelled/ }).waitFor();
    await page.goto(`${server}/repositories/shop/settings`);
    await page.getByRole('heading', { name: 'Sign in to Tenon' }).waitFor();

    await page.goBack();
    await page.getByRole('link', { name: 'Sign in' }).click();
    await page.getByLabel('Token').fill(admin);
    await page.getByRole('button', { name: 'Sign in' }).click();
    await page.getByRole('button', { name: 'Rerun' }).waitFor();
  });
});
