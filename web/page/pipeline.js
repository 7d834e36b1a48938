// Formats the names and addresses of repositories, pipelines and runs.

import { buildQuery } from './api.js';
import { sanitize } from './format.js';
import { buildPath } from './route.js';

/** @typedef {{ namespace: string, repository?: string | null, branch?: string | null, pullRequest?: number | null }} Source */

/**
 * Returns the URL of a repository's page, or of one of its tabs.
 * @param {string} name
 * @param {string} [tab]
 */
export const repositoryUrl = (name, tab) => buildPath('repositories', name) + (tab ? `/${tab}` : '');

/** @param {string} repository @param {number | string} number */
export const pullRequestUrl = (repository, number) => buildPath('repositories', repository, 'pulls', number);

/** @param {string} repository @param {string} commit */
export const commitUrl = (repository, commit) => buildPath('repositories', repository, 'commits', commit);

/**
 * Returns the name of a run that commands also accept, such as `shop/ci #12`.
 * @param {{ name: string, displayName?: string }} run
 */
export const runLabel = ({ name, displayName }) => sanitize(displayName || name);

/**
 * Like `runLabel`, but adds the namespace to a name that does not contain a repository.
 * @param {{ name: string, displayName?: string, namespace: string }} run
 */
export const qualifiedRunLabel = (run) => (runLabel(run).includes('/') ? '' : `${sanitize(run.namespace)} / `) + runLabel(run);

/**
 * Returns the title of a run's pull request or commit, or the name of a run that has neither.
 * @param {import('./api.js').Run} run
 */
export const runTitle = (run) => sanitize(run.title || run.commitTitle) || runLabel(run);

/**
 * Returns the branch, tag or pull request of a pipeline for display.
 * @param {Source} source
 */
export const formatRevision = ({ branch, pullRequest }) => sanitize(pullRequest ? `pull request ${pullRequest}` : branch?.replace(/^refs\/tags\//, 'tag '));

/**
 * Returns the origin of a pipeline for display, such as `team / shop / main` or `team / shop / pull request 7`.
 * @param {Source} source
 */
export const pipelineSource = (source) => sanitize([source.namespace, source.repository, formatRevision(source)].filter(Boolean).join(' / '));

/**
 * Returns the URL of a pipeline's trends page. The URL also serves as a unique key for the pipeline.
 * @param {Source} source
 * @param {string} name
 */
export function trendsUrl({ namespace, repository, branch, pullRequest }, name) {
  // The repository and the branch are included even if they are empty, because an omitted filter matches any value.
  const exactFilters = new URLSearchParams({ repository: repository ?? '', branch: branch ?? '' });
  return `/trends${buildQuery({ namespace, pipeline: name, pullRequest: pullRequest ?? undefined })}&${exactFilters}`;
}
