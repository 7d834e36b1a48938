//! Adds the default annotations of a namespace to its new PipelineRuns.
//!
//! An operator sets a default with the same annotation or label on the Namespace object, which other
//! roles cannot change. The annotation becomes a part of the submission, so a later change of the
//! default affects neither the run nor its reruns.
//!
//! Without a default, imported jobs that pass files on get separate workspaces, because this cannot
//! change their result.

use serde_json::Value;
use tenon_engine::{RunObject, SEPARATE_WORKSPACES, Submission};
use tenon_fault::Result;
use tenon_intake::only_exchanges_files;
use tenon_replica::Coordinator;
use tenon_replica::history::namespace_of;
use tenon_replica::replica::ObjectKey;
use tenon_service::blocking;
use tenon_tekton::k8s::ObjectMeta;

use crate::Handle;

/// The kind of the objects that contain the defaults.
const NAMESPACE_KIND: &str = "Namespace";
/// The annotation that decides when claims are saved. Separate copies need snapshots.
const SNAPSHOTS: &str = "tenon.dev/workspace-snapshots";

impl Handle {
    /// Adds the defaults of a run's namespace to the run. Does nothing while
    /// [`waits_for_pipeline`] is true, because the Pipeline can override them.
    pub(crate) async fn add_namespace_defaults(&self, submission: &mut Submission) -> Result<()> {
        if !self.options().saves_claims || !accepts_separate_workspaces(submission) {
            return Ok(());
        }
        let key = ObjectKey::new(NAMESPACE_KIND, "", namespace_of(submission).as_str());
        let handle = self.clone();
        let namespace = blocking(move || handle.stored_object(&key)).await?;
        let is_separate =
            match namespace.iter().flat_map(|namespace| find_values(&namespace.content)).next() {
                Some(value) => value == "true",
                None => only_exchanges_files(submission) && self.can_all_agents_save_layers().await,
            };
        if is_separate {
            let annotations = &mut submission.run.metadata_mut().annotations;
            annotations.insert(SEPARATE_WORKSPACES.to_owned(), "true".to_owned());
        }
        Ok(())
    }

    async fn can_all_agents_save_layers(&self) -> bool {
        let check = |coordinator: &Coordinator| {
            let agents = coordinator.replica().meta().agents.values();
            let mut agents = agents.filter(|agent| !agent.removed && agent.is_up()).peekable();
            agents.peek().is_some() && agents.all(|agent| agent.offer.saves_layers)
        };
        self.query(check).await == Some(true)
    }
}

/// Returns whether the run refers to a remote Pipeline that the leader has not fetched yet.
pub(crate) fn waits_for_pipeline(submission: &Submission) -> bool {
    submission.to_resolve
        && submission.run_reference().is_some()
        && find_pipeline(submission).is_none()
}

/// Returns the values of a Namespace object's annotation and label, in the order of their precedence.
fn find_values(namespace: &Value) -> impl Iterator<Item = &str> {
    let find = |field| namespace["metadata"][field][SEPARATE_WORKSPACES].as_str();
    ["annotations", "labels"].into_iter().filter_map(find).map(str::trim)
}

/// Returns whether a run can use separate workspaces, and leaves the choice to its namespace.
fn accepts_separate_workspaces(submission: &Submission) -> bool {
    let RunObject::PipelineRun(run) = &submission.run else { return false };
    if submission.delegated || submission.rerun.is_some() || waits_for_pipeline(submission) {
        return false;
    }
    let sources = [Some(&run.metadata), find_pipeline(submission)];
    let find = |key: &str| {
        let mut sources = sources.iter().flatten();
        sources.find_map(|source| source.annotations.get(key).or_else(|| source.labels.get(key)))
    };
    find(SEPARATE_WORKSPACES).is_none() && find(SNAPSHOTS).is_none_or(|when| when.trim() != "never")
}

/// Returns the metadata of the Pipeline to which a PipelineRun refers.
fn find_pipeline(submission: &Submission) -> Option<&ObjectMeta> {
    let RunObject::PipelineRun(run) = &submission.run else { return None };
    let key = match submission.run_reference() {
        Some(remote) => remote.key(),
        None => run.spec.pipeline_ref.as_ref()?.name.clone(),
    };
    Some(&submission.pipelines.get(&key)?.metadata)
}
