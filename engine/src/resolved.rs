//! References to Tasks, Pipelines and StepActions in remote sources, such as Git repositories.
//!
//! The engine cannot fetch anything. The submitter calls [`Submission::unresolved`], fetches the
//! missing objects, and adds them to the submission under [`Reference::key`].

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tenon_tekton::budget::{Budget, Exceeded};
use tenon_tekton::concise_syntax;
use tenon_tekton::k8s::ObjectMeta;
use tenon_tekton::matrix;
use tenon_tekton::params::{
    PIPELINE_PATTERNS, TASK_PATTERNS, param_replacements, task_replacements,
};
use tenon_tekton::pipelinerun::{TENON_API_VERSION, is_custom_task, prepare};
use tenon_tekton::substitute::{Kinds, Replacements};
use tenon_tekton::v1::{
    Param, ParamSpec, ParamValue, PipelineRef, PipelineRun, PipelineRunSpec, PipelineSpec,
    PipelineTask, StepRef, TaskRef, TaskRun, TaskSpec,
};

use crate::Time;
use crate::command::{RunObject, Submission};
use crate::event::{Kind, Status};
use crate::event_buffer::EventBuffer;
use crate::run::{Run, is_pipeline};

/// The result of fetching a Task, Pipeline or StepAction from a remote source. The object itself is
/// stored separately in the submission.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ResolvedReference {
    /// A description of the reference that is shown to users. It contains no credentials.
    pub what: String,
    /// The origin of the object, as in `provenance.refSource` of Tekton's status. Null if the
    /// object was not fetched.
    pub source: Value,
    /// Tekton's error message if the object could not be fetched. `None` if it was fetched.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The time at which Tenon began to fetch the object.
    pub start: Time,
    /// How long it took to fetch the object, in milliseconds.
    pub duration_ms: i64,
}

/// A reference to a Task, Pipeline or StepAction in a remote source. All variables with known
/// values are already substituted.
#[derive(Clone, Debug, PartialEq)]
pub struct Reference {
    /// The kind of the object to fetch: `Task`, `Pipeline` or `StepAction`.
    pub kind: &'static str,
    /// The name of the Tekton resolver that fetches the object, such as `git`, `hub`, `http`,
    /// `bundles` or `cluster`.
    pub resolver: String,
    /// The params for the resolver, such as the URL and the path of the object.
    pub params: Vec<Param>,
    /// The name of the PipelineTask that contains the reference. `None` if the reference is not in
    /// a PipelineTask.
    pub task: Option<String>,
}

impl Reference {
    /// Creates a reference to a remote object. If `params` is empty, they are parsed from `name`
    /// using Tekton's concise resolver syntax, such as a URL.
    fn new(kind: &'static str, resolver: &str, name: &str, params: &[Param]) -> Reference {
        let params = match params.is_empty() && !name.is_empty() {
            true => concise_syntax::params(resolver, name),
            false => params.to_vec(),
        };
        Reference { kind, resolver: resolver.to_owned(), params, task: None }
    }

    /// Returns the key under which the fetched object is stored in the submission. The key is JSON,
    /// so it never equals the name of an object.
    pub fn key(&self) -> String {
        let params: BTreeMap<&str, &ParamValue> =
            self.params.iter().map(|param| (param.name.as_str(), &param.value)).collect();
        json!([self.kind, self.resolver, params]).to_string()
    }

    /// Returns the first variable in the params whose value is not known yet, because it depends on
    /// the results of tasks. `None` if all values are known.
    pub fn open_variable(&self) -> Option<&str> {
        let texts = self.params.iter().flat_map(|param| match &param.value {
            ParamValue::String(text) => vec![text.as_str()],
            ParamValue::Array(items) => items.iter().map(String::as_str).collect(),
            ParamValue::Object(entries) => entries.values().map(String::as_str).collect(),
        });
        texts.into_iter().find_map(|text| {
            let from = text.find("$(")?;
            let length = text[from..].find(')')?;
            Some(&text[from..=from + length])
        })
    }
}

