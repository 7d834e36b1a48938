// The schedules of the cluster or of one repository, with buttons that start and pause them.

import { html } from './base.js';
import { SERVER_REQUEST, buildQuery, post, request } from './api.js';
import { ActionButton, Command, DenialReasons, Pending, WithCode, activeDialog, useApi, useTitle } from './components.js';
import { formatClockTime, sanitize } from './format.js';
import { formatBranch } from './origin.js';
import { buildPath, navigate } from './route.js';
import { StatusIcon } from './states.js';

/** @typedef {import('api').components['schemas']} Schemas */

/** @param {{ repository?: Schemas['RepositorySummary'] }} props */
export default function SchedulesPage({ repository }) {
  const response = useApi(`/v1/schedules${buildQuery({ namespace: repository?.namespace })}`, { interval: 15_000 });
  useTitle(repository ? '' : 'Schedules');
  if (!response.data) return html`<${Pending} ...${response} />`;
  /** @type {Schemas['Schedule'][]} */
  const all = response.data.schedules;
  const schedules = all.filter((schedule) => !repository || schedule.repository === repository.name);
  return html`${repository ? html`<h2>Schedules</h2>` : html`<h1>Schedules</h1>`}
    ${schedules.length > 0 && html`<ul class="table">${schedules.map((schedule) => html`
      <${ScheduleRow} key="${schedule.namespace}/${schedule.name}" schedule=${schedule} reload=${response.reload} />`)}</ul>
      <${DenialReasons} namespace=${repository?.namespace} operations=${['pauseSchedule']} />`}
    <div class="notice"><p>${!schedules.length && html`<b>No schedules yet.</b> `}To start a pipeline every night, add this annotation to its file in <code>.tekton/</code> on the main branch:</p>
      <${Command} text=${'tenon.dev/schedule: "0 3 * * *"'} />
      ${!repository && html`<p>Without a repository, use this command:</p><${Command} text=${'tenon schedules add "0 3 * * *" -f nightly.yaml'} />`}</div>`;
}

/** @param {{ schedule: Schemas['Schedule'], reload: () => void }} props */
function ScheduleRow({ schedule, reload }) {
  const { namespace, name, paused } = schedule;
  const path = buildPath('v1', 'schedules', namespace, name);
  const [operation, label] = paused ? ['resume', 'Resume'] : ['pause', 'Pause'];
  const confirmToggle = () => activeDialog.set({
    title: `${label} ${sanitize(namespace)} / ${sanitize(name)}?`,
    confirmLabel: label,
    onConfirm: () => post(`${path}/${operation}`).then(reload),
  });
  const confirmStart = () => activeDialog.set({
    title: `Start ${sanitize(namespace)} / ${sanitize(name)} now?`,
    description: 'The planned times do not change.',
    confirmLabel: 'Start',
    onConfirm: async () => {
      const response = await request(`${path}/start`, { ...SERVER_REQUEST, method: 'POST', body: {} });
      navigate(buildPath('runs', (await response.json()).id));
    },
  });
  const source = schedule.listener ? ` · listener ${sanitize(schedule.listener)}` : schedule.repository && ` · ${sanitize(schedule.pipeline)} of ${sanitize(schedule.repository)}, ${formatBranch(schedule.gitRef) || 'main branch'}`;
  return html`<li><a href=${schedule.lastRun ? buildPath('runs', schedule.lastRun) : undefined}><${StatusIcon} status=${paused ? 'held' : schedule.message ? 'failed' : 'waiting'} />
      <span class="name is-whole"><span class="muted">${sanitize(namespace)} / </span>${sanitize(name)}</span>
      <span class="muted wide"><code>${sanitize(schedule.cron)}</code> ${sanitize(schedule.zone)}${source}${schedule.file && ` · declared in ${sanitize(schedule.file)}`}
        ${schedule.message && html`<span class="outcome"><span class="problem"><${WithCode} text=${sanitize(schedule.message)} /></span></span>`}</span>
      <span class="when">${paused ? 'paused' : schedule.nextAt ? `next run ${formatClockTime(schedule.nextAt)}` : 'no next run'}</span></a>
    <span class="buttons"><${ActionButton} for="startSchedule" namespace=${namespace} onClick=${confirmStart}>Start now<//>
      <${ActionButton} for="${operation}Schedule" namespace=${namespace} onClick=${confirmToggle}>${label}<//></span></li>`;
}
