//! Finds the pipeline to which a run of the API belongs.

use tenon_engine::PipelineKey;
use tenon_engine::event::pipeline_name;
use tenon_proto::control::v1::Run;

/// Returns whether the result of a run says nothing about the current state of its branch, because the
/// run repeats an older commit or has the params of a submitter.
pub fn is_unrepresentative(run: &Run) -> bool {
    run.origin.as_ref().is_some_and(|origin| origin.outdated || origin.submitter_params)
}

/// Returns the key of the pipeline to which a run belongs.
pub fn pipeline_key(run: &Run) -> PipelineKey {
    let in_repository = run.origin.as_ref().map(|origin| origin.pipeline.as_str());
    // Coordinators of older releases do not send `pipeline_name`.
    let name = [Some(&*run.pipeline_name), in_repository]
        .into_iter()
        .flatten()
        .find(|name| !name.is_empty())
        .unwrap_or_else(|| pipeline_name(Some(&run.pipeline), &run.name));
    PipelineKey {
        namespace: run.namespace.clone(),
        repository: run.repository.clone(),
        branch: run.branch.clone(),
        pull_request: run.pull_request,
        name: name.to_owned(),
    }
}
