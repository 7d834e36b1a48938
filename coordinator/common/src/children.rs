//! Runs that are started by a task of another run (kind `Run` of `tenon.dev/v1`). Such a run uses
//! the documents, Secrets, ConfigMaps and claims of its parent. Otherwise, it is a normal run.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tenon_builtin::drivers::ChildRunOutcome;
use tenon_builtin::run::{PARENT_ATTEMPT, PARENT_CUSTOM_RUN, PARENT_TASK, inherit_pod_template};
use tenon_engine::claims::PRIVATE_CLAIMS;
use tenon_engine::command::RunObject;
use tenon_engine::resolved::ResolvedReference;
use tenon_engine::run_context::{ParentTask, RunContext};
use tenon_engine::task_cache::HIDDEN_SECRET_MARK;
use tenon_engine::task_cache::recipe::MODE;
use tenon_engine::{AttemptId, CLAIM_SCOPE, Submission, Time, TraceContext, trace_state};
use tenon_intake::{
    self as intake, FetchedReference, FetchedReferencesByKey, PreparedRun, RequestDraft,
    RequestOrigin, RunMaterials, RunRequest, StoredObjects,
};
use tenon_replica::masking;
use tenon_tekton::Object;
use tenon_tekton::codes::TOO_LARGE_EXPANSION;
use tenon_tekton::load::{Severity, Source};
use tenon_tekton::names::child_name;
use tenon_tekton::pipelinerun::TENON_API_VERSION;
use tenon_tekton::v1::{ParamValue, PipelineRunResult, PipelineSpec};

/// Whether a submitted run contains tasks that start other runs.
pub fn starts_runs(submission: &Submission) -> bool {
    let RunObject::PipelineRun(run) = &submission.run else { return false };
    let embedded = run.spec.pipeline_spec.iter();
    embedded.chain(submission.pipelines.values().map(|it| &it.spec)).any(has_run_task)
}

fn has_run_task(spec: &PipelineSpec) -> bool {
    spec.tasks.iter().chain(&spec.finally).any(|task| {
        let is_run =
            |api_version: &str, kind: &str| api_version == TENON_API_VERSION && kind == "Run";
        task.task_ref.as_ref().is_some_and(|it| is_run(&it.api_version, &it.kind))
            || task.task_spec.as_ref().is_some_and(|it| is_run(&it.api_version, &it.kind))
            || task.pipeline_spec.as_ref().is_some_and(has_run_task)
    })
}

/// The reason why a child run cannot start.
#[derive(Debug, Serialize, Deserialize)]
pub struct ChildRefusal {
    /// The message for users.
    pub message: String,
    /// Whether the preparation has used up the budget of the run.
    pub is_oversized: bool,
}

impl From<String> for ChildRefusal {
    fn from(message: String) -> ChildRefusal {
        ChildRefusal { message, is_oversized: false }
    }
}

impl From<intake::Error> for ChildRefusal {
    fn from(error: intake::Error) -> ChildRefusal {
        let is_oversized = match &error {
            intake::Error::Documents(all) => {
                all.iter().any(|found| found.code == TOO_LARGE_EXPANSION)
            }
            other => other.code() == TOO_LARGE_EXPANSION,
        };
        ChildRefusal { message: describe_error(&error), is_oversized }
    }
}

