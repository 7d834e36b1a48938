// Tests the inbox, the page "Secrets", and the approvals on a run's page, at the width of a phone.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { after, afterEach, before, describe } from 'node:test';

import { assertUsable } from './accessibility.js';
import { TIMEOUT, World, browserTest } from './world.js';

const PHONE = { width: 360 };
const WEBHOOK_SECRET = 'open-sesame';
const HOSTILE_TITLE = '<img src=x onerror=alert(1)> Fix the basket';

const DEPLOYMENT = `apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: deploy
  annotations:
    pipelinesascode.tekton.dev/on-event: '[pull_request]'
    pipelinesascode.tekton.dev/on-target-branch: '[main]'
spec:
  status: PipelineRunPending
  pipelineSpec:
    tasks:
    - name: go-live
      taskRef: {apiVersion: tenon.dev/v1, kind: Approval}
      params: [{name: message, value: 'Deploy v2?'}]
`;

/** @type {World} */
let world;
/** The commit of the pull request. */
let commit;

const postJson = (url, body, headers = {}) => world.request(url, { method: 'POST', headers: { 'content-type': 'application/json', ...headers }, body: JSON.stringify(body) });

/** Fills in the open dialog and confirms it. */
async function confirm(page, button, comment) {
  const dialog = page.getByRole('dialog');
  if (comment) await dialog.getByLabel('Comment').fill(comment);
  await dialog.getByRole('button', { name: button }).click();
  await dialog.waitFor({ state: 'detached' });
}

before(async () => {
  world = await World.start();
  const directory = path.join(world.dir, 'app');
  mkdirSync(path.join(directory, '.tekton'), { recursive: true });
  writeFileSync(path.join(directory, '.tekton/deploy.yaml'), DEPLOYMENT);
  const git = (...args) => execFileSync('git', ['-c', 'user.name=Ann', '-c', 'user.email=ann@test', ...args], { cwd: directory, env: { ...process.env, GIT_CONFIG_GLOBAL: '/dev/null' } }).toString().trim();
  git('init', '--quiet', '--initial-branch=main');
  git('add', '--all');
  git('commit', '--quiet', '--message=Deploy');
  git('checkout', '--quiet', '-b', 'topic');
  git('commit', '--quiet', '--allow-empty', '--message=Fix the basket');
  commit = git('rev-parse', 'HEAD');
  git('checkout', '--quiet', 'main');
  // A plain Git server has no API, so the cluster sends no requests to a forge.
  await postJson('/v1/repositories', { url: `file://${directory}`, forge: 'git', secret: WEBHOOK_SECRET, poll: '0' });
}, { timeout: 2 * TIMEOUT });

after(() => world?.end(), { timeout: TIMEOUT });
afterEach(async () => assert.deepEqual(await world.closePages(), []), { timeout: TIMEOUT });

