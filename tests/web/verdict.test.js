// Tests the pages that show whether a pull request or commit has passed its checks.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { after, afterEach, before, describe } from 'node:test';

import { assertUsable } from './accessibility.js';
import { TIMEOUT, World, browserTest, pipelineRunYaml } from './world.js';

const WEBHOOK_SECRET = 'open-sesame';
const HOSTILE_TITLE = '<img src=x onerror=alert(1)> Round prices';
const PULL_REQUEST_URL = 'https://git.example.com/acme/shop/pull/7';

/** @type {World} */
let world;

const postJson = (url, body, headers = {}) => world.request(url, { method: 'POST', headers: { 'content-type': 'application/json', ...headers }, body: JSON.stringify(body) });
const hookHeaders = (kind) => ({ 'x-gitlab-event': kind, 'x-gitlab-token': WEBHOOK_SECRET });
const sendHook = (kind, event) => postJson('/v1/hooks/shop', event, hookHeaders(kind));

function git(...args) {
  const options = { cwd: path.join(world.dir, 'clone'), env: { ...process.env, GIT_CONFIG_GLOBAL: '/dev/null' }, encoding: 'utf8' };
  return execFileSync('git', ['-c', 'user.name=Ann', '-c', 'user.email=ann@test', ...args], options).trim();
}

/** The cluster reads a bare repository, because a checkout in the clone would change its main branch. */
const pushAll = () => git('push', '--quiet', '--mirror', '../shop');

/** Returns the annotations of a trigger. */
function trigger(events, branch, paths) {
  const values = Object.entries({ 'on-event': events, 'on-target-branch': branch, ...(paths && { 'on-path-change': paths }) });
  return `  annotations: {${values.map(([name, value]) => `pipelinesascode.tekton.dev/${name}: '[${value}]'`).join(', ')}}\n`;
}

/** Commits files to a branch, which starts at the main branch if it is new. Returns the ID of the commit. */
function commitFiles(branch, title, files = {}) {
  git('checkout', '--quiet', ...(git('branch', '--list', branch) ? [] : ['-b']), branch);
  for (const [name, text] of Object.entries(files)) writeFileSync(path.join(world.dir, 'clone', name), text);
  git('add', '--all');
  git('commit', '--quiet', '--allow-empty', `--message=${title}`);
  git('checkout', '--quiet', 'main');
  pushAll();
  return git('rev-parse', branch);
}

/** Returns the file of the pipeline `ci`, which runs a script. */
const ciFile = (script) => ({ '.tekton/ci.yaml': pipelineRunYaml('ci', [['unit', [['test', script]]]], trigger('push, pull_request', 'main')) });

const reportPush = (ref) => sendHook('Push Hook', { ref, after: git('rev-parse', ref), checkout_sha: git('rev-parse', ref), user_username: 'ann' });

function pullRequestEvent(iid, branch, title) {
  const request = { action: 'open', iid, title, url: PULL_REQUEST_URL, source_branch: branch, target_branch: 'main', source_project_id: 1, target_project_id: 1 };
  return { user: { username: 'ann', id: 5 }, object_attributes: { ...request, author_id: 5, last_commit: { id: git('rev-parse', branch) } } };
}

const reportPullRequest = (...args) => sendHook('Merge Request Hook', pullRequestEvent(...args));

before(async () => {
  world = await World.start();
  mkdirSync(path.join(world.dir, 'clone/.tekton'), { recursive: true });
  git('init', '--quiet', '--initial-branch=main');
  git('init', '--quiet', '--initial-branch=main', '--bare', '../shop');
  git('commit', '--quiet', '--allow-empty', '--message=Begin');
  pushAll();
  await postJson('/v1/repositories', { url: `file://${world.dir}/shop`, namespace: 'web', forge: 'git', secret: WEBHOOK_SECRET, poll: '0' });
  commitFiles('main', 'Add pipelines', {
    ...ciFile('true'),
    'manual.md': 'Buy things.',
    '.tekton/docs.yaml': pipelineRunYaml('docs', [['spell', [['check', 'true']]]], trigger('pull_request', 'main', '*.md')),
    '.tekton/release.yaml': `apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: release
${trigger('push', 'refs/tags/*')}spec: {pipelineSpec: {tasks: [{name: publish, taskRef: {apiVersion: tenon.dev/v1, kind: Approval}}]}}
`,
  });
  await reportPush('refs/heads/main');
}, { timeout: 2 * TIMEOUT });

after(() => world?.end(), { timeout: TIMEOUT });
afterEach(async () => assert.deepEqual(await world.closePages(), []), { timeout: TIMEOUT });