/// Prepares a child run that a task starts. Returns its submission and a draft request for fetching
/// any unresolved references.
pub fn prepare(
    (parent, materials): (&Submission, &RunMaterials),
    run: &Value,
    front: RequestOrigin,
    now: Time,
    random: &mut dyn FnMut() -> u64,
) -> Result<(RequestDraft, PreparedRun), ChildRefusal> {
    let mut child = mark_private_claims(run, parent);
    if let RunObject::PipelineRun(outer) = &parent.run {
        inherit_pod_template(&mut child, outer).map_err(intake::Error::from)?;
    }
    let text = reveal_compared_values(child.to_string(), parent, materials)?;
    let has_placeholders = text.contains(HIDDEN_SECRET_MARK);
    let annotation = |key: &str| run["metadata"]["annotations"][key].as_str().unwrap_or_default();
    let trace = TraceContext::of(parent.run_id, &parent.run);
    let attempt = AttemptId {
        run: parent.run_id,
        task_run: annotation(PARENT_CUSTOM_RUN).to_owned(),
        attempt: annotation(PARENT_ATTEMPT).parse().unwrap_or(1),
        placement: 1,
    };
    let request = RunRequest {
        inherited_directories: intake::local_directories(&parent.run),
        repository: None,
        sources: vec![Source { name: "the task".to_owned(), text: text.into() }],
        pipeline: None,
        task: None,
        run: None,
        params: Vec::new(),
        workspaces: Vec::new(),
        namespace: parent.run.metadata().namespace.clone(),
        timeout: None,
        parallel: parent.parallel,
        cache: parent.run.metadata().annotations.get(MODE).cloned(),
        records_hosts: parent.host_limits.is_recording,
        for_cluster: None,
        traceparent: Some(trace.traceparent(&attempt.span_id())),
        tracestate: trace_state::read(&parent.run),
        flags: parent.flags.clone(),
        front,
    };
    let mut shelf = ParentObjects { parent, materials };
    let mut draft = RequestDraft::new(request, now);
    draft.answers = resolved_answers(parent);
    draft.secret_access.clone_from(&materials.secret_access);
    if !materials.secret_access.is_all() {
        // The limit is for stored Secrets, and does not apply to those that the parent has.
        let namespace = &parent.run.metadata().namespace;
        for name in materials.secrets.keys() {
            if let Some(secret) = shelf.get(namespace, "Secret", name) {
                draft.add(namespace, "Secret", name, secret);
            }
        }
    }
    let prepared = draft.prepare(Some(&mut shelf), random, &mut |_| {});
    let prepared = prepared?.into_iter().next();
    let mut prepared = prepared.ok_or_else(|| "the task contains no run".to_owned())?;
    prepared.materials.limited.clone_from(&materials.limited);
    prepared.submission.host_limits.forge.clone_from(&parent.host_limits.forge);
    prepared.submission.host_limits.lists.clone_from(&parent.host_limits.lists);
    let task = annotation(PARENT_TASK);
    let warnings = prepared.submission.take_warnings();
    prepared.submission.context = Some(Box::new(RunContext {
        warnings,
        commit: parent.context.as_ref().and_then(|context| context.commit.clone()),
        parent: Some(ParentTask { run: parent.run_id, task: task.to_owned() }),
        inline_name: parent.pipeline_name().map(|name| child_name(&name, &format!("-{task}"))),
        defined_claims: parent.defined_claims(),
        ..RunContext::default()
    }));
    if has_placeholders {
        // Placeholders number the secret values of a run, so the child needs exactly the same ones.
        // Remote objects could add or remove some.
        if !prepared.submission.unresolved().is_empty() {
            return Err("a nested run with remote references cannot get a result that contains a \
                        Secret: let its tasks refer to the Secret instead"
                .to_owned()
                .into());
        }
        prepared.materials.secrets.clone_from(&materials.secrets);
    }
    let of_parent = parent.run.metadata();
    if let Some(scope) =
        of_parent.annotations.get(CLAIM_SCOPE).or(of_parent.labels.get(CLAIM_SCOPE))
    {
        let annotations = &mut prepared.submission.run.metadata_mut().annotations;
        annotations.insert(CLAIM_SCOPE.to_owned(), scope.clone());
    }
    if !prepared.submission.unresolved().is_empty() {
        // The fetched objects can refer to all objects of the parent. Therefore add them to the
        // draft.
        let namespace = &parent.run.metadata().namespace;
        for (kind, name) in shelf.all() {
            if let Some(object) = shelf.get(namespace, kind, name) {
                draft.add(namespace, kind, name, object);
            }
        }
    }
    Ok((draft, prepared))
}

/// Returns a copy of the child run `run`. If its workspaces use `volumeClaimTemplate` claims of the
/// parent, the copy lists them in the annotation [`PRIVATE_CLAIMS`].
fn mark_private_claims(run: &Value, parent: &Submission) -> Value {
    let private = parent.private_claims();
    let workspaces = run["spec"]["workspaces"].as_array().into_iter().flatten();
    let bound = workspaces.filter_map(|it| it["persistentVolumeClaim"]["claimName"].as_str());
    let names: Vec<&str> = bound.filter(|name| private.contains(*name)).collect();
    let mut run = run.clone();
    let annotations = run.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut);
    if let Some(annotations) = annotations.filter(|_| !names.is_empty()) {
        annotations.insert(PRIVATE_CLAIMS.to_owned(), names.join(",").into());
    }
    run
}

/// Restores the secret values in a child run that `when` expressions compare with, because a
/// placeholder would break the comparison. They are already visible in the parent's definition.
fn reveal_compared_values(
    run: String,
    parent: &Submission,
    materials: &RunMaterials,
) -> Result<String, String> {
    if !run.contains(HIDDEN_SECRET_MARK) {
        return Ok(run);
    }
    let mut compared = String::new();
    collect_when_texts(&json!([parent.run, parent.pipelines]), false, &mut compared);
    masking::reveal_public_values(run, materials.values_to_mask(), &compared)
        .map_err(|error| error.to_string())
}

/// Appends the strings of all `when` expressions to `texts`, one in each line.
fn collect_when_texts(value: &Value, is_in_when: bool, texts: &mut String) {
    match value {
        Value::String(text) if is_in_when => texts.extend([text.as_str(), "\n"]),
        Value::Array(items) => {
            for item in items {
                collect_when_texts(item, is_in_when, texts);
            }
        }
        Value::Object(entries) => {
            for (key, entry) in entries {
                collect_when_texts(entry, is_in_when || key == "when", texts);
            }
        }
        _ => {}
    }
}

