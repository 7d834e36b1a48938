// Benchmarks the web page in Chromium against a local cluster. Run it with `cargo xtask bench web`. Each result is
// printed as one line of JSON. Times are measured from a user action until its result is visible.

import { execFileSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import path from 'node:path';
import { parseArgs } from 'node:util';

import { PAGE_MODULES } from '../../web/page/pages.js';
import { LogFeed, World, pipelineRunYaml, waitUntil } from './world.js';

const { quick, only } = parseArgs({ options: { quick: { type: 'boolean' }, only: { type: 'string', multiple: true } } }).values;
const [RUNS, LINES, SECONDS, MINUTES] = quick ? [500, 100_000, 5, 0.5] : [10_000, 1_000_000, 30, 5];
const [REPOSITORIES, REPOSITORY_RUNS] = quick ? [10, 200] : [200, 100_000];
const LINES_PER_SECOND = 10_000;

const printResult = (name, value, unit, goal, rival) => console.log(JSON.stringify({
  name, value, unit, rival: rival && { name: rival[0], value: rival[1] }, goal: 'atMost', limit: goal,
}));
const sorted = (values) => [...values].sort((a, b) => a - b);
const percentile = (values, fraction) => sorted(values)[Math.min(values.length - 1, Math.floor(values.length * fraction))];
const median = (values) => percentile(values, 0.5);
const sleep = (ms) => new Promise((resolve) => { setTimeout(resolve, ms); });

/** Returns the duration of an asynchronous action, in milliseconds. */
async function measureTime(action) {
  const start = performance.now();
  await action();
  return performance.now() - start;
}

/** Returns the size of the JavaScript heap after a garbage collection, in megabytes. */
async function measureHeap(page) {
  const session = await page.context().newCDPSession(page);
  await session.send('HeapProfiler.collectGarbage');
  const { usedSize } = await session.send('Runtime.getHeapUsage');
  await session.detach();
  return usedSize / 1e6;
}

/** Opens a page that connects directly to the coordinator, without the proxy. */
const openDirect = (world, address, options = {}) => world.open(address, { base: world.server, prefetch: true, ...options });

const closePages = (world) => Promise.all(world.browser.contexts().map((context) => context.close()));

async function benchFirstPaint(world) {
  const blank = http.createServer((_, response) => response.setHeader('content-type', 'text/html').end('<!doctype html><p>nothing'));
  await new Promise((resolve) => { blank.listen(0, '127.0.0.1', resolve); });
  const measureFirstPaint = async (base) => {
    const times = [];
    for (let round = 0; round < (quick ? 3 : 15); round += 1) {
      const page = await openDirect(world, '/', { base });
      await waitUntil(page, () => performance.getEntriesByName('first-contentful-paint').length);
      times.push(await page.evaluate(() => performance.getEntriesByName('first-contentful-paint')[0].startTime));
      await closePages(world);
    }
    return median(times);
  };
  const blankTime = await measureFirstPaint(`http://127.0.0.1:${blank.address().port}`);
  printResult('first paint of the first page', await measureFirstPaint(world.server), 'ms', Math.max(100, blankTime + 30), ['a blank page', blankTime]);
  blank.close();
  const page = await openDirect(world, '/');
  const lazyModules = Object.values(PAGE_MODULES).flat();
  await waitUntil(page, (files) => files.every((file) => performance.getEntriesByType('resource').some((entry) => entry.name.endsWith(`/${file}`))), lazyModules);
  // A prefetched module appears a second time when it is imported from the cache, so the sizes are collected by URL.
  const sizes = new Map(await page.evaluate(() => [...performance.getEntriesByType('navigation'), ...performance.getEntriesByType('resource')]
    .filter((entry) => !entry.name.includes('/v1/')).map((entry) => [entry.name, entry.encodedBodySize])));
  const kilobytes = (urls) => urls.reduce((sum, url) => sum + sizes.get(url), 0) / 1000;
  const isLazy = (url) => lazyModules.some((file) => url.endsWith(`/${file}`));
  printResult('files for the first page', kilobytes([...sizes.keys()].filter((url) => !isLazy(url))), 'kB', 60);
  printResult('files for all pages', kilobytes([...sizes.keys()]), 'kB', 150);
  await closePages(world);
}

/** Measures the list with many runs. The runs finish immediately, because another run holds their concurrency key. */
async function benchRunList(world) {
  const feed = await LogFeed.start();
  const concurrencyAnnotations = (policy) => `  annotations: {tenon.dev/concurrency-key: one, tenon.dev/concurrency-policy: ${policy}}\n`;
  await world.submitRun(pipelineRunYaml('holder', [['hold', [['hold', feed.script]]]], concurrencyAnnotations('queue')));
  let number = 0;
  const submitRuns = async () => {
    while (number < RUNS) await world.submitRun(pipelineRunYaml(`run-${number += 1}`, [['build', [['build', 'true']]]], concurrencyAnnotations('reject')));
  };
  await Promise.all(Array.from({ length: 16 }, submitRuns));
  const times = [];
  for (let round = 0; round < 5; round += 1) {
    const page = await openDirect(world, '/queue');
    times.push(await measureTime(async () => {
      await page.getByRole('link', { name: 'Runs' }).click();
      await waitUntil(page, () => document.querySelectorAll('[data-run]').length > 20);
    }));
    if (round < 4) await closePages(world);
    else {
      await waitUntil(page, () => {
        scrollTo(0, document.body.scrollHeight);
        return / runs$/.test(document.querySelector('.foot')?.textContent ?? '');
      });
      printResult(`heap at the end of ${RUNS} runs`, await measureHeap(page), 'MB', 100);
    }
  }
  printResult(`list of ${RUNS} runs, from the click`, median(times), 'ms', 500);
  await closePages(world);
  feed.end();
}

async function benchManyTasks(world) {
  const feed = await LogFeed.start();
  const dependentTasks = Array.from({ length: 299 }, (_, index) => [`task-${index}`, [['say', 'echo done']], '      runAfter: [first]\n']);
  const id = await world.submitRun(pipelineRunYaml('wide', [['first', [['say', feed.script]]], ...dependentTasks]));
  const page = await openDirect(world, '/queue');
  const duration = await measureTime(async () => {
    await page.goto(`${world.server}/runs/${id}`);
    await page.locator('.task').nth(299).waitFor();
    await page.locator('.scroller').waitFor();
  });
  printResult('run of 300 tasks, list and log', duration, 'ms', 1000);
  // The delay of a timer approximates how long a click would wait for the main thread.
  await page.evaluate(() => {
    globalThis.timerDelays = [];
    let due = performance.now() + 10;
    const tick = () => { timerDelays.push(performance.now() - due); due = performance.now() + 10; setTimeout(tick, 10); };
    setTimeout(tick, 10);
  });
  feed.end();
  await world.waitForRun(id);
  const delays = await page.evaluate(() => timerDelays);
  printResult('300 running tasks: click latency, 95th percentile', percentile(delays, 0.95), 'ms', 50);
  await closePages(world);
}

async function benchLongLog(world) {
  const id = await world.submitRun(pipelineRunYaml('long', [['count', [['count', `#!/bin/bash\nseq 11; echo 'a needle'; seq 13 ${LINES}`]]]]));
  await world.waitForRun(id);
  const label = `log of ${LINES} lines`;
  const log = `/runs/${id}/count/count`;
  const middle = LINES / 2 + 123;
  const openAtLine = async (address, line) => {
    const page = await openDirect(world, '/queue');
    const duration = await measureTime(async () => {
      await page.goto(world.server + address);
      await page.locator(`[data-line="${line}"]`).waitFor();
    });
    return [page, duration];
  };
  const [, toLink] = await openAtLine(`${log}#L${middle}`, middle);
  printResult(`${label}: a link to its middle, in a new tab`, toLink, 'ms', 1500);
  await closePages(world);
  const [page, toEnd] = await openAtLine(log, LINES);
  printResult(`${label}: its last lines, in a new tab`, toEnd, 'ms', 1000);
  const jumps = [];
  for (let tenth = 1; tenth < 10; tenth += 1) {
    const bar = await page.locator('.overview').boundingBox();
    const goal = (LINES * tenth) / 10;
    jumps.push(await measureTime(async () => {
      await page.mouse.click(bar.x + 5, bar.y + (bar.height * tenth) / 10);
      await waitUntil(page, ([goal, tolerance]) => Math.abs(Number(document.querySelector('.row')?.dataset.line) - goal) < tolerance, [goal, LINES / 20]);
    }));
  }
  printResult(`${label}: jump to another line`, median(jumps), 'ms', 500);
  printResult(`${label}: heap after the jumps`, await measureHeap(page), 'MB', 150);
  await page.keyboard.press('Control+f');
  printResult(`${label}: search for a word in line 12`, await measureTime(async () => {
    await page.keyboard.insertText('needle');
    await page.locator('.search [role=status]', { hasText: '1' }).waitFor();
  }), 'ms', 2000);
  await closePages(world);
}

async function benchFastLog(world) {
  const feed = await LogFeed.start();
  const id = await world.submitRun(pipelineRunYaml('loud', [['shout', [['shout', feed.script]]]]));
  const page = await openDirect(world, `/runs/${id}`);
  const latencies = [];
  const start = performance.now();
  for (let tenth = 0; tenth < SECONDS * 10; tenth += 1) {
    feed.printLines(tenth * (LINES_PER_SECOND / 10) + 1, (tenth + 1) * (LINES_PER_SECOND / 10));
    if (tenth % 10 === 9) {
      const pressed = await page.getByRole('button', { name: 'Wrap' }).getAttribute('aria-pressed');
      latencies.push(await measureTime(async () => {
        await page.getByRole('button', { name: 'Wrap' }).click();
        await waitUntil(page, (before) => [...document.querySelectorAll('.tools button')].find((button) => button.textContent === 'Wrap').ariaPressed !== before, pressed);
      }));
    }
    await sleep(Math.max(0, start + (tenth + 1) * 100 - performance.now()));
  }
  printResult(`${LINES_PER_SECOND} new lines per second: click latency, 95th percentile`, percentile(latencies, 0.95), 'ms', 200);
  printResult(`${LINES_PER_SECOND} new lines per second: delay of the last line`, await measureTime(async () => {
    feed.end();
    await page.locator(`[data-line="${SECONDS * LINES_PER_SECOND}"]`).waitFor();
  }), 'ms', 1000);
  await closePages(world);
}

async function benchManyTabs(world) {
  const feed = await LogFeed.start();
  const id = await world.submitRun(pipelineRunYaml('watched', [['serve', [['print', feed.script]]]]));
  feed.printLines(1, 10);
  const first = await openDirect(world, `/runs/${id}`);
  for (let tab = 2; tab < 8; tab += 1) await openDirect(world, `/runs/${id}`, { beside: first });
  printResult('the list in an eighth tab', await measureTime(async () => {
    const eighth = await openDirect(world, '/runs', { beside: first });
    await eighth.locator('[data-run]').first().waitFor();
  }), 'ms', 1000);
  feed.end();
  await closePages(world);
}

/** Measures the heap growth of the wall dashboard while runs of 40 Pipelines start and finish. */
async function benchWall(world) {
  const LETTERS = 'bcdfghjklmnpqrstvwxz2456789';
  let number = 0;
  const runPipeline = async () => {
    // The suffix has the same form as one that `generateName` produces.
    const suffix = Array.from({ length: 5 }, (_, position) => LETTERS[Math.floor(number / 27 ** position) % 27]).join('');
    const id = await world.submitRun(pipelineRunYaml(`wall-${number % 40}-${suffix}`, [['build', [['build', `exit ${number % 3 && 1}`]]]]));
    number += 1;
    await world.waitForRun(id);
  };
  const page = await openDirect(world, '/wall');
  while (number < 400) await runPipeline();
  await page.reload();
  await sleep(15_000);
  const before = await measureHeap(page);
  const deadline = performance.now() + MINUTES * 60_000;
  while (performance.now() < deadline) await runPipeline();
  printResult(`heap of the wall after ${MINUTES} minutes of runs, relative to the start`, (await measureHeap(page)) / before, '×', 1.1);
}

/** Calls `action` for each number below `count`, with `parallel` calls at a time. */
async function repeatInParallel(count, parallel, action) {
  let next = 0;
  await Promise.all(Array.from({ length: parallel }, async () => { while (next < count) await action(next++); }));
}

/** Creates a Git repository with the pipelines `ci` and `docs`. Their only task is skipped, so their runs need no agent. */
function createGitRepository(directory) {
  const git = (...args) => execFileSync('git', ['-c', 'user.name=Ann', '-c', 'user.email=ann@test', ...args], {
    cwd: directory, env: { ...process.env, GIT_CONFIG_GLOBAL: '/dev/null' },
  });
  mkdirSync(path.join(directory, '.tekton'), { recursive: true });
  const never = '      when: [{input: a, operator: in, values: [b]}]\n';
  for (const name of ['ci', 'docs']) {
    writeFileSync(path.join(directory, `.tekton/${name}.yaml`), pipelineRunYaml(name, [['build', [['build', 'true']], never]]));
  }
  git('init', '--quiet', '--initial-branch=main');
  git('add', '--all');
  git('commit', '--quiet', '--message=Round the prices in the basket');
  git('branch', 'fix/basket');
  git('tag', 'v1.0');
}

/**
 * Adds the repositories and their runs through the API. Four runs of each repository start from its files. All others are
 * reruns, which have the same verified origin but need no Git fetch.
 */
async function addRepositories(world, names) {
  const directory = path.join(world.dir, 'source');
  createGitRepository(directory);
  const post = async (address, body) => (await world.request(address, { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) })).json();
  const originals = [];
  await repeatInParallel(names.length, 2, async (index) => {
    await post('/v1/repositories', { url: `file://${directory}`, name: names[index], namespace: 'web', forge: 'git', poll: '0' });
    for (const [gitRef, pipeline] of [['main', 'ci'], ['main', 'docs'], ['fix/basket', 'ci'], ['v1.0', 'ci']]) {
      const { id } = await post(`/v1/repositories/${names[index]}/runs`, { gitRef, pipeline });
      originals.push((await world.waitForRun(id)).id);
    }
  });
  await repeatInParallel(REPOSITORY_RUNS - originals.length, 16, async (index) => {
    await post(`/v1/runs/${originals[index % originals.length]}/rerun`, {});
    if ((index + 1) % 10_000 === 0) console.error(`    ${index + 1} reruns`);
  });
}

