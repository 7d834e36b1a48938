// The environment of the browser tests: a local cluster, Chromium, and a TCP proxy between them that simulates outages.

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import net from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

import { chromium } from 'playwright-core';

/** Timeout for each wait, in milliseconds. It is long enough for a busy machine. */
export const TIMEOUT = 60_000;
const WEBHOOK_SECRET = 'open-sesame';
const TENON = process.env.TENON ?? 'tenon';
const execFileAsync = promisify(execFile);

/** Starts `tenon`, and returns the process and the first line of its output. */
async function startTenon(args, env = {}) {
  const child = spawn(TENON, args, { stdio: ['ignore', 'pipe', 'ignore'], env: { ...process.env, ...env } });
  const line = await new Promise((resolve, reject) => {
    createInterface({ input: child.stdout }).once('line', resolve);
    child.once('exit', (code) => reject(new Error(`tenon ${args[0]} exited with code ${code}`)));
    child.once('error', reject);
  });
  return { child, line };
}

/** Sends SIGTERM to a process and waits until it exits. */
const stopProcess = (child) => new Promise((resolve) => {
  if (child.exitCode !== null || child.signalCode) return resolve();
  child.once('exit', resolve);
  child.kill('SIGTERM');
});

/** A TCP proxy that can drop or freeze its connections. */
class TcpProxy {
  static async start(port) {
    const relay = new TcpProxy();
    relay.pairs = new Set();
    relay.isDisconnected = false;
    relay.server = net.createServer((client) => {
      if (relay.isDisconnected) return client.destroy();
      const upstream = net.connect(port, '127.0.0.1');
      const pair = [client, upstream];
      relay.pairs.add(pair);
      client.pipe(upstream).pipe(client);
      for (const [socket, peer] of [[client, upstream], [upstream, client]]) {
        socket.on('error', () => {});
        socket.on('close', () => { relay.pairs.delete(pair); peer.destroy(); });
      }
      return undefined;
    });
    await new Promise((resolve) => { relay.server.listen(0, '127.0.0.1', resolve); });
    relay.url = `http://127.0.0.1:${relay.server.address().port}`;
    return relay;
  }

  disconnect() {
    this.isDisconnected = true;
    for (const pair of [...this.pairs]) pair.forEach((socket) => socket.destroy());
  }

  reconnect() { this.isDisconnected = false; }

  /** Stops forwarding responses but keeps the connections open, like a server that hangs. */
  freeze() { for (const [client, upstream] of this.pairs) { upstream.unpipe(client); upstream.pause(); } }

  close() {
    this.disconnect();
    this.server.close();
  }
}

/**
 * Controls the output of a step. A step that runs `script` prints the lines that the test sends, until the test calls
 * `end`.
 */
export class LogFeed {
  static async start() {
    const feed = new LogFeed();
    feed.output = '';
    feed.sockets = new Set();
    feed.server = net.createServer((socket) => {
      feed.sockets.add(socket.on('error', () => {}));
      socket.write(feed.output);
    });
    await new Promise((resolve) => { feed.server.listen(0, '127.0.0.1', resolve); });
    feed.script = `#!/bin/bash\nexec cat < /dev/tcp/127.0.0.1/${feed.server.address().port}`;
    return feed;
  }

  /** Makes the step print "line N" for each number in the inclusive range. */
  printLines(from, to) {
    const text = Array.from({ length: to - from + 1 }, (_, index) => `line ${from + index}\n`).join('');
    this.output += text;
    for (const socket of this.sockets) socket.write(text);
  }

  end() {
    for (const socket of this.sockets) socket.end();
    this.server.close();
  }
}

