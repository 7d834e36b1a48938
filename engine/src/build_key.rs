//! The automatic key of build caches (`tenon.dev/build-cache-paths`).
//!
//! The key covers the definition of a task before variables are substituted, and the values of the
//! params and results that this definition mentions. It omits values that change with each commit or
//! run, because no run could otherwise start warm. Agents also compare image IDs and ConfigMaps.
//!
//! The key is replicated, so a change of these rules needs a new generation.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;
use tenon_tekton::budget::Exceeded;
use tenon_tekton::pipelinerun::ResolvedTask;
use tenon_tekton::v1::{Param, PipelineRun, PipelineSpec, PipelineTask, TaskRunResult};

use crate::declared_paths::{BUILD_CACHE_PATHS, CLEAN_COPY};
use crate::ids::hash;
use crate::run::RunInputs;
use crate::task_cache::recipe::{OPERATIONS_PER_HASHED_BYTE, VERSION, ignored_names};
use crate::taskrun::{TaskRunState, find_step_actions};

/// The start of the names of params that describe the event which has started a run.
const TRIGGER_PREFIX: &str = "trigger-";
/// The number of digits in the ID of a commit with SHA-1.
const MIN_COMMIT_LENGTH: usize = 40;

/// The part of a PipelineTask's key that is known when its PipelineRun starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BuildDefinition {
    hash: String,
    /// The names in the references to other tasks. See [`find_names`].
    result_names: BTreeSet<String>,
}

impl BuildDefinition {
    /// Returns `None` if the task lists no build caches. No variables may have been substituted in
    /// `pipeline` and `task`.
    pub(crate) fn new(
        (run, pipeline): (&PipelineRun, &PipelineSpec),
        task: &PipelineTask,
        resolved: &ResolvedTask,
        materials: &RunInputs,
    ) -> Result<Option<Box<BuildDefinition>>, Exceeded> {
        let embedded = task.task_spec.as_ref();
        let own = embedded.map_or(&resolved.annotations, |inner| &inner.metadata.annotations);
        let mut annotations = vec![own, &run.metadata.annotations];
        let mut settings = run.spec.task_run_specs.iter();
        let settings = settings.find(|settings| settings.pipeline_task_name == task.name);
        annotations.extend(settings.and_then(|own| Some(&own.metadata.as_ref()?.annotations)));
        if !annotations.iter().any(|annotations| annotations.contains_key(BUILD_CACHE_PATHS)) {
            return Ok(None);
        }
        materials.budget.charge_reading(&(&annotations, &pipeline.params, &run.spec.params))?;
        let ignored: BTreeSet<&str> = annotations.into_iter().flat_map(ignored_names).collect();
        let spec = embedded.map_or(&resolved.spec, |embedded| &embedded.task_spec);
        let params = relevant_params(&task.params, &ignored);
        let text = to_text(&(spec, params, &task.workspaces), materials)?;

        let mentioned = find_names(&text, "$(params");
        let declared = pipeline.params.iter();
        let defaults = declared.filter_map(|param| Some((&param.name, param.default.as_ref()?)));
        let given = run.spec.params.iter().map(|param| (&param.name, &param.value));
        let mut values: BTreeMap<_, _> = defaults.chain(given).collect();
        values.retain(|name, _| is_relevant(name, &ignored) && is_among(name, &mentioned));
        let definition = BuildDefinition {
            hash: hash(&[&text, &to_text(&values, materials)?], 32),
            result_names: find_names(&text, "$(tasks."),
        };
        materials.budget.charge(&definition)?;
        Ok(Some(Box::new(definition)))
    }

    /// Returns the hash of the definition and of the results that it mentions. `finished` contains
    /// the names and results of the tasks that have ended.
    pub(crate) fn hash_with_results<'a>(
        &self,
        finished: impl Iterator<Item = (&'a str, &'a [TaskRunResult])>,
        materials: &RunInputs,
    ) -> Result<String, Exceeded> {
        let mut values = Vec::new();
        for (task, results) in finished.filter(|(task, _)| self.result_names.contains(*task)) {
            materials.budget.charge_operations(results.len())?;
            let used = results.iter().filter(|result| is_among(&result.name, &self.result_names));
            values.extend(used.map(|result| (task, result)));
        }
        Ok(hash(&[&self.hash, &to_text(&values, materials)?], 32))
    }
}

/// Returns the key of a TaskRun's build caches.
pub(crate) fn build_key(
    task_run: &TaskRunState,
    materials: &RunInputs,
) -> Result<String, Exceeded> {
    let (spec, given) = (&task_run.resolved.spec, &task_run.object.spec);
    let annotations = &task_run.object.metadata.annotations;
    let definition = match &task_run.build_definition {
        Some(definition) => definition.clone(),
        None => {
            let params = relevant_params(&given.params, &ignored_names(annotations));
            to_text(&(spec, params), materials)?
        }
    };
    let known = (&materials.step_actions, &materials.resolved);
    // A TaskRun whose StepActions are missing fails before it starts.
    let actions = materials
        .budget
        .with_temporary(|budget| find_step_actions(spec, &given.params, known, budget).ok())?;
    let variables = given.pod_template.as_ref().map(|template| &template.env);
    let settings = (actions, variables, annotations.get(VERSION), annotations.get(CLEAN_COPY));
    Ok(hash(&[&definition, &to_text(&settings, materials)?], 32))
}

fn is_relevant(param: &str, ignored: &BTreeSet<&str>) -> bool {
    !param.starts_with(TRIGGER_PREFIX) && !ignored.contains(param)
}

fn relevant_params<'a>(params: &'a [Param], ignored: &BTreeSet<&str>) -> Vec<&'a Param> {
    let mut params: Vec<&Param> = params.iter().collect();
    params.retain(|param| is_relevant(&param.name, ignored));
    params.sort_by(|one, other| one.name.cmp(&other.name));
    params
}

/// Returns a value as JSON, without the ID of the run's commit.
fn to_text(value: &impl Serialize, materials: &RunInputs) -> Result<String, Exceeded> {
    let size = materials.budget.charge_reading(value)?;
    materials.budget.charge_operations(size.saturating_mul(OPERATIONS_PER_HASHED_BYTE))?;
    let text = json!(value).to_string();
    let origin = materials.origin.as_deref();
    Ok(match origin.filter(|origin| origin.commit.len() >= MIN_COMMIT_LENGTH) {
        Some(origin) => text.replace(&origin.commit, "$(commit)"),
        None => text,
    })
}

/// Returns the names in all references that begin with `start`, regardless of their notation.
/// For example, both `$(params.a.b)` and `$(params['a.b'])` contain the names `a` and `b`.
fn find_names(text: &str, start: &str) -> BTreeSet<String> {
    let references = text.split(start).skip(1).filter_map(|rest| rest.split(')').next());
    references.flat_map(split_names).map(str::to_owned).collect()
}

fn is_among(name: &str, names: &BTreeSet<String>) -> bool {
    split_names(name).all(|part| names.contains(part))
}

fn split_names(text: &str) -> impl Iterator<Item = &str> {
    text.split(['.', '[', ']', '"', '\'', '\\']).filter(|name| !name.is_empty())
}
