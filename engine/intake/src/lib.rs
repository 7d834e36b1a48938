//! Converts YAML documents to submissions for the engine: loads and validates them, selects the
//! runs to start, and applies the options of the request.
//!
//! `tenon run` and the API of a cluster use this code. It reads no files, and has no clock or
//! random numbers. Callers pass all of these with the request.

#![forbid(unsafe_code)]

pub mod as_code;
mod checkout;
mod choose;
mod clean_copies;
mod cluster;
mod cluster_defaults;
pub mod codes;
mod complete;
mod connections;
mod copy_steps;
mod default_approvers;
mod documents;
mod draft;
mod error;
mod file_exchange;
pub mod flags;
mod host_lists;
mod job_steps;
mod limited_secrets;
mod materials;
mod missing;
mod narrow;
mod native;
mod params;
mod probes;
mod request_origin;
mod resolved;
mod restrictions;
mod secret_access;
mod single_task;
mod stored;
mod suggest;
mod unsupported;
mod unused;
mod withheld_token;
mod workspace_hints;
mod workspaces;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_engine::{RunId, Submission, Time};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Bundle, Diagnostic, Document, Source};
use tenon_tekton::object::Object;
use tenon_tekton::{mask, missing_objects, references};

pub use checkout::{CHECKOUT_ANNOTATION, RunRepository, has_checkout};
pub use choose::task_names;
pub use clean_copies::{clean_copies, own_clean_copies};
pub use documents::{LoadedDocuments, check};
pub use draft::RequestDraft;
pub use error::{Error, Result};
pub use file_exchange::only_exchanges_files;
pub use limited_secrets::{LimitedSecret, SecretLimits};
pub use materials::{PodMaterials, RunMaterials};
pub use native::{
    GIT_SECRET_NAME, find_native_secrets, offer_repository_credentials, uses_git_clone,
};
pub use probes::probes;
pub use request_origin::RequestOrigin;
pub use resolved::{FetchedReference, FetchedReferencesByKey, prepare_with};
pub use secret_access::SecretAccess;
pub use single_task::uses_workspace;
pub use stored::{StoredObjects, read_stored_secrets};
pub use suggest::did_you_mean;
pub use unsupported::find_unsupported;
pub use unused::{UnusedArgument, find_unmatched_values, unasked};
pub use withheld_token::{WITHHELD_TOKEN_ANNOTATION, isolate_checkout, withholds_token};
pub use workspaces::{
    COPIED, claim, copy_directories, directory, is_directory, local_directories, rebind, sent,
};

/// A request to start one or more runs, from the command line or the API.
#[derive(Clone, Default, Debug, PartialEq, Serialize, Deserialize)]
pub struct RunRequest {
    /// The YAML documents that contain the runs, Pipelines, Tasks and other objects.
    pub sources: Vec<Source>,
    /// The name of the Pipeline to run. If `task` is also set, only this task of the Pipeline runs.
    pub pipeline: Option<String>,
    /// The name of the Task to run. If there is no such Task, the Pipelines are searched for a task
    /// with this name.
    pub task: Option<String>,
    /// The zero-based index of the PipelineRun or TaskRun to start, if the documents contain
    /// several.
    pub run: Option<usize>,
    /// The names and values of params for the runs. If a name occurs several times, the value is an
    /// array.
    pub params: Vec<(String, String)>,
    /// The workspace bindings as `(name, source)` pairs. A source is, for example, `emptyDir` or
    /// `claim:NAME`.
    pub workspaces: Vec<(String, String)>,
    /// The local directories that the documents may bind themselves: those of the parent run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inherited_directories: Vec<String>,
    /// The repository whose Git event starts the run. Clients cannot set it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<RunRepository>,
    /// The namespace of all objects that do not specify one.
    pub namespace: String,
    /// The timeout of each run in the format of Go, for example `1h30m`. It overrides the timeout
    /// in the documents.
    pub timeout: Option<String>,
    /// The maximum number of tasks of a run that execute at the same time. `None` means no limit.
    pub parallel: Option<u32>,
    /// Whether the runs use the cache of task results: `off` or `refresh`; see
    /// [`tenon_engine::task_cache::recipe::MODE`].
    pub cache: Option<String>,
    /// Whether the tasks record the hosts that they contact, like with `tenon.dev/record-hosts`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub records_hosts: bool,
    /// Whether a Kubernetes cluster with Tekton executes the runs. Overrides the annotation in the
    /// documents.
    pub for_cluster: Option<bool>,
    /// The W3C `traceparent` of the client, so that the runs continue its trace. An invalid value
    /// is ignored.
    pub traceparent: Option<String>,
    /// The W3C `tracestate` that belongs to `traceparent`. An invalid value is ignored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tracestate: Option<String>,
    /// Tekton's feature flags and default values that apply to the runs.
    pub flags: FeatureFlags,
    /// Whether the request comes from the command line or the API. This determines the wording of
    /// messages, and whether workspaces can be local directories.
    pub front: RequestOrigin,
}