/// Returns the reference from a PipelineRun to its remote Pipeline. Only the params of the
/// PipelineRun are substituted, because the defaults of the Pipeline are unknown until it is
/// fetched.
pub(crate) fn pipeline_run_reference(
    run: &PipelineRun,
    reference: &PipelineRef,
    budget: &Budget,
) -> Reference {
    let mut with = param_replacements(&run.spec.params, PIPELINE_PATTERNS, budget);
    set_context(&mut with, "pipelineRun", &run.metadata);
    let PipelineRef { resolver, name, params, .. } = reference;
    substituted_reference("Pipeline", (resolver, name), params, &with)
}

/// Returns the reference from a PipelineTask to a remote Pipeline. The params of the PipelineTask
/// are substituted.
pub(crate) fn child_pipeline_reference(
    run: &PipelineRun,
    task: &PipelineTask,
    reference: &PipelineRef,
    budget: &Budget,
) -> Reference {
    pipeline_run_reference(&child_run(run, task), reference, budget)
}

/// Creates the child PipelineRun of a task that refers to a Pipeline. It is only used to find
/// remote references, and therefore contains only the necessary fields.
fn child_run(run: &PipelineRun, task: &PipelineTask) -> PipelineRun {
    let ObjectMeta { name, namespace, uid, .. } = &run.metadata;
    PipelineRun {
        metadata: ObjectMeta {
            name: name.clone(),
            namespace: namespace.clone(),
            uid: uid.clone(),
            ..ObjectMeta::default()
        },
        spec: PipelineRunSpec {
            pipeline_ref: task.pipeline_ref.clone(),
            pipeline_spec: task.pipeline_spec.clone(),
            params: task.params.clone(),
            ..PipelineRunSpec::default()
        },
        ..PipelineRun::default()
    }
}

/// Creates the run that a custom task of the kind `Run` starts. It is only used to find remote
/// references, and therefore contains only the necessary fields. `None` for all other tasks, and if
/// an embedded spec exceeds the budget.
fn started_run(run: &PipelineRun, task: &PipelineTask, budget: &Budget) -> Option<PipelineRun> {
    let is_run = |api_version: &str, kind: &str| api_version == TENON_API_VERSION && kind == "Run";
    let mut spec = match (&task.task_ref, &task.task_spec) {
        (Some(it), _) if is_run(&it.api_version, &it.kind) => PipelineRunSpec {
            pipeline_ref: Some(PipelineRef { name: it.name.clone(), ..PipelineRef::default() }),
            ..PipelineRunSpec::default()
        },
        (None, Some(it)) if is_run(&it.api_version, &it.kind) => {
            budget.decode_embedded_run(&it.spec)?
        }
        _ => return None,
    };
    // The params of the PipelineTask override those in the embedded run.
    let overridden: BTreeSet<&str> = task.params.iter().map(|it| it.name.as_str()).collect();
    spec.params.retain(|it| !overridden.contains(it.name.as_str()));
    spec.params.extend(task.params.iter().cloned());
    let metadata =
        ObjectMeta { namespace: run.metadata.namespace.clone(), ..ObjectMeta::default() };
    Some(PipelineRun { metadata, spec, ..PipelineRun::default() })
}

/// Returns the reference from a TaskRun to its remote Task. The params of the TaskRun are
/// substituted.
pub(crate) fn task_run_reference(run: &TaskRun, reference: &TaskRef, budget: &Budget) -> TaskRef {
    let mut with = param_replacements(&run.spec.params, TASK_PATTERNS, budget);
    set_context(&mut with, "taskRun", &run.metadata);
    let mut reference = reference.clone();
    with.apply_to_params(&mut reference.params, Kinds::StringsAndArrays);
    if !reference.resolver.is_empty() {
        with.apply_to(&mut reference.name);
    }
    reference
}

fn set_context(with: &mut Replacements<'_>, of: &str, metadata: &ObjectMeta) {
    let ObjectMeta { name, namespace, uid, .. } = metadata;
    for (key, value) in [("name", name), ("namespace", namespace), ("uid", uid)] {
        with.set(format!("context.{of}.{key}"), value.clone());
    }
}

/// Converts a Tekton `TaskRef` for a remote Task into a `Reference`. All variables must already be
/// substituted.
pub(crate) fn task_reference(reference: &TaskRef) -> Reference {
    Reference::new("Task", &reference.resolver, &reference.name, &reference.params)
}

