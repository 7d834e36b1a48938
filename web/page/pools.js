// The list of agent pools on the page of agents.

import { html } from './base.js';
import { ErrorNotice, currentUser, useApi } from './components.js';
import { formatClockTime, pluralize, sanitize } from './format.js';

/** @typedef {import('api').components['schemas']['PoolTokenInfo']} PoolToken */

/** The label that contains the name of an agent's pool. */
const POOL_LABEL = 'tenon.dev/pool';

/** Lists the pools that have agents or an active token. Shows nothing if the user may not list pools. */
export function PoolList() {
  const user = currentUser.use();
  // Only clusters with authentication have pools, and only their users have names.
  const { data, error, reload } = useApi(user?.name && !user.mayNot.listPoolTokens ? '/v1/pool-tokens' : '', { interval: 5000 });
  /** @type {PoolToken[]} */
  const tokens = data?.tokens ?? [];
  const names = new Set(tokens.filter((token) => token.state === 'active' || token.agents.length).map((token) => token.pool));
  if (!names.size && !error) return null;
  return html`<section aria-labelledby="pools"><h2 id="pools">Pools</h2>
    ${data
      ? html`<ul class="table">${[...names].map((name) => html`<${PoolRow} key=${name} name=${name} tokens=${tokens.filter((token) => token.pool === name)} />`)}</ul>`
      : html`<${ErrorNotice} error=${error} reload=${reload} />`}</section>`;
}

/** @param {{ name: string, tokens: PoolToken[] }} props the tokens of the pool, with the oldest first */
function PoolRow({ name, tokens }) {
  // The newest token defines the limits of a pool. A revoked token only counts if there is no other.
  const { maxAgents, labels } = tokens.findLast((token) => token.state !== 'revoked') ?? tokens[tokens.length - 1];
  const agentCount = tokens.reduce((sum, token) => sum + token.agents.length, 0);
  const expiry = tokens.filter((token) => token.state === 'active').map((token) => token.expiresAt).sort().at(-1);
  const details = [
    ...Object.entries(labels).filter(([key]) => key !== POOL_LABEL).map(([key, value]) => sanitize(`${key}=${value}`)),
    expiry ? `token expires ${formatClockTime(expiry)}` : 'no active token, so no new agents can join',
  ];
  return html`<li><a><span></span><span class="name">${sanitize(name)}</span>
    <span class="muted wide">${details.join(' · ')}</span>
    <span class="load"><i style=${{ width: `${Math.min(100, (100 * agentCount) / maxAgents)}%` }} /></span>
    <span class="when figure">${agentCount} of ${pluralize(maxAgents, 'agent')}</span></a></li>`;
}