/** A cluster with one coordinator and one agent, and a browser that connects to it through a proxy. */
export class World {
  static async start({ backend = 'host' } = {}) {
    const world = new World();
    world.dir = mkdtempSync(path.join(tmpdir(), 'tenon-web-'));
    world.problems = [];
    world.children = [];
    const state = world.state = { XDG_STATE_HOME: world.dir };
    const [{ child, line }, browser] = await Promise.all([
      startTenon(['dev', 'up', '--coordinators', '1', '--agents', '1', '--backend', backend, '--allow-host-network', '--dir', path.join(world.dir, 'fleet'), '-o', 'json'], state),
      World.launchBrowser(),
    ]);
    world.children.push(child);
    world.browser = browser;
    world.server = JSON.parse(line).server;
    world.relay = await TcpProxy.start(new URL(world.server).port);
    world.feed = await LogFeed.start();
    return world;
  }

  static async launchBrowser() {
    // The headless shell needs much less processor time than the full browser, but not every distribution has it.
    const { stdout } = await execFileAsync('which', ['chromium-headless-shell']).catch(() => execFileAsync('which', ['chromium']));
    const flags = ['--headless', '--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking', '--disable-component-update', '--disable-sync'];
    // Chromium cannot use its sandbox when it runs as root.
    if (process.getuid() === 0) flags.push('--no-sandbox');
    return chromium.launch({ executablePath: stdout.trim(), headless: true, args: flags });
  }

  async end() {
    this.feed?.end();
    this.relay?.close();
    await this.browser?.close();
    await Promise.all(this.children.map(stopProcess));
    rmSync(this.dir, { recursive: true, force: true });
  }

  /** Starts an additional agent with the given labels. */
  startAgent(name, ...labels) {
    const args = ['agent', '--server', this.server, '--name', name, '--backend', 'host', '--log', 'error', ...labels.flatMap((label) => ['--label', label])];
    this.children.push(spawn(TENON, args, { stdio: 'ignore', env: { ...process.env, ...this.state } }));
  }

  /**
   * Starts a separate coordinator with TLS and authentication. Its admin token is in the file `admin.token` in `dir`.
   */
  async startSecuredCluster() {
    const dir = mkdtempSync(path.join(this.dir, 'secured-'));
    const { child, line } = await startTenon(['coordinator', '--bootstrap', '--tls', '--listen', '127.0.0.1:0', '--data-dir', dir, '--log', 'error']);
    this.children.push(child);
    const server = line.replace('listening on ', '');
    const tenon = async (token, ...args) => {
      const env = { ...process.env, TENON_SERVER: server, TENON_TOKEN: token, TENON_CA: path.join(dir, 'tls/ca.crt') };
      return (await execFileAsync(TENON, args, { env })).stdout.trim();
    };
    return { server, dir, tenon };
  }

  /**
   * Opens a URL in a new browser context, or in a new tab next to the page `beside`. Errors, warnings and requests to
   * other origins fail the test unless they match a pattern in `expected`. A new context prefetches the modules of other
   * pages only if `prefetch` is set.
   */
  async open(url = '/', { width = 1440, height = width < 500 ? 640 : 900, scheme = 'light', base = this.relay.url, expected = [], beside = undefined, prefetch = false } = {}) {
    const isPhone = width < 500;
    const context = beside?.context() ?? await this.browser.newContext({
      viewport: { width, height }, colorScheme: scheme, isMobile: isPhone, hasTouch: isPhone, ignoreHTTPSErrors: true, reducedMotion: 'reduce',
    });
    context.setDefaultTimeout(TIMEOUT);
    if (!beside && !prefetch) await disablePrefetch(context);
    const page = await context.newPage();
    openPages.add(page);
    page.on('close', () => openPages.delete(page));
    // On a busy machine, Chromium warns about a preloaded response before the page has had time to use it.
    const alwaysExpected = [/ERR_NETWORK_CHANGED/, /not used within a few seconds/];
    const recordProblem = (text) => { if (![...alwaysExpected, ...expected].some((pattern) => pattern.test(text))) this.problems.push(`${url}: ${text}`); };
    page.on('pageerror', (error) => recordProblem(`error: ${error.name}: ${error.message} ${error.stack}`));
    page.on('dialog', (dialog) => { recordProblem(`dialog: ${dialog.message()}`); dialog.dismiss(); });
    page.on('console', (message) => { if (['error', 'warning'].includes(message.type())) recordProblem(`console: ${message.text()}`); });
    page.on('request', (request) => { if (new URL(request.url()).origin !== new URL(base).origin) recordProblem(`request to ${request.url()}`); });
    await loadPage(page, base + url);
    return page;
  }

