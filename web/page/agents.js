// The list of agents, with unhealthy agents first, and the page of a single agent.

import { html, useEffect } from './base.js';
import { post, request } from './api.js';
import { Duration, RelativeTime } from './clocks.js';
import { ActionButton, DenialReasons, ErrorNotice, Loading, NotFound, activeDialog, currentUser, showToast, useApi } from './components.js';
import { formatBytes, pluralize, sanitize } from './format.js';
import { formatRevision, qualifiedRunLabel } from './pipeline.js';
import { PoolList } from './pools.js';
import { buildPath, currentRoute, navigate } from './route.js';
import { StatusIcon } from './states.js';
import { findAttempt, findTask, matrixLabel } from './tasks.js';

/** @typedef {import('api').components['schemas']['Agent']} Agent */

/**
 * The label, the status for the icon, and the sort position of each agent state.
 * @type {Record<string, [string, string, number]>}
 */
const AGENT_STATES = {
  down: ['Unreachable', 'lost', 0],
  'not-ready': ['Not ready', 'failed', 1],
  draining: ['Draining', 'held', 2],
  cordoned: ['Cordoned', 'held', 3],
  drained: ['Drained', 'held', 4],
  up: ['Up', 'succeeded', 5],
  stopped: ['Stopped', 'skipped', 6],
};
const describeState = (/** @type {string} */ state) => AGENT_STATES[state] ?? [state, 'skipped', 7];

/** Returns the space on the agent's fullest disk, or an empty string if it is unknown. */
const describeDisk = (/** @type {Agent} */ agent) => (agent.diskTotalBytes ? `${formatBytes(agent.diskFreeBytes ?? 0)} of ${formatBytes(agent.diskTotalBytes)} free` : '');

export default function AgentsPage() {
  const { parts } = currentRoute.use();
  return parts[0] ? html`<${AgentDetails} name=${parts[0]} />` : html`<${AgentList} />`;
}

function AgentList() {
  const { data, error, reload } = useApi('/v1/agents', { interval: 3000 });
  useEffect(() => { document.title = 'Agents · Tenon'; }, []);
  if (!data) return error ? html`<${ErrorNotice} error=${error} reload=${reload} />` : html`<${Loading} />`;
  /** @type {Agent[]} */
  const agents = [...data.agents].sort((a, b) => describeState(a.state)[2] - describeState(b.state)[2]);
  const busy = agents.reduce((sum, agent) => sum + agent.running, 0);
  const slots = agents.filter((agent) => agent.state === 'up').reduce((sum, agent) => sum + agent.slots, 0);
  return html`<h1>Agents</h1>
    ${agents.length
      ? html`<ul class="table">${agents.map((agent) => html`<${AgentRow} key=${agent.name} agent=${agent} />`)}</ul>
        <p class="muted foot">${pluralize(agents.length, 'agent')}, ${busy} of ${pluralize(slots, 'slot')} in use</p>`
      : html`<div class="notice"><p>No agents yet. To start an agent, run <code>tenon agent --server ${location.origin}</code></p></div>`}
    <${PoolList} />`;
}

/** @param {{ agent: Agent }} props */
function AgentRow({ agent }) {
  const [label, iconStatus] = describeState(agent.state);
  const usedPercent = agent.slots ? Math.min(100, (100 * agent.running) / agent.slots) : 0;
  return html`<li><a href=${buildPath('agents', agent.name)}>
    <${StatusIcon} status=${iconStatus} /><span class="name">${sanitize(agent.name)}</span>
    <span class="muted wide">${label}${agent.notReadyBecause && `: ${sanitize(agent.notReadyBecause)}`}${describeDisk(agent) && ` · disk: ${describeDisk(agent)}`}</span>
    <span class="load" title="${agent.running} of ${agent.slots} slots"><i style=${{ width: `${usedPercent}%` }} /></span>
    <span class="when figure">${agent.running} of ${agent.slots}</span></a></li>`;
}

/**
 * Shows a task of an agent with its repository and run. Until the run is loaded, the row has the name of the TaskRun.
 * @param {{ attempt: import('api').components['schemas']['AgentAttempt'] }} props
 */
function AttemptRow({ attempt }) {
  /** @type {import('./tasks.js').RunTasks | undefined} */
  const view = useApi(buildPath('v1', 'runs', attempt.runId, 'tasks')).data;
  const { task, run } = (view && findTask(view, attempt.taskRun)) ?? {};
  const taskName = task ? task.name + (task.matrix && run ? ` (${matrixLabel(run)})` : '') : attempt.taskRun;
  const facts = [view && formatRevision(view.run), view?.run.title || view?.run.commitTitle, attempt.attempt > 1 && `attempt ${attempt.attempt}`];
  return html`<li><a href=${buildPath('runs', attempt.runId, attempt.taskRun, '-')}><${StatusIcon} status="running" />
    <span class="name is-whole">${view && `${qualifiedRunLabel(view.run)} › `}${sanitize(taskName)}</span>
    <span class="muted wide">${sanitize(facts.filter(Boolean).join(' · '))}</span>
    <span class="when"><${Duration} from=${findAttempt(run)?.startedAt} /></span></a></li>`;
}

