// The quotas page: each limit of each namespace, with its usage.

import { html } from './base.js';
import { Command, Pending, useApi, useDenialReason, useTitle } from './components.js';
import { sanitize } from './format.js';

/** @typedef {import('api').components['schemas']['Quota']} Quota */

/**
 * The display names of the resources that a quota can limit.
 * @type {Record<string, string>}
 */
const RESOURCE_LABELS = { pods: 'Running tasks', 'requests.cpu': 'CPU', 'requests.memory': 'Memory', 'count/pipelineruns.tekton.dev': 'Unfinished runs', 'requests.storage': 'Storage' };

export default function QuotasPage() {
  const response = useApi('/v1/quotas', { interval: 5000 });
  const canSet = !useDenialReason()('setQuota');
  useTitle('Quotas');
  if (!response.data) return html`<${Pending} ...${response} />`;
  /** @type {Quota[]} */
  const quotas = response.data.quotas;
  const rows = quotas.flatMap(({ namespace, name, limits }) => limits.map((limit) => html`<li key="${namespace}/${name}/${limit.resource}">
    <a><span></span><span class="name"><span class="muted">${sanitize(namespace)} / </span>${RESOURCE_LABELS[limit.resource] ?? limit.resource}</span>
      <span class="muted wide">${limit.holders && `Used by ${sanitize(limit.holders)}`}</span>
      <span class="load"><i style=${{ width: `${Math.min(100, limit.percent)}%` }} /></span>
      <span class="when figure">${limit.summary}</span></a></li>`));
  const warnings = quotas.flatMap(({ limits }) => limits.flatMap((limit) => limit.warning || []));
  return html`<h1>Quotas</h1>
    ${warnings.map((warning) => html`<div class="notice is-wait" key=${warning}><p>Warning: ${sanitize(warning)}.</p></div>`)}
    ${rows.length > 0 && html`<ul class="table">${rows}</ul>`}
    <div class="notice"><p>${!rows.length && html`<b>No quotas yet.</b> `}A quota limits the resources that the runs of a namespace can use at the same time.</p>
      ${canSet ? html`<${Command} text="tenon quotas set NAMESPACE --tasks 10" />` : html`<p>An operator of the cluster can change quotas.</p>`}</div>`;
}