describe('the verdict', { concurrency: false }, () => {
  browserTest('tells the author why a pull request cannot be merged, until a fix passes', async () => {
    const broken = commitFiles('fix/cart', 'Round prices', ciFile("echo 'error: <b>1.005</b> is not a price'; exit 1"));
    await reportPullRequest(7, 'fix/cart', HOSTILE_TITLE);
    const page = await world.open('/repositories/shop/pull-requests', { width: 360 });
    await page.getByRole('listitem').filter({ hasText: 'Failed' }).getByRole('link', { name: HOSTILE_TITLE }).click();
    await page.getByText('Not ready to merge: a check has failed.').waitFor();
    const checks = page.getByRole('region', { name: 'Needed checks' }).getByRole('listitem');
    await checks.filter({ hasText: /Skipped\s*docs/ }).getByText('path filter').waitFor();
    await checks.locator('pre', { hasText: 'error: <b>1.005</b> is not a price' }).waitFor();
    assert.equal(await page.getByRole('link', { name: 'Open on the Git server' }).getAttribute('href'), PULL_REQUEST_URL);
    await assertUsable(page);

    await checks.getByRole('link', { name: /shop\/ci #/ }).click();
    assert.match(await page.locator('.reproduce .command code').innerText(), /^tenon runs reproduce shop\/ci#\d --task unit --server /);
    await page.getByRole('link', { name: 'Pull request 7' }).click();
    commitFiles('fix/cart', 'Round half up', ciFile('echo rounded'));
    await reportPullRequest(7, 'fix/cart', HOSTILE_TITLE);
    await page.getByText('The checks allow merging.').waitFor();

    // This is the link of the first commit's summary status.
    await page.goto(`${world.relay.url}/repositories/shop/pulls/7?commit=${broken}`);
    await page.getByText('not the latest commit').getByRole('link').click();
    await page.getByText('A check of this commit has failed.').waitFor();
    await page.getByText('has another commit, or is closed').waitFor();
  });

  browserTest('explains a pull request without runs to a visitor, and lists it on its author\'s first page', async () => {
    commitFiles('typo', 'Fix a typo [skip ci]');
    const { server, dir, tenon } = await world.startSecuredCluster();
    const admin = readFileSync(path.join(dir, 'admin.token'), 'utf8').trim();
    writeFileSync(path.join(dir, 'secret'), WEBHOOK_SECRET);
    await tenon(admin, 'repos', 'add', `file://${world.dir}/shop`, '--public', '--poll', '0', '--secret-file', path.join(dir, 'secret'));
    const { token } = JSON.parse(await tenon(admin, 'tokens', 'create', 'ann', '--role', 'viewer', '-o', 'json'));
    const page = await world.open('/repositories/shop/pulls/8', { base: server, scheme: 'dark', expected: [/status of 40[14]/] });
    await page.getByRole('heading', { name: 'No checks for pull request 8' }).waitFor();
    await page.request.post(`${server}/v1/hooks/shop`, { headers: hookHeaders('Merge Request Hook'), data: pullRequestEvent(8, 'typo', 'Fix a typo') });
    await page.getByRole('status').getByText('[skip ci]').waitFor();

    await page.getByRole('link', { name: 'Sign in' }).click();
    await page.getByLabel('Token').fill(token);
    await page.keyboard.press('Enter');
    await page.getByRole('link', { name: 'Repositories' }).click();
    const row = page.getByRole('region', { name: 'Your pull requests' }).getByRole('listitem').filter({ hasText: 'shop #8' });
    await row.getByText('Not checked', { exact: true }).waitFor();
    await assertUsable(page);
  });

  browserTest('shows an unchecked main branch on the first page, and a moved tag in the approval', async () => {
    const page = await world.open('/');
    await page.getByRole('link', { name: /^Passing shop/ }).waitFor();
    git('tag', 'v1');
    pushAll();
    await reportPush('refs/tags/v1');
    const inbox = await world.open('/inbox', { width: 360, expected: [/status of 409/] });
    const card = inbox.getByRole('listitem').filter({ hasText: 'shop/release #1' });
    await card.getByText('is on the main branch.').getByText('Other checks: ci (passed).').waitFor();

    commitFiles('main', 'Reword [skip ci]');
    await reportPush('refs/heads/main');
    git('tag', '--force', 'v1');
    pushAll();
    await reportPush('refs/tags/v1');
    await page.getByRole('link', { name: /^Not checked shop.*\[skip ci\]/ }).waitFor();

    await card.getByRole('button', { name: 'Approve' }).click();
    const dialog = inbox.getByRole('dialog');
    await dialog.getByRole('alert').getByText('The tag v1 has moved').waitFor();
    await assertUsable(inbox);
    await dialog.getByRole('button', { name: 'Approve' }).click();
    await dialog.getByRole('button', { name: 'Approve anyway' }).click();
    await card.waitFor({ state: 'detached' });
  });
});
