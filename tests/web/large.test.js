// Tests the web page with many runs, tasks, log lines and tabs. These tests check the content and the size of the DOM.
// `cargo xtask bench web` measures the speed.

import assert from 'node:assert/strict';
import { after, afterEach, before, describe } from 'node:test';

import { LogFeed, TIMEOUT, World, browserTest, pipelineRunYaml, waitUntil } from './world.js';

const LINES = 1_000_000;
const COUNTING_SCRIPT = `#!/bin/bash\nseq 11\necho 'a needle'\nseq 13 ${LINES}`;

/** @type {World} */
let world;
let longRunId;

before(async () => {
  world = await World.start();
  longRunId = await world.submitRun(pipelineRunYaml('long', [['count', [['count', COUNTING_SCRIPT]]]]));
}, { timeout: 2 * TIMEOUT });

after(() => world?.end(), { timeout: TIMEOUT });
afterEach(async () => assert.deepEqual(await world.closePages(), []), { timeout: TIMEOUT });

/**
 * Returns the number and range of the rendered log rows, and up to three rows whose text does not match their line
 * number.
 */
const inspectRows = (page) => page.evaluate(() => {
  const all = [...document.querySelectorAll('.row')].map((row) => [Number(row.dataset.line), row.querySelector('.text')?.textContent]);
  return { count: all.length, first: all[0]?.[0], last: all.at(-1)?.[0], wrong: all.filter(([number, text]) => !text?.endsWith(String(number))).slice(0, 3) };
});

