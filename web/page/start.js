// The tab of a repository that lists its pipelines, with the form that starts one for a branch or tag.

import { html, useEffect, useState } from './base.js';
import { createIdempotencyKey } from './actions.js';
import { SERVER_REQUEST, buildQuery, request, toApiError } from './api.js';
import { ErrorNotice, Loading, currentUser, useDenialReason } from './components.js';
import { sanitize } from './format.js';
import { formatBranch } from './origin.js';
import { repositoryUrl, runTitle } from './pipeline.js';
import { RefRow } from './refs.js';
import { buildPath, navigate } from './route.js';

/** @typedef {import('api').components['schemas']} Schemas */
/** @typedef {import('./api.js').ApiError} ApiError */

/** @param {{ details: Schemas['RepositoryDetails'], repository: Schemas['RepositorySummary'] }} props */
export default function PipelinesTab({ details: { pipelineNames, branches, tags, pullRequests }, repository: { name, namespace, pipelines } }) {
  const denialReason = useDenialReason(namespace)('startRepositoryRun');
  const user = currentUser.use();
  const newestFirst = [...branches, ...tags, ...pullRequests].flatMap((ref) => ref.runs).sort((a, b) => (a.id < b.id ? 1 : -1));
  const rows = pipelineNames.map((pipeline) => {
    const run = pipelines.find((candidate) => candidate.name === pipeline)?.run ?? newestFirst.find((candidate) => candidate.pipelineName === pipeline);
    return html`<${RefRow} key=${pipeline} heading=${pipeline} href=${repositoryUrl(name) + buildQuery({ pipeline })} runs=${run ? [run] : []}
      facts=${run ? `${formatBranch(run.branch)} · ${runTitle(run)}` : 'No recent runs'} />`;
  });
  return html`${rows.length > 0 && html`<h2>Pipelines</h2><ul class="refs">${rows}</ul>`}
    <h2>Start a pipeline</h2>
    ${denialReason ? html`<p class="muted">You cannot start pipelines: ${denialReason}.</p>` : user && html`<${StartForm} repository=${name} usual=${pipelines.map((pipeline) => pipeline.name)} />`}`;
}

/**
 * Lets the user choose a branch or tag, and shows its pipelines.
 * @param {{ repository: string, usual: string[] }} props `usual` are the pipelines that have run on the main branch
 */
function StartForm({ repository, usual }) {
  // A new object loads the same branch again, which may have a new commit.
  const [choice, setChoice] = useState({ gitRef: '' });
  const [result, setResult] = useState(/** @type {{ revision?: Schemas['ListRepositoryPipelinesResponse'], error?: ApiError }} */ ({}));
  const [typedRef, setTypedRef] = useState('');
  useEffect(() => {
    const controller = new AbortController();
    setResult({});
    request(buildPath('v1', 'repositories', repository, 'pipelines') + buildQuery(choice), { ...SERVER_REQUEST, signal: controller.signal })
      .then((response) => response.json())
      .then((revision) => setResult({ revision }), (cause) => controller.signal.aborted || setResult({ error: toApiError(cause) }));
    return () => controller.abort();
  }, [repository, choice]);
  const load = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    setResult({});
    setChoice({ gitRef: typedRef });
  };
  const { revision, error } = result;
  // The pipelines of the previous branch must not start while the field names another one.
  const content = revision ? html`<${PipelineForm} repository=${repository} revision=${revision} usual=${usual} />` : error ? html`<${ErrorNotice} error=${error} />` : html`<${Loading} />`;
  return html`<div class="form start-form">
    <form onSubmit=${load} aria-label="Choose a branch or tag of ${sanitize(repository)}">
      <label class="field">Branch or tag<input placeholder="the main branch" autocomplete="off" autocapitalize="none" spellcheck=${false}
        onInput=${(/** @type {any} */ event) => setTypedRef(event.target.value.trim())} /></label>
      <p class="buttons start"><button type="submit">Load pipelines</button></p>
    </form>
    ${typedRef === choice.gitRef && content}</div>`;
}

