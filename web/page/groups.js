// Groups a list of runs by commit. This module does not use the DOM.

/** @typedef {import('./api.js').Run} Run */

/**
 * A run only moves up to its group by about this number of rows. Otherwise, the nightly runs of an unchanged commit
 * would displace all newer runs.
 */
const MAX_DISTANCE = 20;

/**
 * Returns the runs in the order of their groups. The first run of a commit has a heading, and `headingsBefore` counts
 * the headings of the earlier rows.
 * @param {Run[]} runs the newest first
 */
export function groupByCommit(runs) {
  /** @type {Run[][]} */
  const groups = [];
  /** @type {Map<string, { members: Run[], first: number, last: number }>} */
  const latest = new Map();
  for (const [index, run] of runs.entries()) {
    const key = run.commit ? [run.namespace, run.repository, run.commit, run.pullRequest].join() : run.id;
    let group = latest.get(key);
    if (!group || (index > group.first + MAX_DISTANCE && index > group.last + 1)) {
      group = { members: [], first: index, last: index };
      latest.set(key, group);
      groups.push(group.members);
    }
    group.members.push(run);
    group.last = index;
  }
  let headings = 0;
  return groups.flatMap((members) => members.map((run, index) => {
    const hasHeading = index === 0 && Boolean(run.commit);
    return { run, hasHeading, headingsBefore: hasHeading ? headings++ : headings };
  }));
}