describe('a reviewer on a phone', { concurrency: false }, () => {
  browserTest('approves a pull request, releases its run, approves a task and finds the decisions', async () => {
    await postJson('/v1/hooks/app', {
      user: { username: 'eve', id: 6 },
      object_attributes: {
        action: 'open', iid: 7, title: HOSTILE_TITLE, source_branch: 'topic', target_branch: 'main', source_project_id: 2, target_project_id: 1, last_commit: { id: commit },
      },
    }, { 'x-gitlab-event': 'Merge Request Hook', 'x-gitlab-token': WEBHOOK_SECRET });
    const page = await world.open('/waiting?repository=app&request=7', PHONE);
    await page.getByText(HOSTILE_TITLE).waitFor();
    await page.goto(`${world.relay.url}/repositories/app/pull-requests`);
    await page.getByRole('listitem').filter({ has: page.getByText('Waiting', { exact: true }) }).getByRole('link', { name: HOSTILE_TITLE }).click();
    await page.getByRole('link', { name: 'Decide in the inbox' }).click();
    await page.getByText('Who can decide').waitFor();
    await page.getByRole('link', { name: 'Inbox 1' }).waitFor();
    await assertUsable(page);
    await page.getByRole('button', { name: 'Approve' }).click();
    await page.getByLabel('Always approve eve').check();
    await confirm(page, 'Approve', 'only docs');
    await page.getByText('This pull request is not waiting').waitFor();

    await page.getByRole('link', { name: 'Show everything' }).click();
    await page.getByRole('button', { name: 'Release' }).click();
    await confirm(page, 'Release');
    await page.getByText('Deploy v2?').waitFor();
    const settings = await world.open('/repositories/app/settings', PHONE);
    await settings.getByRole('button', { name: 'Withdraw' }).click();
    await confirm(settings, 'Withdraw');
    await settings.getByText('Approved contributors').waitFor({ state: 'detached' });
    const runUrl = await page.getByRole('link', { name: /go-live/ }).getAttribute('href');
    const runPage = await world.open(runUrl, PHONE);
    await runPage.getByText(/anybody approved pull request 7 at commit \w{7}.*only docs/).waitFor();
    await page.getByRole('button', { name: 'Approve' }).click();
    await page.getByRole('dialog').getByRole('link', { name: commit.slice(0, 7) }).waitFor();
    await confirm(page, 'Approve', 'ship it');
    await page.getByText('Nothing needs approval').waitFor();

    await runPage.getByText(/anybody approved task go-live.*ship it/).waitFor();
    await runPage.getByRole('button', { name: 'Rerun' }).click();
    await confirm(runPage, 'Rerun');
    await runPage.getByText('anybody started this rerun').waitFor();
  });

  browserTest('sets and removes Secrets without seeing their values', async () => {
    const page = await world.open('/secrets', { ...PHONE, expected: [/status of 400/] });
    await page.getByLabel('Secret name').fill('deploy');
    await page.getByLabel('Key', { exact: true }).fill('token');
    await page.getByRole('button', { name: 'Save' }).click();
    await page.getByText('the value of the Secret is empty').waitFor();
    await page.getByLabel('Or a file').setInputFiles({ name: 'token', mimeType: 'text/plain', buffer: Buffer.from('hunter2\n\xff', 'latin1') });
    await page.getByRole('button', { name: 'Save' }).click();
    await page.getByText('namespace default').waitFor();

    await page.getByLabel('Available to').selectOption('app');
    await page.getByLabel('Value (one line)').fill('hunter2');
    await page.getByRole('button', { name: 'Save' }).click();
    const entry = page.getByRole('listitem').filter({ hasText: 'repository app' });
    await entry.waitFor();
    assert.equal(await page.getByLabel('Value (one line)').inputValue(), '');
    await assertUsable(page);
    await entry.getByRole('button', { name: 'Remove' }).click();
    await confirm(page, 'Remove');
    await entry.waitFor({ state: 'detached' });
    const { secrets } = await (await world.request('/v1/secrets')).json();
    assert.deepEqual(secrets.map((secret) => [secret.namespace, secret.repository, secret.keys]), [['default', '', ['token']]]);
  });

  browserTest('changes one limit of a Secret, and keeps its value and its other limits', async () => {
    await postJson('/v1/secrets', { repository: 'app', name: 'signing', key: 'pem', value: 'hunter2' });
    await postJson('/v1/secrets/signing/limits', { repository: 'app', limits: { tags: ['v*'], approvers: ['role:operator'] } });
    const page = await world.open('/secrets', PHONE);
    await page.getByLabel('Available to').selectOption('app');
    await page.getByLabel('Secret name').fill('signing');
    await page.getByLabel('Key', { exact: true }).fill('pem');
    await page.getByText('Limit this Secret').click();
    await page.getByLabel('Tags').fill('v*, rc*');
    await page.getByRole('button', { name: 'Save' }).click();
    await page.getByRole('listitem').filter({ hasText: 'signing:pem' }).getByText('tags: v*, rc* · approvers: role:operator').waitFor();
  });
});