/// Returns a step's reference to a remote StepAction, with the Task's variables substituted.
/// `declared` holds the Task's params and defaults, and `given` holds the supplied values.
pub(crate) fn step_action_reference(
    reference: &StepRef,
    declared: &[ParamSpec],
    given: &[Param],
    budget: &Budget,
) -> Reference {
    let with = task_replacements(declared, given, budget);
    let StepRef { resolver, name, params } = reference;
    substituted_reference("StepAction", (resolver, name), params, &with)
}

fn substituted_reference(
    kind: &'static str,
    (resolver, name): (&str, &str),
    params: &[Param],
    with: &Replacements<'_>,
) -> Reference {
    let mut name = name.to_owned();
    with.apply_to(&mut name);
    let mut reference = Reference::new(kind, resolver, &name, params);
    with.apply_to_params(&mut reference.params, Kinds::All);
    reference
}

/// Returns the error message for a Task, Pipeline or StepAction that does not exist or could not be
/// fetched.
pub(crate) fn missing_object_message(
    resolved: &BTreeMap<String, ResolvedReference>,
    reference: &Reference,
) -> String {
    let why = match resolved.get(&reference.key()).map(|found| &found.error) {
        Some(Some(error)) => error.clone(),
        Some(None) => {
            let kind = reference.kind.to_lowercase();
            format!("resource is not a {kind}")
        }
        None if reference.open_variable().is_some() => {
            let variable = reference.open_variable().unwrap_or_default();
            format!(
                "the value of {variable} is not known yet: remote references are resolved before the first task runs"
            )
        }
        None => format!(
            "the reference to resolver \"{}\" was not resolved before the run started: put the object in a file and refer to it by name",
            reference.resolver
        ),
    };
    format!("error requesting remote resource: {why}")
}

/// Returns the value of `status.provenance`, which tells where a fetched object came from. Returns
/// null if the object was not fetched from a remote source.
pub(crate) fn provenance(
    resolved: &BTreeMap<String, ResolvedReference>,
    reference: &Reference,
) -> Value {
    match resolved.get(&reference.key()) {
        Some(found) if !found.source.is_null() => json!({"refSource": found.source}),
        _ => Value::Null,
    }
}

impl Run {
    /// Creates events for the Tasks, Pipelines and StepActions that were fetched before the start
    /// of the run. The events contain the original times.
    pub(crate) fn push_resolver_events(&mut self, log: &mut EventBuffer) {
        // Native steps are resolved without a request and have no start time.
        let asked = self.materials.resolved.values().filter(|found| found.start != Time::default());
        let span_id = Some(self.header.run.span_id());
        for found in asked {
            let mut event = self.header.event(Kind::ResolverStart, found.start);
            event.span_id.clone_from(&span_id);
            event.message = Some(found.what.clone());
            log.push(&mut self.header, event);
            let mut event =
                self.header.event(Kind::ResolverEnd, found.start.plus_millis(found.duration_ms));
            event.status = Some(match found.error {
                None => Status::Succeeded,
                Some(_) => Status::Failed,
            });
            event.message = Some(found.error.as_ref().unwrap_or(&found.what).clone());
            event.duration_ms = Some(found.duration_ms);
            event.span_id.clone_from(&span_id);
            log.push(&mut self.header, event);
        }
    }
}

/// Maximum number of Pipelines that contain a child PipelineRun.
pub(crate) const MAX_PIPELINE_DEPTH: usize = 16;

/// The remote references that were found in a submission so far.
struct FoundReferences<'b> {
    all: Vec<Reference>,
    budget: &'b Budget,
}

impl FoundReferences<'_> {
    /// Adds a reference, unless the search has exceeded its budget. The variables of the reference
    /// may then be incomplete.
    fn add(&mut self, reference: Reference) -> Result<(), Exceeded> {
        self.budget.charge(&(&reference.resolver, &reference.params))?;
        self.all.push(reference);
        Ok(())
    }
}