/// The time and the random numbers from which the names and IDs of new runs are created.
pub struct RunSeed<'a> {
    /// The current time.
    pub now: Time,
    /// A function that returns random bits, from which IDs and names are created.
    pub random: &'a mut dyn FnMut() -> u64,
}

impl RunSeed<'_> {
    /// Creates a run ID from the time and random bits.
    pub fn run_id(&mut self) -> RunId {
        let millis = u64::try_from(self.now.0).unwrap_or_default();
        let random = u128::from((self.random)()) << 64 | u128::from((self.random)());
        RunId(ulid::Ulid::from_parts(millis, random))
    }
}

/// A warning or note for the user that does not make the request fail.
#[derive(Clone, Debug)]
pub enum RequestNotice {
    /// A warning about a YAML document of the request.
    Warning(Box<Diagnostic>),
    /// A note, such as a hint about how to use a workspace.
    Note(String),
}

/// A run that is ready to be submitted to the engine.
#[derive(Clone, Serialize, Deserialize)]
pub struct PreparedRun {
    pub submission: Submission,
    /// The Secrets and ConfigMaps of the run. They are never part of the submission.
    pub materials: RunMaterials,
}

/// Creates the requested runs in order, always at least one. Fails if a request from the API
/// selects several runs. Warnings and notes are passed to `remark`, even if this function fails.
///
/// For command-line requests, the caller must also check for unused params and workspaces with
/// [`unasked`].
pub fn prepare(
    request: &RunRequest,
    chance: &mut RunSeed<'_>,
    remark: &mut dyn FnMut(RequestNotice),
) -> Result<Vec<PreparedRun>> {
    prepare_with(request, &FetchedReferencesByKey::new(), None, chance, remark)
}

/// The runs of a request before their remote references are added.
struct DocumentRuns {
    /// Each run, with the object from which it was created.
    runs: Vec<(PreparedRun, Object)>,
    /// The documents of the request, and the stored objects that they refer to.
    bundle: Bundle,
}