/// The fetched remote references of the parent run. The new run can use the same references without
/// fetching them again.
fn resolved_answers(parent: &Submission) -> FetchedReferencesByKey {
    let found = |(key, resolved): (&String, &ResolvedReference)| {
        let text = to_text(&parent.tasks, key)
            .or_else(|| to_text(&parent.pipelines, key))
            .or_else(|| to_text(&parent.step_actions, key));
        let why = || resolved.error.clone().unwrap_or_else(|| "it was not found".to_owned());
        let found = FetchedReference {
            what: resolved.what.clone(),
            text: text.ok_or_else(why),
            source: resolved.source.clone(),
            start: resolved.start,
            duration_ms: resolved.duration_ms,
        };
        (key.clone(), found)
    };
    parent.resolved.iter().map(found).collect()
}

fn to_text<T: Serialize>(of: &BTreeMap<String, T>, name: &str) -> Option<String> {
    serde_json::to_string(of.get(name)?).ok()
}

fn describe_error(error: &intake::Error) -> String {
    const MAX_LISTED_ERRORS: usize = 20;
    let intake::Error::Documents(found) = error else { return error.to_string() };
    let errors = found.iter().filter(|it| it.severity == Severity::Error);
    errors
        .take(MAX_LISTED_ERRORS)
        .map(tenon_tekton::load::Diagnostic::text)
        .collect::<Vec<_>>()
        .join("; ")
}

/// Finds the objects of the parent run that the new run refers to by name.
struct ParentObjects<'a> {
    parent: &'a Submission,
    materials: &'a RunMaterials,
}

impl<'a> ParentObjects<'a> {
    /// The kinds and names of all objects of the parent run.
    fn all(&self) -> Vec<(&'static str, &'a str)> {
        fn names<'m, T>(
            kind: &'static str,
            all: &'m BTreeMap<String, T>,
        ) -> impl Iterator<Item = (&'static str, &'m str)> {
            all.keys().map(move |name| (kind, name.as_str()))
        }
        let ParentObjects { parent, materials } = *self;
        let documents = names("Task", &parent.tasks)
            .chain(names("Pipeline", &parent.pipelines))
            .chain(names("StepAction", &parent.step_actions))
            // Objects that were fetched for a remote reference have the key of the reference as
            // their name.
            .filter(|(_, name)| !parent.resolved.contains_key(*name));
        documents
            .chain(names("ServiceAccount", &parent.service_accounts))
            .chain(names("Secret", &materials.secrets))
            .chain(names("ConfigMap", &materials.config_maps))
            .collect()
    }
}

impl StoredObjects for ParentObjects<'_> {
    fn get(&mut self, _: &str, kind: &str, name: &str) -> Option<Source> {
        let text = match kind {
            "Task" => to_text(&self.parent.tasks, name),
            "Pipeline" => to_text(&self.parent.pipelines, name),
            "StepAction" => to_text(&self.parent.step_actions, name),
            "ServiceAccount" => to_text(&self.parent.service_accounts, name),
            "Secret" => to_text(&self.materials.secrets, name),
            "ConfigMap" => to_text(&self.materials.config_maps, name),
            _ => None,
        };
        Some(Source { name: format!("{kind} {name}"), text: text?.into() })
    }

    fn names(&mut self, _: &str, kind: &str) -> Vec<String> {
        match kind {
            "Secret" => self.materials.secrets.keys().cloned().collect(),
            "ConfigMap" => self.materials.config_maps.keys().cloned().collect(),
            "ServiceAccount" => self.parent.service_accounts.keys().cloned().collect(),
            _ => Vec::new(),
        }
    }
}

/// Returns the results of a child run with their secret values, which the parent then hides again.
/// In `objects`, the child's final objects, these values are still placeholders. Returns `None` if
/// the child has a secret value that the parent does not know, and therefore could not hide.
pub fn reveal_results(
    objects: &[Object],
    child: &RunMaterials,
    parent: &RunMaterials,
) -> Option<BTreeMap<String, String>> {
    let (values, of_parent) =
        (child.values_to_mask(), BTreeSet::from_iter(parent.values_to_mask()));
    if values.iter().any(|value| !of_parent.contains(value)) {
        return None;
    }
    let Some(Object::PipelineRun(run)) = objects.first() else { return None };
    let stored = serde_json::to_string(&run.status.as_ref()?.results).ok()?;
    let results: Vec<PipelineRunResult> =
        serde_json::from_str(&masking::reveal_in_json(stored, values).ok()?).ok()?;
    Some(format_results(&results))
}

fn format_results(results: &[PipelineRunResult]) -> BTreeMap<String, String> {
    let text = |value: &ParamValue| match value {
        ParamValue::String(text) => text.clone(),
        other => serde_json::to_string(other).unwrap_or_default(),
    };
    results.iter().map(|result| (result.name.clone(), text(&result.value))).collect()
}

/// Determines the outcome of a run from its final objects.
pub fn end_of(objects: &[Object]) -> ChildRunOutcome {
    let Some(Object::PipelineRun(run)) = objects.first() else { return ChildRunOutcome::default() };
    let Some(status) = &run.status else { return ChildRunOutcome::default() };
    let condition = status.conditions.first().cloned().unwrap_or_default();
    ChildRunOutcome {
        has_succeeded: condition.status == "True",
        reason: condition.reason,
        message: condition.message,
        results: format_results(&status.results),
    }
}
