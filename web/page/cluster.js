// The cluster page: all coordinators and the store for files, as reported by the coordinator that serves the page.

import { html, useEffect } from './base.js';
import { ErrorNotice, Loading, useApi } from './components.js';
import { formatCount, pluralize, sanitize } from './format.js';
import { StatusIcon } from './states.js';

/** @typedef {import('api').components['schemas']['ClusterStatus']} ClusterStatus */

/** @type {Record<string, string>} */
const STORAGE_STATES = { available: 'Available', 'read-only': 'Accepts no files', unavailable: 'Unavailable' };

/** @param {{ storage: import('api').components['schemas']['Storage'] }} props */
function StorageSection({ storage }) {
  const lost = Object.entries({ claim: storage.lost?.claims, artifact: storage.lost?.artifacts, 'cached task': storage.lost?.cachedTasks })
    .flatMap(([noun, count]) => (count ? [pluralize(count, noun)] : []));
  const facts = [['State', STORAGE_STATES[storage.state] ?? storage.state], ['Location', storage.url || 'The disks of the coordinators']];
  return html`<section aria-label="File store"><h2>File store</h2>
    ${storage.problem && html`<div class="notice is-bad"><p>This coordinator cannot store files, because ${sanitize(storage.problem)}</p>
      ${storage.url && html`<p>Tasks that need the store wait in the <a href="/queue">queue</a>, and start when it has recovered.</p>`}</div>`}
    ${lost.length > 0 && html`<div class="notice is-bad"><p>Files are lost: ${lost.join(', ')}.</p></div>`}
    <dl class="values">${facts.map(([name, value]) => html`<div><dt>${name}</dt><dd>${sanitize(value)}</dd></div>`)}</dl></section>`;
}

export default function ClusterPage() {
  const { data, error, reload } = useApi('/v1/cluster', { interval: 3000 });
  useEffect(() => { document.title = 'Coordinators · Tenon'; }, []);
  if (!data) return error ? html`<${ErrorNotice} error=${error} reload=${reload} />` : html`<${Loading} />`;
  /** @type {ClusterStatus} */
  const cluster = data;
  // Behind a proxy, the browser may be unable to reach the addresses of the coordinators.
  const isDirect = cluster.members.some((member) => member.url === location.origin);
  const canOpen = (/** @type {string} */ url) => isDirect && /^https?:/.test(url);
  return html`<h1>Coordinators</h1>
    ${!cluster.ready && html`<div class="notice is-bad"><p>This coordinator is not ready: ${sanitize(cluster.notReadyBecause)}</p></div>`}
    <ul class="table">${cluster.members.map((member) => html`<li key=${member.id}><a href=${canOpen(member.url) && !member.unreachable ? `${member.url}/cluster` : undefined} rel="noopener">
      <${StatusIcon} status=${member.unreachable ? 'lost' : member.files?.state === 'failed' ? 'failed' : 'succeeded'} />
      <span class="name">${sanitize(member.name)}</span>
      <span class="muted wide">${member.id === cluster.leader ? 'leader' : member.role}${member.id === cluster.node ? ', serves this page' : ''}${member.unreachable && ', does not answer'}${member.files?.state === 'failed' && ', cannot store files'}</span>
      <span class="when">${sanitize(member.url)}</span></a></li>`)}</ul>
    ${cluster.storage && html`<${StorageSection} storage=${cluster.storage} />`}
    <h2>Details</h2>
    <dl class="values">${[['Active runs', formatCount(cluster.activeRuns)], ['Connected agents', formatCount(cluster.agents.length)], ['Events', formatCount(cluster.lastSeq)], ['Version', cluster.software]]
      .map(([name, value]) => html`<div><dt>${name}</dt><dd>${sanitize(value)}</dd></div>`)}</dl>`;
}
