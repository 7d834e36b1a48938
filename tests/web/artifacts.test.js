// Tests artifacts in Chromium against a real cluster with authentication: downloads, reports, and the sandbox in which
// HTML and SVG files run.

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { after, afterEach, before, describe } from 'node:test';

import { TIMEOUT, World, browserTest, waitUntil } from './world.js';

/** @type {World} */
let world;
let cluster;
let adminToken;
let runId;

/** A script that tries to use the session of the user, and stores the outcome of each try in `globalThis.outcomes`. */
const PROBE = `
const attempt = async (action) => { try { return 'allowed: ' + await action(); } catch { return 'blocked'; } };
(async () => {
  await attempt(() => fetch('/v1/session', { method: 'POST', mode: 'no-cors', credentials: 'include' }));
  globalThis.outcomes = {
    origin: globalThis.origin,
    cookie: await attempt(() => document.cookie),
    storage: await attempt(() => localStorage.length),
    opener: await attempt(() => opener.document.title),
    read: await attempt(async () => (await fetch('/v1/whoami', { credentials: 'include' })).text()),
    remove: await attempt(async () => (await fetch('/v1/artifacts/1', { method: 'DELETE', credentials: 'include' })).status),
  };
})();`;
const SANDBOXED = { origin: 'null', cookie: 'blocked', storage: 'blocked', opener: 'blocked', read: 'blocked', remove: 'blocked' };

/** The files that the task writes. */
const FILES = {
  'app.bin': 'the program',
  'junit.xml': '<testsuite><testcase name="a"/><testcase name="b"><skipped/></testcase></testsuite>',
  'report/coverage.xml': '<coverage lines-valid="8" lines-covered="7"/>',
  'report/index.html': `<!doctype html><link rel="stylesheet" href="assets/style.css?v=1"><h1>Report</h1><img src="assets/logo.svg">
    <a href="more/">More</a><script src="assets/probe.js"></script><script type="module" src="assets/data.js"></script>`,
  'report/more/index.html': '<h1>Second page</h1>',
  'report/assets/style.css': 'h1 { color: rgb(1, 2, 3); }',
  'report/assets/probe.js': PROBE,
  'report/assets/data.js': "document.title = (await (await fetch('assets/data.json')).json()).title;",
  'report/assets/data.json': '{"title": "Loaded"}',
  'report/assets/logo.svg': '<svg xmlns="http://www.w3.org/2000/svg" width="12" height="12"><script href="probe.js"/></svg>',
};

function taskRun() {
  const write = ([name, text]) => `mkdir -p ${path.dirname(name)}; echo ${Buffer.from(text).toString('base64')} | base64 -d > ${name}`;
  const artifacts = [{ name: 'app', path: 'app.bin' }, { name: 'coverage', path: 'report' }, { name: 'screenshots', path: '*.png' }];
  const annotations = { 'tenon.dev/artifacts': JSON.stringify(artifacts), 'tenon.dev/test-reports': 'junit.xml' };
  const step = { name: 'build', image: 'busybox', workingDir: '/workspace', script: Object.entries(FILES).map(write).join('\n') };
  return { apiVersion: 'tekton.dev/v1', kind: 'TaskRun', metadata: { name: 'build', namespace: 'web', annotations }, spec: { taskSpec: { steps: [step] } } };
}

before(async () => {
  world = await World.start();
  cluster = await world.startSecuredCluster();
  adminToken = readFileSync(path.join(cluster.dir, 'admin.token'), 'utf8').trim();
  const env = { ...process.env, ...world.state, TENON_AGENT_JOIN: await cluster.tenon(adminToken, 'tokens', 'join') };
  const args = ['agent', '--server', cluster.server, '--name', 'secured', '--backend', 'host', '--log', 'error'];
  world.children.unshift(spawn(process.env.TENON ?? 'tenon', args, { stdio: 'ignore', env }));
  const file = path.join(world.dir, 'build.yaml');
  writeFileSync(file, JSON.stringify(taskRun()));
  await cluster.tenon(adminToken, 'run', '-f', file);
  runId = JSON.parse(await cluster.tenon(adminToken, 'artifacts', 'list', '-o', 'json'))[0].run;
}, { timeout: 2 * TIMEOUT });

after(() => world?.end(), { timeout: TIMEOUT });
afterEach(async () => assert.deepEqual(await world.closePages(), []), { timeout: TIMEOUT });

/** Opens a page of the cluster, and signs in with a token. */
async function signIn(url, token, options = {}) {
  const page = await world.open(url, { base: cluster.server, expected: [/401/], ...options });
  await page.getByLabel('Token').fill(token);
  await page.keyboard.press('Enter');
  return page;
}