/** @param {{ name: string }} props */
function AgentDetails({ name }) {
  const user = currentUser.use();
  // The list of agents is open to the members of a team, but does not contain the tasks.
  const isReduced = Boolean(user?.mayNot.getAgent);
  const apiPath = buildPath('v1', 'agents', name);
  const { data, error, reload } = useApi(user ? (isReduced ? '/v1/agents' : apiPath) : '', { interval: 3000 });
  useEffect(() => { document.title = `${sanitize(name)} · Tenon`; }, [name]);
  if (!data) return error ? html`<${ErrorNotice} error=${error} reload=${reload} />` : html`<${Loading} />`;
  /** @type {Agent | undefined} */
  const agent = isReduced ? data.agents.find((/** @type {Agent} */ candidate) => candidate.name === name) : data;
  if (!agent) return html`<${NotFound} text="There is no agent named ${sanitize(name)}." />`;
  const [label, iconStatus] = describeState(agent.state);
  const taskSummary = agent.running ? `${pluralize(agent.running, 'task')} ${agent.running === 1 ? 'is' : 'are'} running on this agent.` : 'No tasks are running on this agent.';
  const createHandler = (/** @type {string} */ operation) => async () => { await post(`${apiPath}/${operation}`); reload(); showToast(`Agent ${operation}ed`); };
  const drain = () => activeDialog.set({
    title: `Drain ${sanitize(name)}?`,
    description: `${taskSummary} The agent will not accept new tasks. Tasks that are still running at the deadline restart on another agent.`,
    input: 'Deadline, such as 10m (leave empty to wait until all tasks finish)',
    confirmLabel: 'Drain',
    onConfirm: async (_, deadline) => {
      await post(`${apiPath}/drain${deadline ? `?deadline=${encodeURIComponent(deadline)}` : ''}`);
      reload();
    },
  });
  const remove = () => activeDialog.set({
    title: `Remove ${sanitize(name)} from the fleet?`, confirmLabel: 'Remove', isDestructive: true,
    onConfirm: async () => { await request(apiPath, { method: 'DELETE' }); navigate('/agents'); },
  });
  const canCordon = ['up', 'not-ready'].includes(agent.state);
  const details = [
    ['Slots', `${agent.running} of ${agent.slots} in use`],
    agent.cpuMillis && ['CPU', `${agent.cpuMillisUsed / 1000} of ${agent.cpuMillis / 1000} requested`],
    agent.memoryBytes && ['Memory', `${formatBytes(agent.memoryBytesUsed)} of ${formatBytes(agent.memoryBytes)} requested`],
    describeDisk(agent) && ['Disk', describeDisk(agent)],
    ['Backends', agent.backends.join(', ')],
    agent.taints.length && ['Taints', agent.taints.join(', ')],
    agent.drainDeadline && ['Drain deadline', agent.drainDeadline],
    ['Version', agent.software],
    ...Object.entries(agent.labels),
  ].filter(Boolean);
  return html`<h1><${StatusIcon} status=${iconStatus} /> ${sanitize(agent.name)} <span class="muted">${label}</span></h1>
    ${agent.notReadyBecause && html`<div class="notice is-bad"><p>${sanitize(agent.notReadyBecause)}</p></div>`}
    ${!isReduced && html`<p class="buttons start">
      ${canCordon && html`<${ActionButton} for="cordonAgent" onClick=${() => activeDialog.set({ title: `Cordon ${sanitize(name)}?`, description: `${taskSummary} The agent will finish running tasks, but will not accept new ones.`, confirmLabel: 'Cordon', onConfirm: createHandler('cordon') })}>Cordon<//>
        <${ActionButton} for="drainAgent" onClick=${drain}>Drain<//>`}
      ${['cordoned', 'draining', 'drained'].includes(agent.state) && html`<${ActionButton} for="uncordonAgent" kind="strong" onClick=${() => activeDialog.set({ title: `Uncordon ${sanitize(name)}?`, description: 'The agent will accept new tasks again.', confirmLabel: 'Uncordon', onConfirm: createHandler('uncordon') })}>Uncordon<//>`}
      ${['down', 'stopped', 'drained'].includes(agent.state) && html`<${ActionButton} for="removeAgent" onClick=${remove}>Remove<//>`}
      <${DenialReasons} operations=${['drainAgent']} />
    </p>`}
    <h2>Running tasks</h2>
    ${agent.attempts.length
      ? html`<ul class="table">${agent.attempts.map((attempt) => html`<${AttemptRow} key=${`${attempt.runId} ${attempt.taskRun} ${attempt.attempt}`} attempt=${attempt} />`)}</ul>`
      : html`<p class="muted">${taskSummary}</p>`}
    <h2>Details</h2>
    <dl class="values">${details.map((detail) => html`<div><dt>${sanitize(/** @type {any} */ (detail)[0])}</dt><dd>${sanitize(/** @type {any} */ (detail)[1])}</dd></div>`)}</dl>
    ${['down', 'stopped'].includes(agent.state) && html`<p class="muted">Last seen <${RelativeTime} time=${agent.seenAt} /></p>`}`;
}