/** @param {{ repository: string, revision: Schemas['ListRepositoryPipelinesResponse'], usual: string[] }} props */
function PipelineForm({ repository, revision, usual }) {
  const { gitRef, commit, commitTitle, pipelines } = revision;
  const [pipeline, setPipeline] = useState(pipelines.find(({ name }) => usual.includes(name)) ?? pipelines[0]);
  const paramsRefusal = pipeline.params.length > 0 && (revision.paramsRefusal || pipeline.paramsRefusal);
  const lacksValue = Boolean(paramsRefusal) && pipeline.params.some((param) => param.value === undefined);
  const [idempotencyKey, setIdempotencyKey] = useState(createIdempotencyKey);
  const [isBusy, setBusy] = useState(false);
  const [error, setError] = useState(/** @type {ApiError | undefined} */ (undefined));
  const submit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.target));
    // Unchanged values are not sent, because they can contain placeholders and need no right.
    const params = pipeline.params.flatMap(({ name, value: original }) => {
      const value = form.get(name)?.toString().replaceAll('\r\n', '\n');
      return value === undefined || value === original ? [] : [{ name, value }];
    });
    setBusy(true);
    setError(undefined);
    try {
      const body = { gitRef, commit, pipeline: pipeline.name, params, idempotencyKey };
      const response = await request(buildPath('v1', 'repositories', repository, 'runs'), { ...SERVER_REQUEST, method: 'POST', body });
      navigate(buildPath('runs', (await response.json()).id));
    } catch (cause) {
      setError(toApiError(cause));
      setBusy(false);
    }
  };
  return html`<form onSubmit=${submit} onChange=${() => setIdempotencyKey(createIdempotencyKey())} aria-label="Start a pipeline of ${sanitize(repository)}">
    <p><b>${formatBranch(gitRef)}</b> at <code>${sanitize(commit.slice(0, 7))}</code> ${sanitize(commitTitle)}</p>
    <label class="field">Pipeline<select onChange=${(/** @type {any} */ event) => setPipeline(pipelines[event.target.selectedIndex])}>
      ${pipelines.map(({ name }) => html`<option selected=${name === pipeline.name}>${sanitize(name)}</option>`)}</select></label>
    ${paramsRefusal && html`<div class="notice"><p><b>${lacksValue ? 'You cannot start this pipeline, because it needs params' : 'You cannot change the params'}</b>: ${sanitize(paramsRefusal)}.</p></div>`}
    <fieldset key=${pipeline.name} disabled=${Boolean(paramsRefusal)}><legend class="visually-hidden">Params</legend>
      ${pipeline.params.map((param) => html`<${ParamField} param=${param} />`)}</fieldset>
    ${error && html`<${ErrorNotice} error=${error} />`}
    <p class="buttons start"><button type="submit" class="strong" disabled=${isBusy || lacksValue}>${isBusy ? 'Starting…' : 'Start'}</button></p>
  </form>`;
}

/** @param {{ param: Schemas['PipelineParam'] }} props */
function ParamField({ param: { name, type, description, value, choices } }) {
  const options = [...new Set([value ?? '', ...choices])];
  const attributes = { name, required: value === undefined, defaultValue: value, autocomplete: 'off', autocapitalize: 'none', spellcheck: false };
  const input = choices.length
    ? html`<select name=${name} required=${value === undefined}>${options.map((option) => html`<option value=${option}>${sanitize(option)}</option>`)}</select>`
    : html`<${value?.includes('\n') ? 'textarea' : 'input'} ...${attributes} />`;
  return html`<label class="field">${sanitize(name)}${type !== 'string' && ` (${sanitize(type)} as JSON)`}${input}
    ${description && html`<small class="muted">${sanitize(description)}</small>`}</label>`;
}
