//! Finds out whether a cluster would start a run, without executing anything.

use serde_json::Value;
use tenon_engine::{Command, Engine, Time};
use tenon_intake::{
    Error, FetchedReferencesByKey, RequestOrigin, RunRequest, RunSeed, StoredObjects, prepare_with,
};
use tenon_tekton::Object;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Severity, Source};
use tenon_tekton::pipelinerun::is_custom_task;
use tenon_tekton::pod::{SEVERAL_CLAIMS_HINT, count_claims};
use tenon_tekton::v1::{PipelineRun, PipelineTask, WorkspaceBinding};

use super::category::Category;
use super::objects::{Installation, text};
use crate::references::assumed_objects::AssumedObjects;

/// The reasons with which the engine rejects a run whose Pipeline or Task it does not have.
const MISSING_REASONS: [&str; 3] =
    ["CouldntGetPipeline", "CouldntGetTask", "TaskRunResolutionFailed"];

pub enum Start {
    Accepted,
    /// The run or one of its tasks is refused, with this message.
    Rejected(String),
    /// The files are not enough to decide, for this reason.
    Unknown(String),
}

/// Submits runs to an engine without agents. The files stand for the objects of the cluster.
pub struct StartCheck<'a> {
    installation: Installation,
    pub(super) flags: &'a FeatureFlags,
}

impl<'a> StartCheck<'a> {
    pub fn new(sources: &[Source], flags: &'a FeatureFlags) -> StartCheck<'a> {
        StartCheck { installation: Installation::read(sources, &[]), flags }
    }

    /// Checks a valid run. `companions` are the other objects of its template, and `namespace` is
    /// used if the run has none.
    pub fn check(&self, run: &Value, companions: &[Value], namespace: Option<&str>) -> Start {
        let namespace = text(&run["metadata"]["namespace"]).or(namespace);
        let request = RunRequest {
            sources: companions.iter().chain([run]).map(to_source).collect(),
            namespace: namespace.unwrap_or("default").to_owned(),
            flags: self.flags.clone(),
            front: RequestOrigin::Api,
            ..RunRequest::default()
        };
        let mut stored =
            ObjectsInFiles { installation: &self.installation, has_namespace: namespace.is_some() };
        let time = Time::default();
        let mut seed = RunSeed { now: time, random: &mut || 0 };
        let fetched = FetchedReferencesByKey::new();
        let prepared = prepare_with(&request, &fetched, Some(&mut stored), &mut seed, &mut |_| {});
        let submission = match prepared.map(|runs| runs.into_iter().next()) {
            Ok(Some(run)) => run.submission,
            Ok(None) => return Start::Accepted,
            Err(Error::Documents(found)) => {
                let error = found.iter().find(|found| found.severity == Severity::Error);
                return Start::Unknown(error.map(|error| error.text()).unwrap_or_default());
            }
            Err(error) => return Start::Rejected(error.to_string()),
        };
        if !submission.unresolved().is_empty() {
            return Start::Unknown("it uses remote Tasks or Pipelines".to_owned());
        }
        let (mut engine, id) = (Engine::new(), submission.run_id);
        engine.apply(Command::Submit { time, submission: Box::new(submission) });
        if self.flags.coschedule.allows_only_one_claim()
            && let Some(Object::PipelineRun(run)) = engine.objects(id).first()
            && let Some(task) = find_task_with_several_claims(run)
        {
            return Start::Rejected(format!(
                "task {task:?} binds several PersistentVolumeClaims; {SEVERAL_CLAIMS_HINT}"
            ));
        }
        match engine.outcome(id).filter(|outcome| outcome.rejected) {
            None => Start::Accepted,
            Some(outcome) if MISSING_REASONS.contains(&outcome.reason.as_str()) => {
                Start::Unknown("it uses Tasks or Pipelines that are not in the files".to_owned())
            }
            Some(outcome) => Start::Rejected(format!("{}: {}", outcome.reason, outcome.message)),
        }
    }
}

/// Returns the first task that binds several claims. The engine only notices this when the task
/// starts.
fn find_task_with_several_claims(run: &PipelineRun) -> Option<&str> {
    let spec = run.status.as_ref()?.pipeline_spec.as_ref()?;
    let has_several_claims = |task: &&PipelineTask| {
        let is_used = |binding: &&WorkspaceBinding| {
            task.workspaces.iter().any(|used| match used.workspace.as_str() {
                "" => used.name == binding.name,
                workspace => workspace == binding.name,
            })
        };
        let is_task =
            !is_custom_task(task) && (task.task_ref.is_some() || task.task_spec.is_some());
        is_task && count_claims(run.spec.workspaces.iter().filter(is_used)) > 1
    };
    spec.tasks.iter().chain(&spec.finally).find(has_several_claims).map(|task| task.name.as_str())
}

pub(super) fn to_source(object: &Value) -> Source {
    Source { name: "<template>".to_owned(), text: object.to_string().into() }
}

struct ObjectsInFiles<'a> {
    installation: &'a Installation,
    /// Whether the namespace of the run is known. Otherwise, objects of all namespaces match.
    has_namespace: bool,
}

impl StoredObjects for ObjectsInFiles<'_> {
    fn get(&mut self, namespace: &str, kind: &str, name: &str) -> Option<Source> {
        AssumedObjects.get(namespace, kind, name).or_else(|| {
            let found = self.installation.find(kind, name, self.has_namespace.then_some(namespace));
            let found = found.filter(|object| object.category == Category::Supported)?;
            Some(to_source(&found.json))
        })
    }

    fn names(&mut self, _: &str, _: &str) -> Vec<String> {
        Vec::new()
    }
}
