// Tests of the web page that do not need a browser.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';

import typescript from 'typescript';

import { contrastRatio, ensureContrast, parseAnsi, stripAnsi } from '../../web/page/ansi.js';
import { quoteArgument } from '../../web/page/commands.js';
import { formatDuration, formatRelativeTime, formatRemainingTime, sanitize } from '../../web/page/format.js';
import { groupByCommit } from '../../web/page/groups.js';
import { criticalPath, layoutGraph } from '../../web/page/layout.js';
import { PAGE_MODULES } from '../../web/page/pages.js';
import { applyEvent, defaultStep, findFailedStep, taskStatus } from '../../web/page/tasks.js';

const readPageFile = (name) => readFileSync(new URL(`../../web/page/${name}`, import.meta.url), 'utf8');

/** Returns a module and all modules that it imports statically, directly or indirectly. */
function collectStaticImports(entry) {
  const modules = new Set([entry]);
  for (const name of modules) {
    const { statements } = typescript.createSourceFile(name, readPageFile(name), typescript.ScriptTarget.Latest);
    for (const { moduleSpecifier } of statements) {
      if (moduleSpecifier) modules.add(path.posix.join(path.posix.dirname(name), moduleSpecifier.text));
    }
  }
  return [...modules];
}

test('index.html preloads exactly the static imports of main.js', () => {
  const links = readPageFile('index.html').matchAll(/<link rel="modulepreload" href="\/page\/VERSION\/(.+?)">/g);
  assert.deepEqual(['main.js', ...[...links].map((link) => link[1])].sort(), collectStaticImports('main.js').sort());
});

test('pages.js lists exactly the modules that each page needs and index.html does not preload', () => {
  const preloaded = collectStaticImports('main.js');
  for (const [page, files] of Object.entries(PAGE_MODULES)) {
    const needed = collectStaticImports(files[0]).filter((name) => !preloaded.includes(name));
    assert.deepEqual(files.toSorted(), needed.sort(), page);
  }
});

test('escape sequences are converted to styles or removed', () => {
  assert.equal(stripAnsi('\x1b[2K\x1b[1;31mred\x1b[0m\x1b]8;;http://x\x07link\x1b]8;;\x07\x00 \x1b[?25l.\x1b'), 'redlink .');
  assert.equal(stripAnsi('10%\r50%\r100%\r'), '100%');
  assert.deepEqual(parseAnsi('a\x1b[4;32mb\x1b[39mc').map((segment) => segment.classes), ['', 'fore-2 under', 'under']);
  assert.deepEqual(parseAnsi('\x1b[7mx')[0].classes, 'fore-page back-ink');
  assert.equal(stripAnsi(`${'\x1b[38;5;300m\x1b[38;2;9;9m'.repeat(50)}end`), 'end');
});

test('every ANSI colour gets enough contrast on light and dark backgrounds', () => {
  for (const background of [[255, 255, 255], [16, 21, 27]]) {
    for (let index = 16; index < 256; index += 1) {
      const { colour } = parseAnsi(`\x1b[38;5;${index}mx`)[0];
      assert.ok(contrastRatio(ensureContrast(colour, background), background) >= 4.5, `${index} on ${background}`);
    }
  }
});

test('durations, relative times and untrusted names are formatted for display', () => {
  assert.deepEqual([20, 190, 900, 9960, 59_900, 192_900, 7_500_000, 90_000_000].map(formatDuration), ['<0.1s', '0.1s', '0.9s', '9.9s', '59s', '3m 12s', '2h 05m', '1d 1h']);
  assert.equal(formatRelativeTime('2026-01-01T00:00:00Z', Date.parse('2026-01-01T00:04:10Z')), '4 min ago');
  assert.deepEqual([[400_000, 100_000], [90_000, 60_000], [72_000, 80_000]].map(([usual, passed]) => formatRemainingTime(usual, passed)), ['about 5 min left', 'less than a minute left', 'usually takes 1m 12s']);
  assert.equal(sanitize('ev\u202eil\nname\u0000'), 'ev\ufffdil name\ufffd');
});

test('a shell reads a quoted argument unchanged', () => {
  for (const text of ['outer/inner', 'http://[::1]:80', "it's $HOME; `true` #4", 'shop/ci#5', '#5', '']) {
    assert.equal(execFileSync('sh', ['-c', `printf '<%s>' ${quoteArgument(text)}`], { encoding: 'utf8' }), `<${text}>`);
  }
});

test('nearby runs of a commit share a heading', () => {
  const group = (commits) => groupByCommit([...commits].map((commit, id) => ({ id, commit: commit.trim() })));
  assert.deepEqual(group('ab  a').map((row) => [row.run.id, row.hasHeading, row.headingsBefore]), [[0, true, 0], [4, false, 1], [1, true, 1], [2, false, 2], [3, false, 2]]);
  assert.deepEqual(group(`a${'b'.repeat(30)}a`).filter((row) => row.hasHeading).map((row) => row.run.id), [0, 1, 31]);
});

test('an event changes only its own task', () => {
  const createEvent = (kind, seq, fields) => ({ kind, seq, time: `2026-01-01T00:00:0${seq}Z`, task: 'unit', taskRun: 'r-unit', attempt: 1, placement: 1, ...fields });
  const before = { seq: 0, why: '', run: { status: 'running' }, tasks: [{ name: 'lint' }, { name: 'unit' }, { name: 'deploy', after: ['unit'] }] };
  const after = [
    createEvent('task-start', 1, { agent: 'a1' }),
    createEvent('step-start', 2, { step: 'test' }),
    createEvent('step-end', 3, { step: 'test', status: 'failed', exitCode: 101 }),
    createEvent('task-end', 4, { status: 'failed' }),
    createEvent('task-end', 4, { status: 'succeeded' }),
    createEvent('task-skip', 5, { task: 'deploy', taskRun: undefined, status: 'not-run', reason: 'stopping' }),
  ].reduce(applyEvent, before);
  assert.equal(after.tasks[0], before.tasks[0]);
  assert.deepEqual(after.tasks.map(taskStatus), ['waiting', 'failed', 'not-run']);
  assert.equal(findFailedStep(after).step.exitCode, 101);
  assert.equal(defaultStep(after).task.name, 'unit');
});

test('a warning of an agent is listed once with its TaskRun', () => {
  const warning = { kind: 'task-message', task: 'a', taskRun: 'r-a', reason: 'agent/warning', message: 'warning: lost' };
  const after = [{ ...warning, seq: 1 }, { ...warning, seq: 2 }].reduce(applyEvent, { seq: 0, tasks: [] });
  assert.deepEqual(after.tasks[0].runs[0].warnings, ['warning: lost']);
});

test('the layout places tasks after their dependencies and routes edges around tasks', () => {
  const tasks = [{ name: 'a', after: [] }, { name: 'b', after: ['a'] }, { name: 'c', after: ['b', 'a'] }, { name: 'd', after: [] }];
  const { positions, edges } = layoutGraph(tasks);
  assert.deepEqual(['a', 'b', 'c', 'd'].map((name) => positions.get(name).layer), [0, 1, 2, 0]);
  const longEdge = edges.find((edge) => edge.source === 'a' && edge.target === 'c');
  assert.equal(longEdge.via.length, 1);
  assert.notEqual(longEdge.via[0].row, positions.get('b').row);
  assert.deepEqual([...criticalPath(tasks, (name) => 'abcd'.indexOf(name) % 3)], ['c', 'b', 'a']);
});
