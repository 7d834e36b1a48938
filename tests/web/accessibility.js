// Checks the accessibility of a page with axe.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';

const AXE_SOURCE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');
const WCAG_TAGS = ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa'];

/** Runs axe with the given options, and describes up to three elements for each violated rule. */
async function findViolations(page, options = {}) {
  // The Content Security Policy blocks script tags, but not `evaluate`.
  if (!await page.evaluate(() => 'axe' in globalThis)) await page.evaluate(AXE_SOURCE);
  return page.evaluate(async (options) => {
    // Without `resultTypes`, axe also computes a selector for each element that passes.
    const { violations } = await globalThis.axe.run(document, { ...options, resultTypes: ['violations'] });
    return violations.flatMap(({ id, nodes }) => nodes.slice(0, 3).map((node) => `${id}: ${node.html} ${node.failureSummary}`));
  }, options);
}

/** Returns the violations of the WCAG A and AA rules on a page. */
export const findWcagViolations = (page) => findViolations(page, { runOnly: WCAG_TAGS });

/** Asserts that a page fits the screen, and passes the default rules of axe. */
export async function assertUsable(page) {
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${page.url()} is wider than the screen`);
  const violations = await findViolations(page);
  assert.deepEqual(violations, [], [page.url(), ...violations].join('\n'));
}
