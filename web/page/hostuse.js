// Shows the hosts that an attempt with a list of hosts has tried to reach.

import { html } from './base.js';
import { sanitize } from './format.js';

/** @typedef {import('api').components['schemas']} Schemas */

/**
 * Lists the refused and the contacted hosts. The list is open if a host was refused.
 * @param {{ attempt?: Schemas['AttemptView'] }} props
 */
export function HostNotes({ attempt }) {
  if (!attempt?.hosts) return null;
  const { contacted = [], refused = [], truncated, recorded } = attempt.hosts;
  const counts = `${refused.length > 0 ? `${refused.length} refused, ` : ''}${contacted.length} contacted`;
  return html`<details class="caches hosts muted" open=${refused.length > 0}>
    <summary>Hosts: ${counts}${truncated ? ', and more that are not shown' : ''}</summary>
    <ul>
      ${refused.map(({ host = '', message = '' }) => html`<li><code>${sanitize(host)}</code> was refused: ${sanitize(message)}</li>`)}
      ${contacted.map((host) => html`<li><code>${sanitize(host)}</code> was contacted</li>`)}
    </ul>
    ${recorded && html`<p>Recorded annotation: <code>tenon.dev/allowed-hosts: "${sanitize(recorded.join(', ') || 'none')}"</code></p>`}
  </details>`;
}
