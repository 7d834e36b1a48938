// Tests the web page in Chromium against a real cluster.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import path from 'node:path';
import { after, afterEach, before, describe } from 'node:test';

import { PAGE_MODULES } from '../../web/page/pages.js';
import { findWcagViolations } from './accessibility.js';
import { LogFeed, TIMEOUT, World, browserTest, loadPage, pipelineRunYaml, waitUntil } from './world.js';

/** @type {World} */
let world;
/** The IDs of the runs that several tests use. */
const runs = {};

const FAILING_SCRIPT = `echo '::group::Compiling'; seq -f 'crate %g' 500; echo '::endgroup::'
seq -f 'test case_%g ... ok' 2500
echo "thread 'basket' panicked at src/basket.rs:42:9:"
echo 'the sum of an empty basket'
for colour in $(seq 30 37) $(seq 90 97); do printf '\\033[%dmcolour %d\\033[0m\\n' $colour $colour; done
exit 101`;

before(async () => {
  world = await World.start();
  world.feed.printLines(1, 300);
  runs.failed = await world.submitRun(pipelineRunYaml('broken', [
    ['lint', [['lint', 'echo fine']]],
    ['unit', [['prepare', 'echo ready'], ['test', FAILING_SCRIPT]]],
    ['deploy', [['deploy', 'echo never']], '      runAfter: [unit]\n'],
  ], '  annotations: {pipelinesascode.tekton.dev/sha-title: fix basket}\n'));
  runs.live = await world.submitRun(pipelineRunYaml('chatty', [['serve', [['print', world.feed.script]]]]));
  await world.waitForRun(runs.failed);
}, { timeout: 2 * TIMEOUT });

after(() => world?.end(), { timeout: TIMEOUT });
afterEach(async () => assert.deepEqual(await world.closePages(), []), { timeout: TIMEOUT });