fn prepare_documents(
    request: &RunRequest,
    answers: &FetchedReferencesByKey,
    mut shelf: Option<&mut dyn StoredObjects>,
    chance: &mut RunSeed<'_>,
    remark: &mut dyn FnMut(RequestNotice),
) -> Result<DocumentRuns> {
    params::check_names(request)?;
    let mut input = check(&request.sources, &request.flags);
    let narrowed =
        if input.has_errors() { narrow::omit_unused_documents(request, &input) } else { None };
    let request = match &narrowed {
        Some(narrowed) => &narrowed.request,
        None => request,
    };
    if let Some(narrowed) = &narrowed {
        let warnings = narrowed.warnings.iter().cloned();
        warnings.for_each(|warning| remark(RequestNotice::Warning(Box::new(warning))));
        input = narrowed.input.clone();
    }
    let mut warnings = check_diagnostics(&input)?;
    let is_run = |it: &Document| matches!(it.object, Object::PipelineRun(_) | Object::TaskRun(_));
    let has_runs = input.bundle.documents.iter().any(is_run);
    let is_new_run = request.pipeline.is_some() || request.task.is_some() || !has_runs;
    if let Some(shelf) = &mut shelf {
        stored::add_named(request, &request.namespace, &mut input.bundle, *shelf)?;
    }
    let runs = match choose::select_runs(request, &mut input.bundle, remark) {
        Ok(runs) => runs,
        Err(error) => {
            warnings
                .into_iter()
                .for_each(|warning| remark(RequestNotice::Warning(Box::new(warning))));
            return Err(error);
        }
    };
    if let Some(shelf) = shelf {
        let run_namespace = runs.first().and_then(Object::metadata).map(|it| it.namespace.as_str());
        let namespace = run_namespace.filter(|it| !it.is_empty()).unwrap_or(&request.namespace);
        stored::add_named(request, namespace, &mut input.bundle, shelf)?;
        stored::add_referred(request, answers, namespace, &mut input.bundle, shelf)?;
        warnings.retain(|warning| warning.code != codes::REFERENCE_MISSING);
        warnings.extend(references::check(&input.bundle));
    }
    warnings.extend(missing_objects::check(&input.bundle));
    let prepared = complete::create_submissions(request, &input.bundle, runs.clone(), chance)?;
    restrictions::check(request, &prepared)?;
    let is_delegated = |run: &PreparedRun| {
        request.for_cluster.unwrap_or_else(|| run.submission.run.is_for_cluster())
    };
    if prepared.iter().all(is_delegated) {
        warnings.retain(|warning| warning.code != tenon_tekton::codes::IGNORED_FIELD);
    }
    warnings.extend(flags::find_unapplied(request, &input.bundle));
    if !warnings.is_empty() {
        let runs_as_json = prepared.iter().map(|run| {
            let mut run = run.submission.run.clone();
            // A placeholder without a value does no harm in an annotation.
            run.metadata_mut().annotations.clear();
            serde_json::to_string(&run)
        });
        let texts: Vec<String> = runs_as_json.filter_map(Result::ok).collect();
        let concerns = references::select_relevant(&input.bundle, warnings, &runs, &texts);
        for warning in concerns.warnings {
            remark(RequestNotice::Warning(Box::new(warning)));
        }
        if !concerns.errors.is_empty() {
            return Err(Error::Documents(concerns.errors));
        }
    }
    let secrets: BTreeMap<_, _> = prepared.iter().flat_map(|run| &run.materials.secrets).collect();
    if let Some(note) = mask::short_values_warning(secrets.into_values()) {
        remark(RequestNotice::Note(note));
    }
    let hints = prepared.iter().flat_map(|run| workspace_hints::find(request, run, is_new_run));
    hints.for_each(|hint| remark(RequestNotice::Note(hint)));
    match request.front {
        RequestOrigin::Api => {
            let unasked = unasked(request, &prepared);
            unasked.into_iter().for_each(|it| remark(RequestNotice::Note(it.message)));
        }
        RequestOrigin::CommandLine if is_new_run => {
            prepared.iter().try_for_each(|run| missing::check(request, run))?;
        }
        RequestOrigin::CommandLine => {}
    }
    Ok(DocumentRuns { runs: prepared.into_iter().zip(runs).collect(), bundle: input.bundle })
}

/// Returns the warnings for the documents. If any diagnostic is an error, fails with all
/// diagnostics instead.
fn check_diagnostics(input: &LoadedDocuments) -> Result<Vec<Diagnostic>> {
    if input.has_errors() {
        return Err(Error::Documents(input.diagnostics.clone()));
    }
    Ok(input.diagnostics.clone())
}

#[cfg(test)]
mod tests;
