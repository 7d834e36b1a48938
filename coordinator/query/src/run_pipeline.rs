//! Finds the pipeline to which a run of the API belongs.

use tenon_engine::PipelineKey;
use tenon_proto::control::v1::Run;

/// Returns whether the result of a run says nothing about the current state of its branch, because the
/// run repeats an older commit or has the params of a submitter.
pub fn is_unrepresentative(run: &Run) -> bool {
    run.origin.as_ref().is_some_and(|origin| origin.outdated || origin.submitter_params)
}

/// Returns the key of the pipeline to which a run belongs.
pub fn pipeline_key(run: &Run) -> PipelineKey {
    PipelineKey {
        namespace: run.namespace.clone(),
        repository: run.repository.clone(),
        branch: run.branch.clone(),
        pull_request: run.pull_request,
        name: run.pipeline_name.clone(),
    }
}
