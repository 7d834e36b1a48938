// The triggers page: webhook deliveries, schedules and repositories. It also shows why a delivery did not start a run.

import { html, useEffect, useRef } from './base.js';
import { post, request } from './api.js';
import { RelativeTime } from './clocks.js';
import { ActionButton, DenialReasons, ErrorNotice, Loading, activeDialog, showToast, useApi } from './components.js';
import { formatClockTime, sanitize } from './format.js';
import { formatBranch } from './origin.js';
import { RepositoryEntry, RepositoryForm, describeDelivery } from './repositories.js';
import { buildPath, navigate } from './route.js';
import { SERVER_REQUEST } from './start.js';
import { StatusIcon } from './states.js';

/** @typedef {import('api').components['schemas']} Schemas */

export default function TriggersPage() {
  const deliveriesResult = useApi('/v1/deliveries', { interval: 5000 });
  const repositoriesResult = useApi('/v1/repositories', { interval: 15_000 });
  const schedulesResult = useApi('/v1/schedules', { interval: 15_000 });
  const wasEmpty = useRef(false);
  useEffect(() => { document.title = 'Triggers · Tenon'; }, []);
  const results = [schedulesResult, repositoriesResult, deliveriesResult];
  const reload = () => results.forEach((result) => result.reload());
  const error = results.find((result) => result.error && !result.data)?.error;
  if (error) return html`<${ErrorNotice} error=${error} reload=${reload} />`;
  if (!results.every((result) => result.data)) return html`<${Loading} />`;
  const [schedules, repositories, deliveries] = [schedulesResult.data.schedules, repositoriesResult.data.repositories, deliveriesResult.data.deliveries];
  // The form stays open after the first repository was added, because it shows the result.
  wasEmpty.current ||= !repositories.length;
  return html`<h1>Triggers</h1>
    ${repositories.length > 0 && html`<h2>Repositories</h2>
      <ul class="entries">${repositories.map((/** @type {Schemas['Repository']} */ repository) => html`<${RepositoryEntry} key=${repository.name} repository=${repository} />`)}</ul>`}
    <details class="add-repository" open=${wasEmpty.current}><summary>Add a repository</summary><${RepositoryForm} reload=${reload} /></details>
    <h2>Webhook deliveries</h2>
    ${deliveries.length
      ? html`<ul class="table">${deliveries.map((/** @type {Schemas['Delivery']} */ delivery) => html`<${DeliveryRow} key=${delivery.id} delivery=${delivery} reload=${reload} />`)}</ul>`
      : html`<p class="muted">No deliveries yet.</p>`}
    <h2>Schedules</h2>
    ${schedules.length
      ? html`<ul class="table">${schedules.map((/** @type {Schemas['Schedule']} */ schedule) => html`<${ScheduleRow} key=${`${schedule.namespace}/${schedule.name}`} schedule=${schedule} reload=${reload} />`)}</ul>`
      : html`<p class="muted">No schedules yet. To add a schedule, run <code>tenon schedules add "0 3 * * *" -f nightly.yaml</code></p>`}
    <${DenialReasons} operations=${['addRepository', 'repeatDelivery', 'pauseSchedule']} />`;
}

/**
 * The content of a table row, which links to a run if `run` is set.
 * @param {{ run?: string, children?: any }} props
 */
const RunLink = ({ run, children }) => html`<a href=${run ? buildPath('runs', run) : undefined}>${children}</a>`;

/** @param {{ delivery: Schemas['Delivery'], reload: () => void }} props */
function DeliveryRow({ delivery, reload }) {
  const run = delivery.runs.find((entry) => entry.run)?.run;
  const failure = delivery.runs.find((entry) => entry.failed);
  const iconStatus = failure ? 'failed' : delivery.state === 'waiting' ? 'waiting' : run ? 'succeeded' : 'skipped';
  const confirmRedelivery = () => activeDialog.set({
    title: `Redeliver ${sanitize(delivery.what)} in ${sanitize(delivery.repository)}?`,
    description: 'The event is processed again and starts new runs.',
    confirmLabel: 'Redeliver',
    onConfirm: async () => { await post(`/v1/deliveries/${encodeURIComponent(delivery.id)}/repeat`); reload(); showToast('Redelivered'); },
  });
  return html`<li><${RunLink} run=${run}><${StatusIcon} status=${iconStatus} />
      <span class="name"><span class="muted">${sanitize(delivery.repository)} / </span>${sanitize(delivery.what)}</span>
      <span class="muted wide">${describeDelivery(delivery)}</span>
      <span class="when"><${RelativeTime} time=${delivery.receivedAt} /></span><//>
    <span class="buttons"><${ActionButton} for="repeatDelivery" onClick=${confirmRedelivery}>Redeliver<//></span></li>`;
}

/** @param {{ schedule: Schemas['Schedule'], reload: () => void }} props */
function ScheduleRow({ schedule, reload }) {
  const operation = schedule.paused ? 'resume' : 'pause';
  const toggle = async () => {
    await post(`/v1/schedules/${encodeURIComponent(schedule.namespace)}/${encodeURIComponent(schedule.name)}/${operation}`);
    reload();
  };
  const confirmToggle = () => activeDialog.set({
    title: `${schedule.paused ? 'Resume' : 'Pause'} ${sanitize(schedule.namespace)} / ${sanitize(schedule.name)}?`, confirmLabel: schedule.paused ? 'Resume' : 'Pause', onConfirm: toggle,
  });
  const confirmStart = () => activeDialog.set({
    title: `Start ${sanitize(schedule.namespace)} / ${sanitize(schedule.name)} now?`,
    description: 'The planned times do not change.',
    confirmLabel: 'Start',
    onConfirm: async () => {
      const response = await request(buildPath('v1', 'schedules', schedule.namespace, schedule.name, 'start'), { ...SERVER_REQUEST, method: 'POST', body: {} });
      navigate(buildPath('runs', (await response.json()).id));
    },
  });
  const source = schedule.repository && ` · ${sanitize(schedule.pipeline)} of ${sanitize(schedule.repository)}, ${formatBranch(schedule.gitRef) || 'main branch'}`;
  return html`<li><${RunLink} run=${schedule.lastRun}><${StatusIcon} status=${schedule.paused ? 'held' : schedule.message ? 'failed' : 'waiting'} />
      <span class="name"><span class="muted">${sanitize(schedule.namespace)} / </span>${sanitize(schedule.name)}</span>
      <span class="muted wide"><code>${sanitize(schedule.cron)}</code> ${sanitize(schedule.zone)}${source}${schedule.message && ` · ${sanitize(schedule.message)}`}</span>
      <span class="when">${schedule.paused ? 'paused' : schedule.nextAt ? `next run ${formatClockTime(schedule.nextAt)}` : 'no next run'}</span><//>
    <span class="buttons"><${ActionButton} for="startSchedule" onClick=${confirmStart}>Start now<//>
      <${ActionButton} for="${operation}Schedule" onClick=${confirmToggle}>${schedule.paused ? 'Resume' : 'Pause'}<//></span></li>`;
}
