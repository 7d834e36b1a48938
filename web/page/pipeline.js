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

/**
 * Returns the pipeline and number of a run, such as `ci #12`, or the name of a run that has no number.
 * @param {{ name: string, pipelineName?: string, number?: number | null }} run
 */
export const runLabel = ({ name, pipelineName, number }) => sanitize(number ? `${pipelineName} #${number}` : name);

/**
 * Returns the title of a run's pull request or commit, or the name of a run that has neither.
 * @param {import('./api.js').Run} run
 */
export const runTitle = (run) => sanitize(run.title || run.commitTitle || run.name);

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
