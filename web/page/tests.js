// The tests page: failing, flaky and recently fixed tests, with their history and latest failure message.

import { html, useEffect } from './base.js';
import { RelativeTime } from './clocks.js';
import { ErrorNotice, Loading, useApi } from './components.js';
import { pluralize, sanitize } from './format.js';
import { pipelineSource, trendsUrl } from './pipeline.js';
import { buildPath, currentRoute } from './route.js';
import { StatusIcon } from './states.js';

/** @typedef {import('api').components['schemas']['TestView']} Test */

const SECTIONS = [
  { state: 'broken', title: 'Failing', iconStatus: 'failed' },
  { state: 'flaky', title: 'Flaky', description: 'These tests fail intermittently.', iconStatus: 'timeout' },
  { state: 'not-run', title: 'Not run', description: 'These tests failed, and have since been skipped or missing.', iconStatus: 'skipped' },
  { state: 'mended', title: 'Fixed', description: 'These tests failed recently and now pass.', iconStatus: 'succeeded' },
];
/** Number of recent outcomes that are shown for each test. */
const MAX_OUTCOMES = 12;

export default function TestsPage() {
  const { data, error, reload } = useApi('/v1/tests', { interval: 15_000 });
  const showsAllBranches = currentRoute.use().query.get('branches') === 'all';
  useEffect(() => { document.title = 'Tests · Tenon'; }, []);
  if (!data) return error ? html`<${ErrorNotice} error=${error} reload=${reload} />` : html`<${Loading} />`;
  /** @type {Test[]} */
  const allTests = data.tests;
  const mainBranchTests = allTests.filter((test) => test.mainBranch);
  const tests = showsAllBranches ? allTests : mainBranchTests;
  const otherCount = allTests.length - mainBranchTests.length;
  return html`<h1>Tests</h1>
    ${otherCount > 0 && html`<p>${showsAllBranches ? html`<a href="/tests">Show only main branches</a>`
      : html`This page shows the main branches. <a href="/tests?branches=all">Also show ${pluralize(otherCount, 'test')} from other branches and pull requests</a>`}</p>`}
    ${otherCount > 0 && !tests.length && html`<div class="notice"><p>No tests have failed recently on a main branch.</p></div>`}
    ${!allTests.length && html`<div class="notice"><p>No tests have failed recently. To see the failed tests of a Task here, set its annotation${' '}
      <code>tenon.dev/test-reports</code> to the location of its test reports.</p></div>`}
    ${SECTIONS.map((section) => {
      const rows = tests.filter((test) => (test.state === 'broken' && test.notRun ? 'not-run' : test.state) === section.state);
      return rows.length > 0 && html`<section key=${section.state} aria-label=${section.title}>
        <h2>${section.title} <span class="muted">${rows.length}${section.description && ` · ${section.description}`}</span></h2>
        <ul class="table">${rows.map((test) => html`<${TestRow} key=${`${trendsUrl(test, test.pipeline)}/${test.task}/${test.name}`} test=${test} iconStatus=${section.iconStatus} />`)}</ul>
      </section>`;
    })}`;
}

/** @param {{ test: Test, iconStatus: string }} props */
function TestRow({ test, iconStatus }) {
  const lastFailedRun = test.outcomes.find((outcome) => outcome.status !== 'passed')?.run ?? test.sinceRun;
  const sourceLocation = test.file && `${test.file}${test.line ? `:${test.line}` : ''}`;
  return html`<li><a href=${buildPath('runs', lastFailedRun, test.task, '-')}>
    <${StatusIcon} status=${iconStatus} />
    <span class="name is-whole">${sanitize(test.name)}<small class="muted">${pipelineSource(test)} › ${sanitize(test.pipeline)} › ${sanitize(test.task)}</small></span>
    <span class="muted wide">${sanitize(test.message?.split('\n')[0])}${sourceLocation && html`<small>${sanitize(sourceLocation)}</small>`}</span>
    <span class="outcomes" title="Failed in ${test.failed} of ${test.runs} runs">
      ${test.outcomes.slice(0, MAX_OUTCOMES).reverse().map((outcome) => html`<i class="is-${outcome.status}" />`)}<span class="visually-hidden">failed in ${test.failed} of ${test.runs} runs</span></span>
    <span class="when"><${RelativeTime} time=${test.since} /></span></a></li>`;
}
