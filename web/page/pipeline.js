// Formats the identity of a pipeline: its namespace, repository and branch.

import { buildQuery } from './api.js';
import { sanitize } from './format.js';

/** @typedef {{ namespace: string, repository?: string | null, branch?: string | null, pullRequest?: number | null }} Source */

/**
 * Returns the origin of a pipeline for display, such as `team / shop / main` or `team / shop / pull request 7`.
 * @param {Source} source
 */
export function pipelineSource({ namespace, repository, branch, pullRequest }) {
  const revision = pullRequest ? `pull request ${pullRequest}` : branch?.replace(/^refs\/tags\//, 'tag ');
  return sanitize([namespace, repository, revision].filter(Boolean).join(' / '));
}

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