async function createToken(name, ...options) {
  return JSON.parse(await cluster.tenon(adminToken, 'tokens', 'create', name, ...options, '-o', 'json')).token;
}

/** Clicks a link, and returns the download or the new tab that the click has caused. */
async function clickLink(page, name, event) {
  const source = event === 'page' ? page.context() : page;
  const [result] = await Promise.all([source.waitForEvent(event), page.getByRole('link', { name, exact: true }).click()]);
  return result;
}

describe('the page of a finished run', () => {
  browserTest('shows where the time went', async () => {
    const token = await createToken('eve', '--role', 'viewer', '--namespace', 'web');
    const page = await signIn(`/runs/${runId}`, token, { width: 360 });
    const summary = page.getByText('Where the time went');
    const readArrow = () => summary.evaluate((element) => getComputedStyle(element, '::before').content);
    assert.equal(await readArrow(), '"▸"');
    await summary.click();
    assert.equal(await readArrow(), '"▾"');
    assert.match(await page.locator('.critical-path li').first().innerText(), /\d+%/);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
  });
});

describe('artifacts', { concurrency: false }, () => {
  browserTest('are downloaded with one click by a viewer on a phone', async () => {
    const token = await createToken('ann', '--role', 'viewer', '--namespace', 'web');
    const page = await signIn(`/runs/${runId}`, token, { width: 360 });
    for (const text of ['87.5% coverage (7 of 8 lines)', '1 passed, 0 failed, 1 skipped', 'Not saved: no file matches *.png']) {
      await page.getByText(text).waitFor();
    }
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
    const single = await clickLink(page, 'app', 'download');
    assert.deepEqual([single.suggestedFilename(), readFileSync(await single.path(), 'utf8')], ['app.bin', 'the program']);
    const archive = await clickLink(page, 'coverage', 'download');
    assert.equal(archive.suggestedFilename(), 'coverage.tar.gz');
    assert.equal(execFileSync('tar', ['-xzOf', await archive.path(), 'more/index.html'], { encoding: 'utf8' }), FILES['report/more/index.html']);
    await cluster.tenon(token, 'artifacts', 'download', runId, 'app', '--to', world.dir);
    assert.equal(readFileSync(path.join(world.dir, 'app/app.bin'), 'utf8'), 'the program');
  });

  browserTest('are hidden from users of other namespaces', async () => {
    const page = await signIn('/artifacts', await createToken('bob', '--namespace', 'other'), { expected: [/401/, /404/] });
    await page.getByText('No artifacts were found').waitFor();
    for (const suffix of ['', '/download', '/view']) {
      assert.equal(await page.evaluate(async (url) => (await fetch(url)).status, `/v1/artifacts/2${suffix}`), 404);
    }
  });

  browserTest('show an HTML report that loads its own files but cannot act for an administrator', async () => {
    const page = await signIn(`/runs/${runId}`, adminToken);
    const report = await clickLink(page, 'Open report coverage', 'page');
    await waitUntil(report, () => globalThis.outcomes && document.title === 'Loaded' && document.images[0].naturalWidth === 12);
    assert.equal(await report.evaluate(() => getComputedStyle(document.querySelector('h1')).color), 'rgb(1, 2, 3)');
    assert.deepEqual(await report.evaluate(() => globalThis.outcomes), SANDBOXED);
    await report.getByRole('link', { name: 'More' }).click();
    await report.getByText('Second page').waitFor();

    await page.getByText('8 files').click();
    const image = await clickLink(page, 'assets/logo.svg', 'page');
    await waitUntil(image, () => globalThis.outcomes);
    assert.deepEqual(await image.evaluate(() => globalThis.outcomes), SANDBOXED);

    // The scripts have neither removed an artifact nor created a second session.
    assert.equal(JSON.parse(await cluster.tenon(adminToken, 'artifacts', 'list', '-o', 'json')).length, 3);
    assert.equal((await cluster.tenon(adminToken, 'tokens', 'list')).match(/admin, browser/g).length, 1);
  });

  browserTest('have a page that shows their storage and removes them', async () => {
    const page = await signIn('/artifacts', adminToken);
    await page.getByText(/in 3 artifacts/).waitFor();
    await page.getByLabel('Search by name').fill('app');
    await page.keyboard.press('Enter');
    await page.getByText('87.5% coverage').waitFor({ state: 'detached' });
    await page.getByRole('button', { name: 'Remove' }).click();
    await page.getByRole('dialog').getByRole('button', { name: 'Remove' }).click();
    await page.getByText(/in 2 artifacts/).waitFor();
  });
});