/** Measures the time from the navigation until a page shows its rows, in a new browser context with an empty cache. */
async function benchRepositories(world) {
  const names = Array.from({ length: REPOSITORIES }, (_, index) => `service-${index}`);
  await addRepositories(world, names);
  const measureRows = async (addressOf, selector, count) => {
    const times = [];
    for (let round = 0; round < (quick ? 3 : 9); round += 1) {
      // This address loads none of the page's files. The browser only misses its icon.
      const page = await openDirect(world, '/healthz', { expected: [/status of 404/] });
      await page.addInitScript(([selector, count]) => {
        new MutationObserver((_, observer) => {
          if (document.querySelectorAll(selector).length < count) return;
          observer.disconnect();
          // The timer fires after the browser has drawn the next frame.
          requestAnimationFrame(() => setTimeout(() => { globalThis.shownAt = performance.now(); }));
        }).observe(document, { childList: true, subtree: true });
      }, [selector, count]);
      await page.goto(world.server + addressOf(round));
      times.push(await (await waitUntil(page, () => globalThis.shownAt)).jsonValue());
      await closePages(world);
    }
    return median(times);
  };
  const label = `${REPOSITORIES} repositories, ${REPOSITORY_RUNS} runs`;
  printResult(`${label}: the first page`, await measureRows(() => '/', '[data-repository]', 10), 'ms', 500);
  printResult(`${label}: the page of a repository`, await measureRows((round) => `/repositories/${names[round]}`, '[data-run]', 10), 'ms', 500);
}

/** The benchmarks by name. Each group has its own cluster, so that the runs of one do not affect the other. */
const GROUPS = [
  { 'first-paint': benchFirstPaint, tasks: benchManyTasks, 'long-log': benchLongLog, 'fast-log': benchFastLog, tabs: benchManyTabs, runs: benchRunList, wall: benchWall },
  { repositories: benchRepositories },
];

const known = GROUPS.flatMap(Object.keys);
const unknown = only?.find((name) => !known.includes(name));
if (unknown) throw new Error(`unknown measurement ${unknown}; use ${known.join(', ')}`);
for (const group of GROUPS) {
  const selected = Object.entries(group).filter(([name]) => only?.includes(name) ?? true);
  if (selected.length === 0) continue;
  const world = await World.start();
  try {
    for (const [name, benchmark] of selected) {
      console.error(`==> ${name}`);
      await benchmark(world);
    }
    for (const problem of await world.closePages()) console.error(problem);
  } finally {
    await world.end();
  }
}
