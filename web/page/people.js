// The page for admins that lists the people who have signed in with single sign-on, and ends their access.

import { html, useState } from './base.js';
import { request } from './api.js';
import { RelativeTime } from './clocks.js';
import { Pending, SearchField, activeDialog, showToast, useApi, useTitle } from './components.js';
import { pluralize, sanitize } from './format.js';
import { buildPath } from './route.js';
import { describeGrants } from './signin.js';

/** @typedef {import('api').components['schemas']['Person']} Person */

/** Maximum number of rows. The filter finds the other people. */
const MAX_ROWS = 100;

export default function PeoplePage() {
  const response = useApi('/v1/people');
  const [filter, setFilter] = useState('');
  useTitle('People');
  if (!response.data) return html`<h1>People</h1><${Pending} ...${response} />`;
  /** @type {Person[]} */
  const people = response.data.people;
  if (!people.length) {
    return html`<h1>People</h1><div class="notice"><p><b>Nobody has signed in with single sign-on.</b> To offer it, start the coordinators with <code>--sign-in-config</code>.</p>
      <p>People can also sign in with <a href="/tokens">an API token</a>.</p></div>`;
  }
  const matches = people.filter((person) => `${person.name} ${describeGrants(person.grants)} ${person.groups}`.toLowerCase().includes(filter.toLowerCase()));
  return html`<h1>People</h1>
    <${SearchField} label="Filter by name, role or group" value=${filter} onInput=${setFilter} />
    <ul class="entries">${matches.slice(0, MAX_ROWS).map((person) => html`<${PersonRow} key=${person.id} person=${person} reload=${response.reload} />`)}</ul>
    <p class="muted foot" role="status">${matches.length > MAX_ROWS && `${MAX_ROWS} of `}${pluralize(matches.length, 'person', 'people')}. Roles come from the groups at the identity provider.</p>`;
}

/** @param {{ person: Person, reload: () => void }} props */
function PersonRow({ person, reload }) {
  const confirmRevocation = () => activeDialog.set({
    title: `End the access of ${sanitize(person.name)}?`,
    description: 'All sessions and personal tokens of this person stop working. To prevent a new sign-in, also change the groups at the identity provider.',
    confirmLabel: 'End access',
    isDestructive: true,
    onConfirm: async () => {
      await request(buildPath('v1', 'people', person.id), { method: 'DELETE' });
      showToast('Access ended');
      reload();
    },
  });
  return html`<li><span><b>${sanitize(person.name)}</b> · ${describeGrants(person.grants) || 'suspended'}<br />
      <small class="muted">${person.groups.length > 0 && `Groups: ${sanitize(person.groups.join(', '))} · `}${pluralize(person.sessions, 'session')} · ${pluralize(person.personalTokens, 'personal token')}
        ${person.lastSeenAt && html` · last seen <${RelativeTime} time=${person.lastSeenAt} />`}</small></span>
    <button onClick=${confirmRevocation}>End access</button></li>`;
}
