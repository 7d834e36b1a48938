// The page for admins that shows the audit log, newest first.

import { html } from './base.js';
import { buildQuery } from './api.js';
import { PLAIN_TEXT, Pending, useApi, useTitle } from './components.js';
import { formatClockTime, sanitize } from './format.js';
import { currentRoute, navigate } from './route.js';
import { StatusBadge } from './states.js';

/** @typedef {import('api').components['schemas']} Schemas */

const PAGE_SIZE = 100;
/** The port of a client behind a reverse proxy is recorded as 0. */
const UNKNOWN_PORT = /:0$/;

export default function AuditPage() {
  const { query } = currentRoute.use();
  const [who, what, refused, until] = ['who', 'what', 'refused', 'until'].map((name) => query.get(name) ?? '');
  const filters = { who, what, refused };
  const response = useApi(`/v1/audit${buildQuery({ ...filters, until, limit: PAGE_SIZE })}`);
  useTitle('Audit log');
  const search = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    navigate(`/audit${buildQuery({ who: String(form.get('who')).trim(), what: String(form.get('what')).trim(), refused: form.has('refused') })}`);
    response.reload();
  };
  return html`<h1>Audit log</h1>
    <form class="filters" role="search" key=${buildQuery(filters)} onSubmit=${search}>
      <input name="who" type="search" placeholder="Who" aria-label="Who" defaultValue=${who} ...${PLAIN_TEXT} />
      <input name="what" type="search" placeholder="Action or object" aria-label="Action or object" defaultValue=${what} ...${PLAIN_TEXT} />
      <label class="choice"><input name="refused" type="checkbox" defaultChecked=${Boolean(refused)} /><span>Only refused</span></label>
      <button type="submit">Search</button></form>
    ${response.data ? html`<${Entries} log=${response.data} filters=${filters} isFiltered=${query.size > 0} />` : html`<${Pending} ...${response} />`}`;
}

/** @param {{ log: Schemas['AuditResponse'], filters: Record<string, string>, isFiltered: boolean }} props */
function Entries({ log: { entries, missing }, filters, isFiltered }) {
  return html`
    ${missing.length > 0 && html`<div class="notice is-wait"><p>The entries of ${sanitize(missing.join(', '))} are missing, because no answer arrived.</p></div>`}
    ${!entries.length && html`<div class="notice"><p>${isFiltered ? html`No entries match. <a href="/audit">Show the newest entries</a>` : 'No entries yet. Requests that change something appear here.'}</p></div>`}
    <ul class="table">${entries.toReversed().map((entry) => html`<li><a>
      <${StatusBadge} status=${entry.outcome === 'ok' ? 'succeeded' : 'failed'} short=${true} />
      <span class="name is-whole">${sanitize(entry.what).replace('tenon.control.v1.', '')}<small class="muted">${sanitize([entry.about, entry.outcome !== 'ok' && entry.outcome].filter(Boolean).join(' · '))}</small></span>
      <span class="wide">${sanitize(entry.who)}<small class="muted">${sanitize([entry.from && `from ${entry.from.replace(UNKNOWN_PORT, '')}`, `on ${entry.node}`].filter(Boolean).join(' '))}</small></span>
      <time class="when" dateTime=${entry.time} title=${entry.time}>${formatClockTime(entry.time)}</time></a></li>`)}</ul>
    ${entries.length === PAGE_SIZE && html`<p class="foot"><a href="/audit${buildQuery({ ...filters, until: entries[0].time })}">Older entries</a></p>`}`;
}
