// Tests single sign-on with a real OpenID Connect provider, Chromium and the `tenon` command line.

import assert from 'node:assert/strict';
import { execFile, fork, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { after, afterEach, before, describe } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { TIMEOUT, World, browserTest, disablePrefetch, loadPage } from './world.js';

const TENON = process.env.TENON ?? 'tenon';
const CLIENT_SECRET = 'a secret with: special+characters';
const APPROVAL = `apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {generateName: release-}
spec:
  pipelineSpec:
    tasks:
    - name: go-live
      taskRef: {apiVersion: tenon.dev/v1, kind: Approval}
      params: [{name: approvers, value: ['role:operator']}]
`;

const root = mkdtempSync(path.join(tmpdir(), 'tenon-sign-in-'));
const children = [];
let browser;
/** @type {Cluster} */
let cluster;

/** Calls `condition` until it returns a truthy value, and returns that value. */
async function eventually(description, condition) {
  for (const deadline = Date.now() + TIMEOUT; Date.now() < deadline; await sleep(300)) {
    const result = await condition();
    if (result) return result;
  }
  throw new Error(`timed out waiting until ${description}`);
}

/** A command line with its own home directory. */
class Shell {
  constructor(server, variables = {}) {
    this.home = mkdtempSync(path.join(root, 'home-'));
    this.env = { PATH: process.env.PATH, HOME: this.home, TENON_SERVER: server, ...variables };
  }

  /** Starts `tenon`. The returned promise has the process in `child`, and resolves even if the command fails. */
  run(...args) {
    let child;
    const result = new Promise((resolve) => {
      child = execFile(TENON, args, { env: this.env, cwd: this.home, timeout: 2 * TIMEOUT }, (error, stdout, stderr) => resolve({ code: error ? error.code : 0, stdout, stderr }));
    });
    children.push(child);
    return Object.assign(result, { child });
  }

  async output(...args) {
    const { code, stdout, stderr } = await this.run(...args);
    assert.equal(code, 0, `tenon ${args.join(' ')}: ${stderr}`);
    return stdout.trim();
  }

  async json(...args) { return JSON.parse(await this.output(...args, '-o', 'json')); }

  async error(...args) {
    const { code, stderr } = await this.run(...args);
    assert.notEqual(code, 0, `tenon ${args.join(' ')} succeeded`);
    return stderr;
  }
}

/** A coordinator with single sign-on, and its identity provider. */
class Cluster {
  static async start({ settings = '', useUserinfo = false } = {}) {
    const self = new Cluster();
    self.accounts = {};
    self.provider = fork(new URL('identity-provider.js', import.meta.url), { execArgv: [], stdio: ['ignore', 'ignore', 'ignore', 'ipc'] });
    children.push(self.provider);
    const [{ issuer }] = await once(self.provider, 'message');
    const dir = mkdtempSync(path.join(root, 'cluster-'));
    self.config = path.join(dir, 'sign-in.yaml');
    writeFileSync(path.join(dir, 'secret'), `${CLIENT_SECRET}\n`);
    writeFileSync(self.config, `${settings}
providers:
- name: Acme
  issuer: ${issuer}
  clientId: tenon
  clientSecretFile: secret
  parameters: {prompt: consent}
  signOutAtProvider: true
  rules:
  - {group: ci-admins, role: admin}
  - {groupPattern: 'lead-(.+)', role: operator, namespaces: ['$1']}
  - {groupPattern: 'team-(.+)', role: submitter, namespaces: ['$1']}
  - {group: readers, role: viewer, namespaces: [handbook]}
`);
    const data = path.join(dir, 'data');
    const args = ['coordinator', '--bootstrap', '--tls', '--listen', '127.0.0.1:0', '--data-dir', data, '--sign-in-config', self.config, '--log', 'error'];
    const coordinator = spawn(TENON, args, { stdio: ['ignore', 'pipe', 'inherit'], env: new Shell('').env });
    children.push(coordinator);
    const [line] = await once(createInterface({ input: coordinator.stdout }), 'line');
    self.url = line.replace('listening on ', '');
    self.ca = path.join(data, 'tls/ca.crt');
    self.admin = new Shell(self.url, { TENON_TOKEN: readFileSync(path.join(data, 'admin.token'), 'utf8').trim() });
    await self.configureProvider({ tenonUrl: self.url, clientSecret: CLIENT_SECRET, useUserinfo });
    return self;
  }

  async configureProvider(changes) {
    this.provider.send(changes);
    return (await once(this.provider, 'message'))[0];
  }

  /** Sets a person's groups at the provider. `undefined` deletes the account. */
  setGroups(name, groups) {
    this.accounts[name] = groups;
    return this.configureProvider({ accounts: this.accounts });
  }

  /** Opens a page in a new browser profile of a phone, and signs in at the provider. */
  async signIn(name, url = this.url) {
    const context = await browser.newContext({ ignoreHTTPSErrors: true, viewport: { width: 390, height: 700 } });
    context.setDefaultTimeout(TIMEOUT);
    await disablePrefetch(context);
    const page = await context.newPage();
    await loadPage(page, url);
    await page.getByRole('button', { name: 'Continue with Acme' }).click();
    await page.locator('[name=login]').fill(name);
    await page.locator('[name=password]').fill('any');
    await page.getByRole('button', { name: 'Sign-in' }).click();
    await page.getByRole('button', { name: 'Continue', exact: true }).click();
    return page;
  }

  /** Runs `tenon login` without a browser, and answers it on the printed page. */
  async login(name, button = 'Confirm') {
    const shell = new Shell(this.url);
    const command = shell.run('login', this.url, '--ca', this.ca, '--no-browser');
    let printed = '';
    command.child.stderr.on('data', (text) => { printed += text; });
    const [, url, code] = await eventually('the link is printed', () => {
      assert.equal(command.child.exitCode, null, printed);
      return /(https:\S+)\s[^]*confirm the code (\S+)\n/.exec(printed);
    });
    const page = await this.signIn(name, url);
    await page.getByText(code).waitFor();
    await page.getByRole('button', { name: button }).click();
    return { shell, page, result: await command };
  }

  async personalToken(shell, ...options) {
    return new Shell(this.url, { TENON_TOKEN: await shell.output('tokens', 'create', 'script', '--personal', ...options) });
  }

  async rolesOf(name) {
    const { people } = await this.admin.json('people', 'list');
    return people.find((person) => person.name === `${name}@example.com`)?.grants.map((grant) => `${grant.role}:${grant.namespaces}`).join(' ');
  }
}

const waitForUser = (page, name) => page.locator('.who', { hasText: `${name}@example.com` }).waitFor({ state: 'attached' });
const waitForSignInPage = (page) => page.getByRole('button', { name: 'Continue with Acme' }).waitFor();
const submitApproval = (shell, namespace) => {
  writeFileSync(path.join(shell.home, 'release.yaml'), APPROVAL.replace('{generateName', `{namespace: ${namespace}, generateName`));
  return shell.run('run', '--detach', '-f', 'release.yaml');
};

before(async () => {
  [browser, cluster] = await Promise.all([World.launchBrowser(), Cluster.start({ settings: 'refreshInterval: 1s' })]);
}, { timeout: 2 * TIMEOUT });

afterEach(async () => {
  await Promise.all(browser.contexts().map((context) => context.close()));
  await cluster.configureProvider({ isDown: false, clockOffsetSeconds: 0 });
}, { timeout: TIMEOUT });

after(async () => {
  await browser?.close();
  const running = children.filter((child) => child.exitCode === null && !child.signalCode);
  await Promise.all(running.map((child) => child.kill() && once(child, 'exit')));
  rmSync(root, { recursive: true, force: true });
}, { timeout: TIMEOUT });

describe('single sign-on', { concurrency: false }, () => {
  browserTest('returns to the requested page with the roles of the groups, and signs out', async () => {
    await cluster.setGroups('ann', ['lead-web', 'readers', 'unrelated']);
    const page = await cluster.signIn('ann', `${cluster.url}/queue`);
    await waitForUser(page, 'ann');
    assert.equal(page.url(), `${cluster.url}/queue`);
    await page.locator('.menu summary').click();
    await page.getByText('with the roles operator in web; viewer in handbook').waitFor();

    await page.getByRole('button', { name: 'Sign out' }).click();
    await page.waitForURL(/id_token_hint=/);
    await page.getByRole('button', { name: 'Yes, sign me out' }).click();
    await waitForSignInPage(page);
    assert.equal(await cluster.rolesOf('ann'), undefined);
  });

  browserTest('refuses a person without a matching group, and lists the groups as text', async () => {
    await cluster.setGroups('bob', ['sales', '<b>web</b>']);
    const page = await cluster.signIn('bob');
    await page.getByText('bob@example.com has no role in this cluster: no rule matches the groups ["<b>web</b>", "sales"]').waitFor();

    await page.goto(`${cluster.url}/v1/sign-in/callback?state=other&code=other&session_state=1`);
    await page.getByText('denied/sign-in-state').waitFor();

    const shell = new Shell('');
    writeFileSync(path.join(shell.home, 'web.json'), '{"groups": ["sales", "team-web"]}');
    writeFileSync(path.join(shell.home, 'sales.json'), '{"groups": ["sales"]}');
    assert.match(await shell.output('people', 'test-rules', cluster.config, '--claims', 'web.json'), /can sign in as submitter:web$/);
    assert.match(await shell.error('people', 'test-rules', cluster.config, '--claims', 'sales.json'), /\["sales"\] \[denied\/groups\]/);
  });

  browserTest('signs the command line in, and checks roles per namespace for runs and approvals', async () => {
    await cluster.setGroups('cleo', ['lead-web', 'team-docs', 'readers']);
    const { shell, result } = await cluster.login('cleo');
    assert.match(result.stdout, /signed in as cleo@example.com.*\nroles: operator:web submitter:docs viewer:handbook/, result.stderr);
    const file = path.join(shell.home, '.config/tenon/logins.json');
    assert.equal(statSync(file).mode & 0o777, 0o600);

    assert.match((await submitApproval(shell, 'handbook')).stderr, /requires a higher role in namespace handbook/);
    const [docs, web] = [await submitApproval(shell, 'docs'), await submitApproval(shell, 'web')].map((run) => run.stdout.trim());
    await eventually('the approval in web is accepted', async () => (await shell.run('runs', 'approve', web)).code === 0);
    await shell.output('runs', 'wait', web);
    await eventually('the approval in docs is refused', async () => (await shell.run('runs', 'approve', docs)).stderr.includes('denied/approver'));
    await cluster.admin.output('runs', 'reject', docs);
    assert.equal((await shell.run('runs', 'wait', docs)).code, 5);
    assert.match(await cluster.admin.output('audit', '--what', 'DecideRun', '-o', 'json'), /cleo@example.com \(token/);

    const copy = new Shell(cluster.url, { TENON_TOKEN: JSON.parse(readFileSync(file, 'utf8'))[cluster.url] });
    await shell.output('logout');
    assert.equal(readFileSync(file, 'utf8').trim(), '{}');
    assert.match(await copy.error('runs', 'list'), /revoked[^]*tenon login/);
  });

  browserTest('opens the local browser, and saves nothing if the person rejects the request', async () => {
    await cluster.setGroups('dora', ['readers']);
    const shell = new Shell(cluster.url);
    shell.env.BROWSER = path.join(shell.home, 'browser');
    writeFileSync(shell.env.BROWSER, '#!/bin/sh\nprintf %s "$1" > url.part && mv url.part url\n', { mode: 0o755 });
    const command = shell.run('login', '--ca', cluster.ca);
    const urlFile = path.join(shell.home, 'url');
    const page = await cluster.signIn('dora', await eventually('the browser starts', () => existsSync(urlFile) && readFileSync(urlFile, 'utf8')));
    await page.getByRole('button', { name: 'Reject' }).click();
    assert.match((await command).stderr, /denied\/login/);
    assert.ok(!existsSync(path.join(shell.home, '.config/tenon/logins.json')));
  });

  browserTest('applies changed groups to personal tokens, survives an outage, and suspends a person who has left', async () => {
    await cluster.setGroups('emil', ['team-web']);
    const { shell, page } = await cluster.login('emil');
    const script = await cluster.personalToken(shell, '--role', 'admin');
    assert.match(await script.error('tokens', 'list'), /denied\/role/);
    assert.match(await script.error('tokens', 'create', 'copy', '--personal'), /conflict\/not-signed-in/);
    assert.match(await shell.error('tokens', 'create', 'x', '--personal', '--namespace', 'docs'), /would permit nothing/);
    assert.match(await shell.error('tokens', 'create', 'x', '--personal', '--hours', '9000'), /at most 8760 hours/);
    assert.equal((await submitApproval(script, 'web')).code, 0);

    await cluster.setGroups('emil', ['readers']);
    await eventually('the roles change', async () => await cluster.rolesOf('emil') === 'viewer:handbook');
    assert.match((await submitApproval(script, 'web')).stderr, /denied\/role/);

    await eventually('refreshes have failed', async () => (await cluster.configureProvider({ isDown: true })).droppedRequests >= 8);
    await script.output('runs', 'list');
    assert.equal(await cluster.rolesOf('emil'), 'viewer:handbook');
    await cluster.configureProvider({ isDown: false });

    await cluster.setGroups('emil', undefined);
    await eventually('the access ends', async () => await cluster.rolesOf('emil') === '');
    for (const client of [shell, script]) assert.match(await client.error('runs', 'list'), /is suspended[^]*unauthenticated\/token/);
    await page.goto(cluster.url);
    await waitForSignInPage(page);
    assert.match(await cluster.admin.output('audit', '--who', 'single sign-on', '-o', 'json'), /emil@example.com: the identity provider ended the access/);
  });

  browserTest('lets an administrator end the access of a person, and protects the emergency token', async () => {
    await cluster.setGroups('fay', ['ci-admins']);
    const { shell, page } = await cluster.login('fay');
    await page.goto(`${cluster.url}/people`);
    await page.getByRole('listitem').filter({ hasText: /fay@example.com · admin.*Groups: ci-admins/ }).waitFor();
    const script = await cluster.personalToken(shell, '--role', 'admin');
    const emergencyId = cluster.admin.env.TENON_TOKEN.split('_')[1];
    assert.match(await shell.error('tokens', 'revoke', emergencyId), /conflict\/last-admin-token/);
    assert.match(await shell.error('tokens', 'revoke', '--personal', emergencyId), /not-found\/token/);
    assert.equal((await shell.json('tokens', 'list', '--personal')).tokens.length, 3);

    await cluster.configureProvider({ isDown: true });
    await cluster.admin.output('people', 'revoke', 'fay@example.com');
    for (const client of [shell, script]) assert.match(await client.error('runs', 'list'), /unauthenticated\/token/);
    const { info } = await cluster.admin.json('tokens', 'create', 'ci', '--grant', 'viewer:docs', '--grant', 'operator:web');
    assert.deepEqual([info.role, info.namespaces, info.grants.length], ['operator', ['web'], 2]);
    await cluster.admin.output('runs', 'list');
    assert.match(await cluster.admin.output('audit', '--what', 'emergency admin token', '-o', 'json'), /Control\/ListRuns/);
  });

  browserTest('offers the provider after a failed request for the list of providers', async () => {
    const page = await (await browser.newContext({ ignoreHTTPSErrors: true })).newPage();
    await page.route('**/v1/sign-in/providers', (route) => route.abort(), { times: 1 });
    await page.goto(cluster.url);
    await page.locator('button:focus', { hasText: 'Continue with Acme' }).waitFor({ timeout: TIMEOUT });
  });

  browserTest('tolerates a provider whose clock is 60 seconds off, but not 5 minutes', async () => {
    await cluster.setGroups('gus', ['readers']);
    for (const clockOffsetSeconds of [60, -60]) {
      await cluster.configureProvider({ clockOffsetSeconds });
      await waitForUser(await cluster.signIn('gus'), 'gus');
    }
    await cluster.configureProvider({ clockOffsetSeconds: 300 });
    await (await cluster.signIn('gus')).getByText('exceeds the tolerance of 60 s').waitFor();
  });

  browserTest('reads groups from the userinfo endpoint, and ends a session when it expires', async () => {
    const brief = await Cluster.start({ settings: 'sessionLifetime: 1s', useUserinfo: true });
    await brief.setGroups('hana', ['team-web']);
    const page = await brief.signIn('hana');
    await eventually('the person is signed in', async () => await brief.rolesOf('hana') === 'submitter:web');
    await eventually('the session expires', async () => (await brief.admin.json('people', 'list')).people[0].sessions === 0);
    await waitForSignInPage(page);
  });
});