describe('the web page under load', { concurrency: false }, () => {
  browserTest('renders only the visible part of 10,000 runs and restores the scroll position', async () => {
    const run = (await (await world.request('/v1/runs?pageSize=1')).json()).runs[0];
    const page = await world.open('/agents');
    // Simulate the paginated API with copies of one real run.
    let newest = 10_000;
    const runId = (number) => `00${String(number).padStart(24, '0')}`;
    await page.route(/\/v1\/runs\?/, (route) => {
      const params = new URL(route.request().url()).searchParams;
      const from = Number(params.get('pageToken') ?? newest);
      const size = Math.min(from, Number(params.get('pageSize')));
      const runs = Array.from({ length: size }, (_, index) => ({ ...run, id: runId(from - index), name: `run-${from - index}` }));
      return route.fulfill({ json: { runs, nextPageToken: from > size ? String(from - size) : '', lastSeq: run.lastSeq } });
    });
    await page.route(/\/v1\/runs\/00/, (route) => route.continue({ url: route.request().url().replace(/00\d{24}/, run.id) }));
    await page.getByRole('link', { name: 'Runs' }).click();
    const row = (number) => page.locator(`a[href$="${runId(number)}"]`);
    await row(10_000).waitFor();
    await waitUntil(page, () => {
      scrollTo(0, document.body.scrollHeight);
      return document.querySelector('.foot')?.textContent === '10,000 runs';
    });
    await row(1).waitFor();
    const elements = await page.evaluate(() => document.querySelectorAll('*').length);
    assert.ok(elements <= 3000, `${elements} elements`);

    await page.evaluate(() => scrollTo(0, 5000 * document.querySelector('.runs li').offsetHeight + 7));
    await row(4990).waitFor();
    const top = (await row(4990).boundingBox()).y;
    await row(4990).click();
    await page.getByRole('heading', { name: /long/ }).waitFor();
    newest += 3;
    await page.goBack();
    await page.getByText('10,003 runs').waitFor();
    await waitUntil(page, ([id, top]) => Math.abs((document.querySelector(`a[href$="${id}"]`)?.getBoundingClientRect().top ?? -1) - top) < 2, [runId(4990), top]);
  });

  browserTest('updates only one of 300 rows when one task changes', async () => {
    const [first, second] = [await LogFeed.start(), await LogFeed.start()];
    const later = Array.from({ length: 298 }, (_, index) => [`later-${index}`, [['say', 'echo later']], '      runAfter: [second]\n']);
    const id = await world.submitRun(pipelineRunYaml('wide', [['first', [['say', first.script]]], ['second', [['say', second.script]]], ...later]));
    const page = await world.open(`/runs/${id}`);
    const state = (name, tone) => page.locator('.task', { hasText: name }).locator(`.state.is-${tone}`).waitFor();
    await state('first', 'live');
    await state('second', 'live');
    await page.evaluate(() => {
      globalThis.before = [...document.querySelectorAll('.tasks li')];
      globalThis.changed = new Set();
      const closestRow = (node) => (node instanceof Element ? node : node.parentElement)?.closest('li');
      const recordChanges = (changes) => changes.forEach(({ target }) => changed.add(closestRow(target)?.querySelector('.name').textContent));
      new MutationObserver(recordChanges).observe(document.querySelector('.tasks ul'), { subtree: true, childList: true, attributes: true, characterData: true });
    });
    first.end();
    await state('first', 'good');
    const result = await page.evaluate(() => {
      const now = [...document.querySelectorAll('.tasks li')];
      return { rows: now.length, same: now.every((row, index) => row === before[index]), changed: [...changed] };
    });
    assert.deepEqual([result.rows, result.same, result.changed.filter((name) => name !== 'second')], [300, true, ['first']]);
    await world.request(`/v1/runs/${id}/cancel`, { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{}' });
    await world.waitForRun(id);
    second.end();
  });

  browserTest('jumps, scrolls and searches in a log of one million lines', async () => {
    await world.waitForRun(longRunId);
    const page = await world.open(`/runs/${longRunId}/count/count#L500123`);
    await page.locator('.row.marked', { hasText: '500123' }).waitFor();
    assert.equal(await page.evaluate(() => document.activeElement.dataset.line), '500123');
    const assertRowsWithin = async (from, to) => {
      const result = await inspectRows(page);
      assert.ok(result.count <= 1000 && result.first >= from && result.last <= to, JSON.stringify(result));
      assert.deepEqual(result.wrong, []);
    };
    await assertRowsWithin(499_000, 501_000);
    await page.keyboard.press('G');
    await page.locator(`[data-line="${LINES}"]`).waitFor();
    await assertRowsWithin(LINES - 1000, LINES);
    const bar = await page.locator('.overview').boundingBox();
    await page.mouse.click(bar.x + 5, bar.y + bar.height / 4);
    await waitUntil(page, () => Math.abs(Number(document.querySelector('.row').dataset.line) - 250_000) < 5000);
    await assertRowsWithin(240_000, 260_000);
    // Scroll through 2,000 lines. No row may be missing, and the first rows must have been removed.
    const last = (await inspectRows(page)).last;
    await waitUntil(page, (goal) => {
      document.querySelector('.scroller').scrollTop += 600;
      return Number([...document.querySelectorAll('.row')].at(-1).dataset.line) > goal;
    }, last + 2000);
    const result = await inspectRows(page);
    assert.equal(result.last - result.first + 1, result.count);
    await assertRowsWithin(last, last + 4000);

    await page.keyboard.press('Control+f');
    await page.keyboard.type('needle');
    await page.locator('.search [role=status]', { hasText: '1' }).waitFor();
    await page.keyboard.press('Enter');
    await page.locator('.row.marked', { hasText: 'a needle' }).waitFor();
    assert.match(page.url(), /#L12$/);
  });

  browserTest('stays usable while a step prints 100,000 lines', async () => {
    const feed = await LogFeed.start();
    const id = await world.submitRun(pipelineRunYaml('loud', [['shout', [['shout', feed.script]]]]));
    const page = await world.open(`/runs/${id}`);
    feed.printLines(1, 20_000);
    await page.locator('.row').first().waitFor();
    feed.printLines(20_001, 60_000);
    await page.getByRole('button', { name: 'Time' }).click();
    await page.locator('.row .at').first().waitFor();
    feed.printLines(60_001, 100_000);
    feed.end();
    await page.getByRole('heading', { name: /Succeeded/ }).waitFor();
    await page.locator('[data-line="100000"]', { hasText: 'line 100000' }).waitFor();
    const result = await inspectRows(page);
    assert.ok(result.count <= 1000 && result.last === 100_000, JSON.stringify(result));
    assert.deepEqual([result.last - result.first + 1, result.wrong], [result.count, []]);
  });

  browserTest('keeps eight tabs up to date with only six connections', async () => {
    const feed = await LogFeed.start();
    const id = await world.submitRun(pipelineRunYaml('watched', [['serve', [['print', feed.script]]]]));
    feed.printLines(1, 10);
    // The test controls the clock of the first tab.
    const first = await world.open('/', { prefetch: true });
    await first.clock.install();
    await first.goto(`${world.relay.url}/runs/${id}`);
    const tabs = [first, ...await Promise.all(Array.from({ length: 6 }, () => world.open(`/runs/${id}`, { beside: first })))];
    for (const tab of tabs) await tab.locator('.row', { hasText: 'line 10' }).waitFor();
    // Hide the first tab.
    await tabs[0].evaluate(() => {
      Object.defineProperty(document, 'visibilityState', { get: () => 'hidden' });
      document.dispatchEvent(new Event('visibilitychange'));
    });
    await tabs[0].clock.runFor(11_000);
    const eighth = await world.open('/runs', { beside: tabs[0] });
    await eighth.getByRole('link', { name: /Running.*watched/ }).waitFor();
    feed.printLines(11, 11);
    await tabs[3].locator('.row', { hasText: 'line 11' }).waitFor();
    feed.end();
    await world.waitForRun(id);
    await tabs[0].clock.runFor(15_000);
    for (const tab of tabs) await waitUntil(tab, () => document.title.startsWith('Succeeded'));
    await eighth.getByRole('link', { name: /Succeeded.*watched/ }).waitFor();
  });

  browserTest('does not leak DOM nodes or event listeners on the wall dashboard', async () => {
    const page = await world.open('/wall');
    await page.clock.install();
    await page.reload();
    const session = await page.context().newCDPSession(page);
    await session.send('Performance.enable');
    const advanceMinutes = async (count) => {
      for (let reloadCount = 0; reloadCount < count * 12; reloadCount += 1) {
        await Promise.all([page.waitForResponse(/\/v1\/pipelines/), page.clock.runFor(5000)]);
      }
      await session.send('HeapProfiler.collectGarbage');
      const { metrics } = await session.send('Performance.getMetrics');
      return metrics.filter(({ name }) => ['Nodes', 'JSEventListeners'].includes(name)).map(({ value }) => value);
    };
    const [before, later] = [await advanceMinutes(0.5), await advanceMinutes(2)];
    assert.ok(later.every((value, index) => value <= before[index] * 1.1), `${before} became ${later}`);
  });

  browserTest('names a missing agent label and updates when a matching agent joins', async () => {
    const id = await world.submitRun(pipelineRunYaml('choosy', [['train', [['train', 'echo trained']]]])
      .replace('spec:\n', 'spec:\n  taskRunTemplate: {podTemplate: {nodeSelector: {gpu: "true"}}}\n'));
    const page = await world.open(`/runs/${id}`);
    await page.getByText('lacks label gpu=true').first().waitFor();
    const { tasks } = await (await world.request(`/v1/runs/${id}/explain`)).json();
    await page.getByText(tasks[0].why.split(';')[0]).first().waitFor();
    world.startAgent('a2', 'gpu=true');
    await page.locator('.row', { hasText: 'trained' }).waitFor();
    await page.getByRole('heading', { name: /Succeeded/ }).waitFor();
  });
});