describe('the web page', { concurrency: false }, () => {
  browserTest('leads from the list of runs to the error line on a phone', async () => {
    // Without repositories, the first page is the list of runs.
    const page = await world.open('/', { width: 360 });
    await page.getByRole('link', { name: /Failed broken.*fix basket.*unit failed/ }).click();
    const line = page.locator('.excerpt .is-error', { hasText: 'panicked at src/basket.rs:42' });
    await line.waitFor();
    for (const locator of [line, page.getByText('exited with code 101'), page.getByText('unit › test'), page.getByText('fix basket')]) {
      const box = await locator.first().boundingBox();
      assert.ok(box && box.y >= 0 && box.y + box.height <= 640, 'the element must be visible without scrolling');
    }
    const widths = await page.evaluate(() => [document.documentElement.scrollWidth, innerWidth]);
    assert.ok(widths[0] <= widths[1], 'the page must not scroll horizontally');
    const smallTargets = await page.evaluate(() => [...document.querySelectorAll('main button, main .task, nav a, summary')]
      .filter((item) => item.checkVisibility() && item.getBoundingClientRect().height < 44).map((item) => item.textContent));
    assert.deepEqual(smallTargets, [], 'touch targets must be at least 44 pixels high');

    // The excerpt links to the same line in the full log.
    await line.click();
    const marked = page.locator('.row.marked');
    await marked.getByText('panicked at').waitFor();
    assert.match(page.url(), /\/unit\/test#L3003$/);
    await page.goBack();
    await page.goBack();
    await page.getByRole('link', { name: /Failed broken.*fix basket.*unit failed/ }).waitFor();
  });

  browserTest('offers to reproduce a failure, fills the window with its log, and fits its graph on a phone', async () => {
    const page = await world.open(`/runs/${runs.failed}?view=graph`);
    assert.equal(await page.locator('.reproduce .command code').innerText(), `tenon runs reproduce ${runs.failed} --task unit --server ${world.relay.url}`);
    await page.getByRole('button', { name: 'Fill the window' }).click();
    await page.getByRole('button', { name: 'Rerun' }).waitFor({ state: 'hidden' });
    const { width, height } = await page.locator('.log').boundingBox();
    assert.ok(width > 1400 && height > 750, `${width} × ${height}`);
    await page.keyboard.press('Escape');
    await page.getByRole('button', { name: 'Rerun' }).waitFor();

    await page.setViewportSize({ width: 320, height: 640 });
    await waitUntil(page, () => document.querySelector('.graph > svg').clientWidth <= document.querySelector('.graph').clientWidth);
  });

  browserTest('shows the cause of a failure in the log on the first screen of a laptop', async () => {
    // The browser's own bars take about 120 of the screen's 768 pixels.
    const page = await world.open(`/runs/${runs.failed}`, { width: 1366, height: 650 });
    const cause = await page.locator('.row.bad', { hasText: 'panicked' }).boundingBox();
    const log = await page.locator('.log').boundingBox();
    assert.ok(log.y < 325 && log.y + log.height <= 650 && cause.y > log.y && cause.y < 650, JSON.stringify({ log, cause }));
  });

  browserTest('shows the steps of a running task in one log, and lists those that are still to come', async () => {
    const feed = await LogFeed.start();
    const id = await world.submitRun(pipelineRunYaml('stepwise', [['build', [['fetch', 'echo fetched'], ['compile', feed.script], ['pack', 'echo packed']]]]));
    const page = await world.open(`/runs/${id}`);
    const waitForLog = (expected) => waitUntil(page, (text) => [...document.querySelectorAll('.section b, .row .text')].map((row) => row.textContent).join() === text, expected);
    await waitForLog('fetch,fetched,compile');
    await page.getByRole('list', { name: 'Steps' }).getByRole('listitem').filter({ hasText: /Still to come\s*pack/ }).waitFor();
    const agentPage = await world.open('/agents/a1');
    await agentPage.getByRole('link', { name: 'web / stepwise › build' }).waitFor();

    feed.printLines(1, 2);
    feed.end();
    await waitForLog('fetch,fetched,compile,line 1,line 2,pack,packed');
    await page.getByRole('button', { name: /compile.*2 lines/ }).click();
    await waitForLog('fetch,fetched,compile,pack,packed');

    // The search covers all steps, and opens the section of a match.
    await page.keyboard.press('Control+f');
    await page.keyboard.type('line 2');
    await page.locator('.search [role=status]', { hasText: '1' }).waitFor();
    await page.keyboard.press('Enter');
    await page.locator('.row.marked', { hasText: 'line 2' }).waitFor();
    assert.match(page.url(), /\/build\/compile#L2$/);
  });

  browserTest('opens a long log at the linked line and renders only part of it', async () => {
    const page = await world.open(`/runs/${runs.failed}/unit/test#L1500-L1502`);
    const line = page.locator('[data-line="1500"]');
    await line.waitFor();
    await waitUntil(page, () => document.querySelectorAll('.row.marked').length === 3);
    const measure = () => page.evaluate(() => {
      const [row, box] = [document.querySelector('[data-line="1500"]'), document.querySelector('.scroller')].map((item) => item.getBoundingClientRect());
      return { top: row.top, isInView: row.top >= box.top && row.bottom <= box.bottom, rows: document.querySelectorAll('.row').length };
    });
    const first = await measure();
    assert.ok(first.isInView && first.rows <= 1000, JSON.stringify(first));
    assert.equal(await page.evaluate(() => document.activeElement.dataset.line), '1500');

    // Copying the link works with and without the Clipboard API. A second Ctrl+F is passed to the browser.
    for (const clipboard of ['with', 'without']) {
      if (clipboard === 'without') await page.evaluate(() => Object.defineProperty(navigator, 'clipboard', { value: undefined }));
      await page.locator('.scroller').focus();
      await page.keyboard.press('l');
      await page.getByText('Copied').waitFor();
      await page.keyboard.press('Control+f');
      const search = page.getByLabel('Search the log');
      await search.fill('');
      await page.keyboard.press('Control+v');
      assert.equal(await search.inputValue(), page.url(), clipboard);
      await page.evaluate(() => addEventListener('keydown', (event) => { globalThis.lastKey = [event.key, event.defaultPrevented]; }));
      await page.keyboard.press('Control+f');
      assert.deepEqual(await page.evaluate(() => globalThis.lastKey), ['f', false]);
      await page.keyboard.press('Escape');
    }

    // Jumping to the start or the end loads new rows and removes the old ones.
    await page.keyboard.press('g');
    await page.keyboard.press('g');
    await page.getByText('Compiling').waitFor();
    await page.getByRole('button', { name: /Compiling \(500 lines\)/ }).click();
    await page.getByText('crate 2', { exact: true }).waitFor();
    await page.keyboard.press('G');
    await page.getByText('the sum of an empty basket').last().waitFor();
    await waitUntil(page, () => !document.querySelector('[data-line="1"]') && document.querySelectorAll('.row').length <= 1000);
  });

  browserTest('finds a word anywhere in a log', async () => {
    const page = await world.open(`/runs/${runs.failed}/unit/test`);
    await page.locator('.row').first().waitFor();
    await page.keyboard.press('Control+f');
    await page.keyboard.type('case_77 ');
    await page.locator('.search [role=status]', { hasText: '1' }).waitFor();
    await page.keyboard.press('Enter');
    await page.locator('.row.marked', { hasText: 'case_77 ' }).waitFor();
    assert.match(page.url(), /#L579$/);
  });

  browserTest('follows new output unless the user has scrolled up', async () => {
    const page = await world.open(`/runs/${runs.live}`);
    await page.locator('.row', { hasText: 'line 300' }).waitFor();
    world.feed.printLines(301, 301);
    await page.locator('.row', { hasText: 'line 301' }).waitFor();

    await page.locator('.scroller').evaluate((item) => { item.scrollTop -= 90; });
    await page.getByRole('button', { name: 'Follow' }).waitFor();
    const top = () => page.evaluate(() => {
      const box = document.querySelector('.scroller').getBoundingClientRect();
      const row = [...document.querySelectorAll('.row')].find((item) => item.getBoundingClientRect().bottom > box.top);
      return [row.dataset.line, row.getBoundingClientRect().top];
    });
    const before = await top();
    world.feed.printLines(302, 1301);
    await page.getByRole('button', { name: '1,000 new lines' }).waitFor();
    assert.deepEqual(await top(), before);
    await page.keyboard.press('End');
    await page.locator('.row', { hasText: 'line 1301' }).waitFor();
    world.feed.printLines(1302, 1302);
    await page.locator('.row', { hasText: 'line 1302' }).waitFor();
  });

  browserTest('shows a banner while disconnected and resumes after reconnecting', async () => {
    const page = await world.open(`/runs/${runs.live}`, { expected: [/ERR_/] });
    await page.locator('.row').first().waitFor();
    world.relay.disconnect();
    await page.getByText('Disconnected since').waitFor();
    await page.getByRole('heading', { name: /chatty/ }).waitFor();
    world.relay.reconnect();
    await page.evaluate(() => document.querySelector('.lost button')?.click());
    await page.getByText('Disconnected since').waitFor({ state: 'detached' });

    world.feed.end();
    await page.getByRole('heading', { name: /Succeeded/ }).waitFor();
    await waitUntil(page, () => document.title.startsWith('Succeeded') && document.querySelector('link[rel=icon]').href.endsWith('good.svg'));
  });

  browserTest('treats a silent connection as lost and links to other coordinators', async () => {
    const page = await world.open('/runs', { expected: [/ERR_/, /request to/] });
    await page.clock.install();
    // The page must have received the addresses of the coordinators before the connection freezes.
    await page.goto('about:blank');
    const cluster = page.waitForResponse('**/v1/cluster');
    await page.goto(`${world.relay.url}/runs`);
    await (await cluster).finished();
    await page.locator('.live.is-live').waitFor();
    world.relay.freeze();
    await page.clock.fastForward(36_000);
    await page.getByText('has not sent any data for 35 s').waitFor();
    world.relay.disconnect();
    // After ten seconds, the banner links to the other addresses of the cluster.
    await page.clock.fastForward(11_000);
    const target = await page.getByRole('link', { name: new URL(world.server).host }).getAttribute('href');
    assert.equal(target, `${world.server}/runs`);
    await loadPage(page, target);
    await page.locator('.live.is-live').waitFor();
    world.relay.reconnect();
  });

  browserTest('prefetches the other pages, so that navigation works while disconnected', async () => {
    const page = await world.open('/runs', { expected: [/ERR_/], prefetch: true });
    // Each module is requested twice: once to download it, and once, from the cache, to import it.
    await waitUntil(page, (files) => files.every((file) => performance.getEntriesByType('resource')
      .some((entry) => entry.name.endsWith(`/${file}`) && entry.initiatorType !== 'fetch')), Object.values(PAGE_MODULES).flat());
    world.relay.disconnect();
    try {
      await page.getByRole('link', { name: 'Tests' }).click();
      await waitUntil(page, () => document.title === 'Tests · Tenon');
      await page.getByText('the server cannot be reached').waitFor();
    } finally {
      world.relay.reconnect();
    }
  });

  browserTest('offers a reload if a page cannot be downloaded or imported', async () => {
    const unreachable = (route) => route.abort();
    const incompatible = (route) => route.fulfill({ contentType: 'text/javascript', body: "import { removed } from './base.js';" });
    for (const respond of [unreachable, incompatible]) {
      const page = await world.open('/', { expected: [/ERR_/], prefetch: true });
      await page.route('**/page/*/queue.js', respond);
      await page.goto(`${world.relay.url}/queue`);
      await page.getByText('This page could not be loaded').waitFor();
      await page.unrouteAll();
      await page.getByRole('button', { name: 'Reload' }).click();
      await page.getByRole('heading', { name: 'Queue' }).waitFor();
    }
  });

  browserTest('renders untrusted text literally', async () => {
    const markup = '<img src=x onerror=alert(1)>';
    const script = `printf '%s' 'javascript:alert(2)' > $(results.link.path); printf '\\033[31m<script>alert(3)</script>\\033[0m\\033[2K\\n'; printf 'nul \\0 here\\n'; seq 1000 | tr '\\n' '\\r'; echo; head -c 2000000 /dev/zero | tr '\\0' x; echo; exit 1`;
    const manifest = pipelineRunYaml('evil', [['say', [['say', script]]]], `  annotations: {pipelinesascode.tekton.dev/sha-title: "${markup}", pipelinesascode.tekton.dev/sha: abcdef1, pipelinesascode.tekton.dev/sha-url: "javascript:alert(4)"}\n`)
      .replace('        steps:', '        results: [{name: link}]\n        steps:')
      .replace('  pipelineSpec:', `  params: [{name: picture, value: "${markup}"}]\n  pipelineSpec:\n    params: [{name: picture}]`);
    const id = await world.submitRun(manifest);
    await world.waitForRun(id);
    const page = await world.open(`/runs/${id}`);
    await page.locator('.row', { hasText: '<script>alert(3)</script>' }).waitFor();
    await page.locator('h1', { hasText: markup }).waitFor();
    await page.getByText('Params, results and files').click();
    await page.locator('dd', { hasText: markup }).waitFor();
    assert.equal(await page.locator('main img, main script, a[href^="javascript:"]').count(), 0);
    assert.equal(await page.getByText(/[\u0000\u001b]/).count(), 0);
    assert.deepEqual(await page.locator('.row .text').allTextContents().then((all) => all.slice(1).map((item) => item.slice(-14))), ['nul  here', '1000', '1,998,000 more']);
  });

  browserTest('explains that a run waits for a cordoned agent and can uncordon it', async () => {
    await world.request('/v1/agents/a1/cordon', { method: 'POST' });
    const id = await world.submitRun(pipelineRunYaml('patient', [['fit', [['fit', 'echo fitted']]]]));
    const page = await world.open(`/runs/${id}`);
    await page.getByText('is cordoned').first().waitFor();
    await page.getByRole('link', { name: 'Cluster' }).click();
    await page.getByRole('link', { name: 'Queue' }).click();
    await page.getByRole('link', { name: /patient › fit/ }).waitFor();
    await page.getByRole('link', { name: 'Agents', exact: true }).click();
    await page.getByRole('link', { name: /^a1/ }).click();
    await page.getByRole('button', { name: 'Uncordon' }).click();
    await page.getByRole('dialog').getByRole('button', { name: 'Uncordon' }).click();
    await world.waitForRun(id);
    await page.goto(`${world.relay.url}/runs/${id}`);
    await page.locator('.row', { hasText: 'fitted' }).waitFor();
  });

  browserTest('approves a task and shows the result without a reload', async () => {
    const id = await world.submitRun(`apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: release, namespace: web}
spec:
  pipelineSpec:
    tasks:
    - name: go-live
      taskRef: {apiVersion: tenon.dev/v1, kind: Approval}
      params: [{name: message, value: "Put 1.4 into production?"}]
    - name: deploy
      runAfter: [go-live]
      taskSpec: {steps: [{name: deploy, image: busybox, script: "echo deployed"}]}
`);
    const page = await world.open('/runs');
    await page.getByRole('link', { name: /Needs approval.*release/ }).waitFor();
    await page.getByRole('link', { name: 'Inbox 1' }).click();
    await page.getByRole('link', { name: /release.* › go-live/ }).click();
    await page.getByRole('heading', { name: /Needs approval/ }).waitFor();
    await page.getByText('go-live needs approval: Put 1.4 into production?').waitFor();
    await page.getByRole('button', { name: 'Approve' }).click();
    await page.getByLabel(/Comment/).fill('looks good');
    await page.getByRole('dialog').getByRole('button', { name: 'Approve' }).click();
    await page.getByRole('heading', { name: /Succeeded/ }).waitFor();
    await page.getByRole('link', { name: 'Inbox', exact: true }).waitFor();
    assert.equal((await world.waitForRun(id)).status, 'succeeded');
  });

  browserTest('downloads a file from a saved workspace', async () => {
    const id = await world.submitRun(`apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: leaver, namespace: web}
spec:
  workspaces: [{name: source, volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}]
  pipelineSpec:
    workspaces: [{name: source}]
    tasks:
    - name: build
      workspaces: [{name: source}]
      taskSpec:
        workspaces: [{name: source}]
        steps: [{name: build, image: busybox, script: "mkdir $(workspaces.source.path)/out; echo hello > '$(workspaces.source.path)/out/a b.txt'"}]
`);
    await world.waitForRun(id);
    const page = await world.open(`/runs/${id}`);
    await page.getByText('Params, results and files').click();
    await page.locator('.files summary').click();
    const download = page.waitForEvent('download');
    await page.getByRole('link', { name: 'out/a b.txt' }).click();
    const file = await download;
    assert.equal(file.suggestedFilename(), 'a b.txt');
    assert.equal(readFileSync(await file.path(), 'utf8'), 'hello\n');
  });

  browserTest('lists failed tests on the run page and on the tests page', async () => {
    const report = "printf '1..2\\nok 1 - opens\\nnot ok 2 - adds up\\n' > $(results.report.path); exit 1";
    const id = await world.submitRun(pipelineRunYaml('tested', [['unit', [['test', report]]]])
      .replace('        steps:', '        metadata: {annotations: {tenon.dev/test-reports: report}}\n        results: [{name: report}]\n        steps:'));
    await world.waitForRun(id);
    const page = await world.open(`/runs/${id}`);
    await page.getByText('1 of 2 tests failed').waitFor();
    await page.getByRole('navigation').getByRole('link', { name: 'Runs' }).click();
    await page.getByRole('link', { name: 'Tests' }).click();
    await page.getByRole('link', { name: /adds up/ }).click();
    await page.getByRole('heading', { name: /Failed.*tested/ }).waitFor();
  });

  browserTest('shows the next run of a schedule and pauses the schedule', async () => {
    const schedule = { cron: '0 3 * * *', name: 'nightly', namespace: 'web', files: [{ text: pipelineRunYaml('night', [['clean', [['clean', 'true']]]]) }] };
    await world.request('/v1/schedules', { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(schedule) });
    const page = await world.open('/schedules');
    await page.getByText(/next .*:00/).waitFor();
    await page.getByRole('button', { name: 'Pause' }).click();
    await page.getByRole('dialog').getByRole('button', { name: 'Pause' }).click();
    await page.getByText('paused', { exact: true }).waitFor();
    await page.getByRole('button', { name: 'Resume' }).waitFor();
  });

  browserTest('finds and reruns a failed run with shortcuts, which can be disabled', async () => {
    const page = await world.open('/?q=broken');
    await page.locator('[data-run]').waitFor();
    await page.keyboard.press('j');
    await page.keyboard.press('Enter');
    await page.getByRole('heading', { name: /Failed/ }).waitFor();
    await page.getByRole('button', { name: '1 error' }).waitFor();
    await page.keyboard.press('e');
    await waitUntil(page, () => location.hash === '#L3003');
    await page.keyboard.press('R');
    await page.getByRole('dialog', { name: /Rerun web \/ broken/ }).waitFor();
    await page.keyboard.press('Enter');
    await waitUntil(page, (before) => !location.pathname.includes(before), runs.failed);
    await page.getByText('an earlier run').waitFor();
    await page.getByRole('link', { name: /lint Succeeded in the earlier run/ }).click();
    assert.equal(await page.getByRole('link', { name: 'Open its log in that run' }).getAttribute('href'), `/runs/${runs.failed}/lint/-`);

    await page.keyboard.press('?');
    await page.getByLabel(/Enable single-key shortcuts/).uncheck();
    await page.keyboard.press('Escape');
    await page.keyboard.press('R');
    await page.keyboard.press('?');
    assert.equal(await page.locator('dialog[open]').count(), 0);
  });

  browserTest('has no WCAG A or AA violations in a narrow light and a wide dark window', async () => {
    const violations = [];
    await Promise.all([[360, 'light'], [1440, 'dark']].map(async ([width, scheme]) => {
      const page = await world.open('/', { width, scheme });
      for (const address of ['/runs', `/runs/${runs.failed}`, `/runs/${runs.failed}/unit/test`, `/runs/${runs.failed}?view=graph`, '/queue', '/caches', '/agents', '/agents/a1', '/cluster', '/wall', '/tests', '/schedules', '/signin']) {
        await page.goto(world.relay.url + address);
        await page.locator('main h1, main h2').first().waitFor({ state: 'attached' });
        if (address.includes('/unit/')) await page.locator('.row').first().waitFor();
        await page.locator('.loading').first().waitFor({ state: 'detached' });
        for (const violation of await findWcagViolations(page)) violations.push([address, width, scheme, violation]);
      }
    }));
    assert.deepEqual(violations, []);
  });

  browserTest('cannot be framed by another site, which also cannot change anything', async () => {
    const countForgedRuns = async () => (await (await world.request('/v1/runs?name=forged')).json()).runs.length;
    const script = `fetch('${world.server}/v1/runs', { method: 'POST', mode: 'no-cors', headers: { 'content-type': 'text/plain' }, body: 'x' }).finally(() => fetch('${world.server}/v1/agents/a1/cordon', { method: 'POST', mode: 'no-cors' })).finally(() => { document.title = 'sent'; });`;
    const foreignSite = http.createServer((_, response) => response.setHeader('content-type', 'text/html').end(`<iframe src="${world.server}/"></iframe><script>${script}</script>`));
    await new Promise((resolve) => { foreignSite.listen(0, '127.0.0.1', resolve); });
    const page = await world.open('/', { base: `http://127.0.0.1:${foreignSite.address().port}`, expected: [/request to/, /frame-ancestors/, /ERR_/, /403|415/] });
    await waitUntil(page, () => document.title === 'sent');
    foreignSite.close();
    assert.equal(await countForgedRuns(), 0);
    assert.equal((await (await world.request('/v1/agents/a1')).json()).state, 'up');
    assert.equal(await page.frames()[1].evaluate(() => document.querySelectorAll('#page').length), 0);
  });
});

describe('a secured cluster', { concurrency: false }, () => {
  browserTest('requires a token, disables forbidden actions, and signs out revoked users', async () => {
    const { server, dir, tenon } = await world.startSecuredCluster();
    const admin = readFileSync(path.join(dir, 'admin.token'), 'utf8').trim();
    const created = JSON.parse(await tenon(admin, 'tokens', 'create', 'ann', '--role', 'viewer', '-o', 'json'));
    await tenon(admin, 'run', '--detach', '-f', new URL('../../examples/hello.yaml', import.meta.url).pathname);
    const page = await world.open('/', { base: server, expected: [/401/, /403/], prefetch: true });
    await page.getByLabel('Token').fill(created.token);
    await page.keyboard.press('Enter');
    await page.locator('[data-run] > a').click();
    const cancel = page.getByRole('button', { name: 'Cancel' });
    await cancel.waitFor();
    assert.ok(await cancel.isDisabled());
    await page.getByText('you need the role submitter').waitFor();
    const [, run] = /runs\/(\w+)/.exec(page.url());
    const send = (id) => fetch(`/v1/runs/${id}/cancel`, { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{}' }).then((item) => item.status);
    assert.equal(await page.evaluate(send, run), 403);

    // A user who is restricted to one namespace cannot see runs in another namespace.
    const bobsToken = JSON.parse(await tenon(admin, 'tokens', 'create', 'bob', '--namespace', 'other', '-o', 'json'));
    const bobsPage = await world.open(`/runs/${run}`, { base: server, expected: [/401/, /404/] });
    await bobsPage.getByLabel('Token').fill(bobsToken.token);
    await bobsPage.keyboard.press('Enter');
    await bobsPage.getByText('Not found or deleted').waitFor();
    await bobsPage.getByRole('link', { name: 'Runs' }).click();
    await bobsPage.getByText('No runs yet').waitFor();

    const [cookie] = await page.context().cookies();
    assert.ok(cookie.httpOnly && cookie.secure && cookie.sameSite === 'Strict', JSON.stringify(cookie));
    assert.equal(await page.evaluate(() => document.cookie), '');

    // Revoking the API token also ends the browser session that was created with it.
    await tenon(admin, 'tokens', 'revoke', created.info?.id ?? created.id);
    await page.getByRole('heading', { name: 'Sign in' }).waitFor();
  });

  browserTest('ignores late 401 responses to requests from before the sign-in', async () => {
    const { server, dir } = await world.startSecuredCluster();
    const first = await world.open('/', { base: server, expected: [/401/] });
    let [hasSentFirst401, isSigningIn] = [false, false];
    const delayedResponses = [];
    await first.context().route('**/v1/**', async (route) => {
      if (isSigningIn || route.request().frame().page() === first) return route.continue();
      const response = await route.fetch();
      const respond = () => route.fulfill({ response });
      if (response.status() !== 401) return respond();
      if (hasSentFirst401) return delayedResponses.push(respond);
      hasSentFirst401 = true;
      return respond();
    });
    const page = await world.open('/', { beside: first, base: server, expected: [/401/] });
    await page.getByLabel('Token').fill(readFileSync(path.join(dir, 'admin.token'), 'utf8').trim());
    await waitUntil(page, () => document.querySelector('.signin'));
    assert.notEqual(delayedResponses.length, 0);
    isSigningIn = true;
    await page.keyboard.press('Enter');
    await page.getByText('No repositories yet').waitFor();
    await Promise.all(delayedResponses.map((respond) => respond()));
    await page.getByRole('link', { name: 'Cluster' }).click();
    await page.getByText('No agents yet').waitFor();
  });
});
