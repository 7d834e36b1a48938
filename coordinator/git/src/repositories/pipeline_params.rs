//! Lists the PipelineRuns in a repository's files with their params. Runs in a parser.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_intake::as_code::{is_run, run_name};
use tenon_proto::control::v1::{PipelineParam, RepositoryPipeline};
use tenon_service::parser::{Job, NoQuestion, Worker};
use tenon_tekton::Object;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Bundle, Document, Severity, Source, load};
use tenon_tekton::v1::{Param, ParamSpec, ParamValue};

use super::outcome::shorten;
use super::selection::format_diagnostic;

/// The size of a list of PipelineRuns, in bytes, above which the further ones have no params. Many
/// runs can refer to one large Pipeline.
const MAX_LIST_BYTES: usize = 1 << 20;

/// The job that lists all runs of the files, or only those with the name `only`.
#[derive(Serialize, Deserialize)]
pub struct ListPipelines {
    pub sources: Vec<Source>,
    pub only: Option<String>,
}

impl Job for ListPipelines {
    const NAME: &str = "list";
    type Question = NoQuestion;
    /// If there are no such runs, the error is a hint for the user.
    type Output = Result<Vec<RepositoryPipeline>, String>;

    #[expect(clippy::disallowed_methods, reason = "this runs in a parser")]
    fn execute(self, _: &Worker) -> Self::Output {
        let loaded = load(&self.sources, &FeatureFlags::default());
        let pipelines = describe_pipelines(&loaded.bundle, self.only.as_deref());
        if !pipelines.is_empty() {
            return Ok(pipelines);
        }
        let error = loaded.diagnostics.iter().find(|found| found.severity == Severity::Error);
        let others = describe_pipelines(&loaded.bundle, None);
        Err(match error {
            Some(error) => shorten(&format!("a file is invalid: {}", format_diagnostic(error))),
            None if others.is_empty() => "`tenon init` creates one".to_owned(),
            None => suggest_pipelines(&others),
        })
    }
}

/// Returns a hint with the names of the pipelines.
pub fn suggest_pipelines(pipelines: &[RepositoryPipeline]) -> String {
    let names: Vec<&str> = pipelines.iter().map(|pipeline| &*pipeline.name).collect();
    shorten(&format!("choose one of {}", names.join(", ")))
}

/// Describes all runs of the files, or only those with the name `only`.
fn describe_pipelines(bundle: &Bundle, only: Option<&str>) -> Vec<RepositoryPipeline> {
    let runs = bundle.documents.iter().filter(|document| is_run(document));
    let runs = runs.filter(|run| only.is_none_or(|name| name == run_name(run)));
    let mut bytes = 0;
    let describe = |run: &Document| {
        let name = run_name(run).to_owned();
        if bytes > MAX_LIST_BYTES {
            return RepositoryPipeline { name, incomplete: true, ..RepositoryPipeline::default() };
        }
        let (given, declared) = find_params(bundle, run);
        let params = merge_params(given, declared.unwrap_or_default());
        bytes += serde_json::to_vec(&params).map_or(0, |json| json.len());
        RepositoryPipeline {
            name,
            params,
            incomplete: declared.is_none(),
            params_refusal: String::new(),
        }
    };
    runs.map(describe).collect()
}

/// Returns plausible values for the first param of a pipeline and for its required params.
pub fn create_sample_params(pipeline: &RepositoryPipeline) -> Vec<(String, String)> {
    let sample = |param: &PipelineParam| {
        let empty = match &*param.r#type {
            "array" => "[]",
            "object" => "{}",
            _ => "sample",
        };
        let value = param.choices.first().or(param.value.as_ref());
        (param.name.clone(), value.map_or(empty, String::as_str).to_owned())
    };
    let params = pipeline.params.iter().enumerate();
    let params = params.filter(|(position, param)| *position == 0 || param.value.is_none());
    params.map(|(_, param)| sample(param)).collect()
}

/// Returns the values in a run, and the declarations of its Pipeline or Task if the files have them.
fn find_params<'a>(
    bundle: &'a Bundle,
    run: &'a Document,
) -> (&'a [Param], Option<&'a [ParamSpec]>) {
    let declared_by = |kind: &str, name: &str| match &bundle.find(kind, name)?.object {
        Object::Pipeline(pipeline) => Some(&pipeline.spec.params[..]),
        Object::Task(task) => Some(&task.spec.params[..]),
        _ => None,
    };
    match &run.object {
        Object::PipelineRun(run) => {
            let embedded = run.spec.pipeline_spec.as_ref().map(|spec| &spec.params[..]);
            let referenced = || declared_by("Pipeline", &run.spec.pipeline_ref.as_ref()?.name);
            (&run.spec.params, embedded.or_else(referenced))
        }
        Object::TaskRun(run) => {
            let embedded = run.spec.task_spec.as_ref().map(|spec| &spec.params[..]);
            let referenced = || declared_by("Task", &run.spec.task_ref.as_ref()?.name);
            (&run.spec.params, embedded.or_else(referenced))
        }
        _ => (&[], None),
    }
}

/// Returns the declared params with their values, followed by the params that only the run has.
fn merge_params(given: &[Param], declared: &[ParamSpec]) -> Vec<PipelineParam> {
    let values: BTreeMap<&str, &ParamValue> =
        given.iter().map(|param| (&*param.name, &param.value)).collect();
    let names: BTreeSet<&str> = declared.iter().map(|spec| &*spec.name).collect();
    let declared = declared.iter().map(|spec| {
        let param =
            describe_param(&spec.name, values.get(&*spec.name).copied().or(spec.default.as_ref()));
        PipelineParam {
            r#type: if spec.r#type.is_empty() { param.r#type } else { spec.r#type.clone() },
            description: spec.description.clone(),
            choices: spec.r#enum.clone(),
            ..param
        }
    });
    let others = given.iter().filter(|param| !names.contains(&*param.name));
    declared.chain(others.map(|param| describe_param(&param.name, Some(&param.value)))).collect()
}

fn describe_param(name: &str, value: Option<&ParamValue>) -> PipelineParam {
    let (kind, value) = match value {
        None => ("string", None),
        Some(ParamValue::String(text)) => ("string", Some(text.clone())),
        Some(ParamValue::Array(items)) => ("array", serde_json::to_string(items).ok()),
        Some(ParamValue::Object(entries)) => ("object", serde_json::to_string(entries).ok()),
    };
    PipelineParam {
        name: name.to_owned(),
        r#type: kind.to_owned(),
        value,
        ..PipelineParam::default()
    }
}