  /** Closes all pages, restores the connection for the next test, and returns the problems that the pages recorded. */
  async closePages() {
    this.relay?.reconnect();
    await Promise.all(this.browser.contexts().map((context) => context.close()));
    return this.problems.splice(0);
  }

  async request(url, options = {}) {
    const response = await fetch(this.server + url, { signal: AbortSignal.timeout(TIMEOUT), ...options });
    assert.ok(response.ok, `${url}: ${response.status} ${response.ok ? '' : await response.text()}`);
    return response;
  }

  /** Submits a run and returns its ID. */
  async submitRun(manifest) {
    const response = await this.request('/v1/runs', { method: 'POST', headers: { 'content-type': 'application/yaml' }, body: manifest });
    return (await response.json()).run.id;
  }

  /**
   * Commits a PipelineRun to a branch of a repository, which is added to the cluster on first use. Reports the commit as a
   * push or a pull request, and returns its run after it has ended.
   */
  async runCommit(name, script, { repository, branch, title, author = 'Ann', pullRequest = undefined, url = undefined }) {
    const directory = path.join(this.dir, repository);
    const git = async (...args) => {
      const options = { cwd: directory, env: { ...process.env, GIT_CONFIG_GLOBAL: '/dev/null' } };
      return (await execFileAsync('git', ['-c', 'user.name=Ann', '-c', 'user.email=ann@test', ...args], options)).stdout.trim();
    };
    const post = (target, body, headers = {}) => this.request(target, { method: 'POST', headers: { 'content-type': 'application/json', ...headers }, body: JSON.stringify(body) });
    if (mkdirSync(path.join(directory, '.tekton'), { recursive: true }) === directory) {
      await git('init', '--quiet', '--initial-branch=main');
      await git('commit', '--quiet', '--allow-empty', '--message=Begin');
      await post('/v1/repositories', { url: `file://${directory}`, namespace: 'web', forge: 'git', secret: WEBHOOK_SECRET, poll: '0' });
    }
    const prefix = 'pipelinesascode.tekton.dev';
    const triggers = `  annotations: {${prefix}/on-event: '[push, pull_request]', ${prefix}/on-target-branch: '[*]'}\n`;
    await git('checkout', '--quiet', '-B', branch);
    writeFileSync(path.join(directory, '.tekton/run.yaml'), pipelineRunYaml(name, [['unit', [['test', script]]]], triggers));
    await git('add', '--all');
    await git('commit', '--quiet', '--allow-empty', `--author=${author} <author@test>`, `--message=${title}`);
    const commit = await git('rev-parse', 'HEAD');
    await git('checkout', '--quiet', 'main');
    const request = {
      action: 'open', iid: pullRequest, title, url, source_branch: branch, target_branch: 'main', source_project_id: 1, target_project_id: 1, last_commit: { id: commit },
    };
    const [kind, event] = pullRequest
      ? ['Merge Request Hook', { user: { username: 'ann', id: 5 }, object_attributes: request }]
      : ['Push Hook', { ref: `refs/heads/${branch}`, after: commit, checkout_sha: commit, user_username: 'ann' }];
    await post(`/v1/hooks/${repository}`, event, { 'x-gitlab-event': kind, 'x-gitlab-token': WEBHOOK_SECRET });
    // Two repositories have the same commit if the test creates both within a second.
    for (const deadline = Date.now() + TIMEOUT; Date.now() < deadline; await sleep(50)) {
      const { runs = [] } = await (await this.request(`/v1/runs?repository=${repository}&commit=${commit}`)).json();
      if (runs.length) return this.waitForRun(runs[0].id);
    }
    assert.fail(`no run has started: ${await (await this.request('/v1/deliveries')).text()}`);
  }