impl Submission {
    /// Returns the run's reference to its remote Pipeline or Task. Returns `None` if the run refers
    /// to one by name or embeds its spec.
    pub fn run_reference(&self) -> Option<Reference> {
        let budget = &Budget::new();
        match &self.run {
            RunObject::PipelineRun(run) => {
                let reference = run.spec.pipeline_ref.as_ref()?;
                (!reference.resolver.is_empty())
                    .then(|| pipeline_run_reference(run, reference, budget))
            }
            RunObject::TaskRun(run) => {
                let reference = run.spec.task_ref.as_ref()?;
                (!reference.resolver.is_empty())
                    .then(|| task_reference(&task_run_reference(run, reference, budget)))
            }
        }
    }

    /// Returns all remote objects that still have to be fetched, without duplicates. Fetched
    /// objects can refer to further ones, so the caller must repeat this call after adding them.
    pub fn unresolved(&self) -> Vec<Reference> {
        self.unresolved_within(&Budget::new())
    }

    /// Returns the remote objects that still have to be fetched, and charges the search to `shared`.
    /// The search also runs if `shared` is exceeded, so a caller that repeats it must check `shared`.
    pub fn unresolved_within(&self, shared: &Budget) -> Vec<Reference> {
        if !self.names_resolver() {
            return Vec::new();
        }
        let budget = &Budget::new();
        let mut found = FoundReferences { all: Vec::new(), budget };
        // If the search ends early, the run fails when it exceeds its own budget or needs an object
        // that was not fetched.
        let _ = match &self.run {
            RunObject::PipelineRun(run) => self.collect_from_pipeline_run(run, 0, &mut found),
            RunObject::TaskRun(run) => self.collect_from_task_run(run, &mut found),
        };
        // The search frees all of its copies again, which costs about as much as making them.
        let _ = shared.charge_operations(budget.operations().saturating_add(budget.size()));
        let mut found = found.all;
        let mut seen = BTreeSet::new();
        found.retain(|reference| {
            let key = reference.key();
            !self.resolved.contains_key(&key) && seen.insert(key)
        });
        found
    }

    /// Returns whether the submission refers to any remote object. This quick check avoids the
    /// expensive substitution of all variables.
    fn names_resolver(&self) -> bool {
        let is_in_run = match &self.run {
            RunObject::PipelineRun(run) => {
                let reference = run.spec.pipeline_ref.as_ref();
                reference.is_some_and(|it| !it.resolver.is_empty())
                    || run.spec.pipeline_spec.as_ref().is_some_and(pipeline_names_resolver)
            }
            RunObject::TaskRun(run) => {
                let reference = run.spec.task_ref.as_ref();
                reference.is_some_and(|it| !it.resolver.is_empty())
                    || run.spec.task_spec.as_ref().is_some_and(task_names_resolver)
            }
        };
        is_in_run
            || self.pipelines.values().any(|it| pipeline_names_resolver(&it.spec))
            || self.tasks.values().any(|it| task_names_resolver(&it.spec))
    }

    fn collect_from_task_run(
        &self,
        run: &TaskRun,
        found: &mut FoundReferences<'_>,
    ) -> Result<(), Exceeded> {
        let given = [run.spec.params.clone()];
        if let Some(reference) = &run.spec.task_ref {
            let reference = task_run_reference(run, reference, found.budget);
            self.collect_from_task_ref(&reference, &given, found)?;
        }
        run.spec.task_spec.iter().try_for_each(|spec| collect_from_steps(spec, &given, found))
    }

    /// Adds the remote references of a PipelineRun to `found`. `depth` is the number of Pipelines
    /// that contain this PipelineRun.
    fn collect_from_pipeline_run(
        &self,
        run: &PipelineRun,
        depth: usize,
        found: &mut FoundReferences<'_>,
    ) -> Result<(), Exceeded> {
        let (name, spec) = match (&run.spec.pipeline_ref, &run.spec.pipeline_spec) {
            (Some(reference), _) => {
                let mut key = reference.name.clone();
                if !reference.resolver.is_empty() {
                    let reference = pipeline_run_reference(run, reference, found.budget);
                    key = reference.key();
                    found.add(reference)?;
                }
                let Some(pipeline) = self.pipelines.get(&key) else { return Ok(()) };
                (&pipeline.metadata.name, &pipeline.spec)
            }
            (None, Some(spec)) => (&run.metadata.name, spec),
            (None, None) => return Ok(()),
        };
        self.collect_from_pipeline(run, (name, spec), depth, found)
    }