  /** Reports that the pull request of a run was merged. */
  async mergeRequest({ repository, pullRequest, branch, commit }) {
    const request = { action: 'merge', state: 'merged', iid: pullRequest, source_branch: branch, target_branch: 'main', last_commit: { id: commit } };
    const headers = { 'content-type': 'application/json', 'x-gitlab-event': 'Merge Request Hook', 'x-gitlab-token': WEBHOOK_SECRET };
    await this.request(`/v1/hooks/${repository}`, { method: 'POST', headers, body: JSON.stringify({ user: { username: 'ann', id: 5 }, object_attributes: request }) });
  }

  /** Waits until a run finishes, and returns the run. */
  async waitForRun(id) {
    await (await this.request(`/v1/runs/${id}/events?follow=true&kind=run-end`)).text();
    return (await this.request(`/v1/runs/${id}`)).json();
  }
}

/** The open pages, whose text is included in the message of a failed test. */
const openPages = new Set();

/** Returns the URL and the visible text of each open page. */
async function describeOpenPages() {
  const text = (page) => page.locator('body').innerText({ timeout: 1000 }).catch((error) => `${error}`);
  return Promise.all([...openPages].map(async (page) => `${page.url()} shows:\n${(await text(page)).slice(0, 1000)}`));
}

/**
 * Makes the pages of a context load their modules only on demand, by ignoring the timer for `prefetchPages` in
 * `loader.js`. Prefetching all modules doubles the processor time for opening a page.
 */
export const disablePrefetch = (context) => context.addInitScript(() => {
  const startTimer = globalThis.setTimeout;
  globalThis.setTimeout = (callback, ...args) => (callback?.name === 'prefetchPages' ? 0 : startTimer(callback, ...args));
});

/** Opens a URL. Chromium aborts requests when the network of this machine changes, so this may reload the page. */
export async function loadPage(page, url) {
  const goTo = (retries) => page.goto(url).catch(async (error) => {
    if (retries === 0 || !error.message.includes('ERR_NETWORK_CHANGED')) throw error;
    // Chromium then opens its error page, which would interrupt the next attempt.
    await page.waitForFunction(() => location.protocol === 'chrome-error:');
    return goTo(retries - 1);
  });
  let hasFailedRequest = false;
  const recordFailure = () => { hasFailedRequest = true; };
  page.on('requestfailed', recordFailure);
  await goTo(5);
  const isRendered = () => page.evaluate(() => Boolean(document.querySelector('#page > main')) || !document.querySelector('#page'));
  for (const deadline = Date.now() + TIMEOUT; Date.now() < deadline && !await isRendered();) {
    await page.locator('#page > main').waitFor({ state: 'attached', timeout: 3000 }).catch(async () => {
      // Without a failed request, the page is only slow, and a reload would delay it further.
      if (!hasFailedRequest) return;
      hasFailedRequest = false;
      await page.reload();
    });
  }
  page.off('requestfailed', recordFailure);
}

/**
 * Defines a test that reports the text of all open pages if it fails. The test has its own timeout, because Playwright
 * has none for `page.evaluate`.
 */
export const browserTest = (name, body) => test(name, { timeout: 3 * TIMEOUT }, async () => {
  await body().catch(async (error) => { throw new Error([error.message, ...await describeOpenPages()].join('\n'), { cause: error }); });
});

/** Returns the YAML of a PipelineRun. Each task is `[name, steps, extraYaml]`, and each step is `[name, script]`. */
export function pipelineRunYaml(name, tasks, extraMetadata = '') {
  const step = ([step, script]) => `      - {name: ${step}, image: busybox, script: ${JSON.stringify(script)}}`;
  const task = ([name, steps, extraYaml = '']) => `    - name: ${name}\n${extraYaml}      taskSpec:\n        steps:\n${steps.map(step).map((it) => `  ${it}`).join('\n')}`;
  return `apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: ${name}
  namespace: web
${extraMetadata}spec:
  pipelineSpec:
    tasks:
${tasks.map(task).join('\n')}
`;
}

/** Waits until a function returns a truthy value in the page. */
export const waitUntil = (page, condition, argument) => page.waitForFunction(condition, argument, { polling: 50 });