    fn collect_from_pipeline(
        &self,
        run: &PipelineRun,
        (name, spec): (&str, &PipelineSpec),
        depth: usize,
        found: &mut FoundReferences<'_>,
    ) -> Result<(), Exceeded> {
        let budget = found.budget;
        // An invalid run will be rejected and needs no objects.
        let Ok(prepared) = prepare(run, spec, name, &self.flags, budget) else {
            return budget.check();
        };
        for task in prepared.spec.tasks.iter().chain(&prepared.spec.finally) {
            if is_custom_task(task) {
                if depth < MAX_PIPELINE_DEPTH
                    && let Some(started) = started_run(run, task, budget)
                {
                    let mut theirs = FoundReferences { all: Vec::new(), budget };
                    let searched = self.collect_from_pipeline_run(&started, depth + 1, &mut theirs);
                    // References that depend on results are resolved later, when the other run
                    // starts.
                    theirs.all.retain(|reference| reference.open_variable().is_none());
                    found.all.append(&mut theirs.all);
                    searched?;
                }
                continue;
            }
            if is_pipeline(task) && depth < MAX_PIPELINE_DEPTH {
                self.collect_from_pipeline_run(&child_run(run, task), depth + 1, found)?;
                continue;
            }
            let before = found.all.len();
            let given = task_run_params(task, budget)?;
            if let Some(reference) = &task.task_ref {
                self.collect_from_task_ref(reference, &given, found)?;
            }
            if let Some(embedded) = &task.task_spec {
                collect_from_steps(&embedded.task_spec, &given, found)?;
            }
            found.all[before..]
                .iter_mut()
                .for_each(|reference| reference.task = Some(task.name.clone()));
        }
        Ok(())
    }

    fn collect_from_task_ref(
        &self,
        reference: &TaskRef,
        given: &[Vec<Param>],
        found: &mut FoundReferences<'_>,
    ) -> Result<(), Exceeded> {
        let mut key = reference.name.clone();
        if !reference.resolver.is_empty() {
            let reference = task_reference(reference);
            key = reference.key();
            found.add(reference)?;
        }
        self.tasks.get(&key).map_or(Ok(()), |task| collect_from_steps(&task.spec, given, found))
    }
}

fn pipeline_names_resolver(spec: &PipelineSpec) -> bool {
    spec.tasks.iter().chain(&spec.finally).any(|task| {
        // A custom task can contain a complete run with further references.
        is_custom_task(task)
            || task.task_ref.as_ref().is_some_and(|it| !it.resolver.is_empty())
            || task.pipeline_ref.as_ref().is_some_and(|it| !it.resolver.is_empty())
            || task.task_spec.as_ref().is_some_and(|it| task_names_resolver(&it.task_spec))
            || task.pipeline_spec.as_ref().is_some_and(pipeline_names_resolver)
    })
}

fn task_names_resolver(spec: &TaskSpec) -> bool {
    spec.steps.iter().any(|step| step.r#ref.as_ref().is_some_and(|it| !it.resolver.is_empty()))
}

/// Returns the params of each TaskRun that a PipelineTask creates. There are several TaskRuns if
/// the task has a matrix.
pub(crate) fn task_run_params(
    task: &PipelineTask,
    budget: &Budget,
) -> Result<Vec<Vec<Param>>, Exceeded> {
    let with = |more: &[Param]| more.iter().chain(&task.params).cloned().collect();
    match &task.matrix {
        Some(matrix) if matrix::is_matrixed(Some(matrix)) => {
            let rows = matrix::combinations(matrix, budget)?;
            budget.charge_copies(&task.params, rows.len())?;
            Ok(rows.iter().map(|row| with(&row.params)).collect())
        }
        _ => Ok(vec![with(&[])]),
    }
}

fn collect_from_steps(
    spec: &TaskSpec,
    given: &[Vec<Param>],
    found: &mut FoundReferences<'_>,
) -> Result<(), Exceeded> {
    found.budget.charge_operations(spec.steps.len())?;
    let references = spec.steps.iter().filter_map(|step| step.r#ref.as_ref());
    for reference in references.filter(|reference| !reference.resolver.is_empty()) {
        for given in given {
            found.add(step_action_reference(reference, &spec.params, given, found.budget))?;
        }
    }
    Ok(())
}
