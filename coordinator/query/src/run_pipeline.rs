//! Finds the pipeline to which a run of the API belongs.

use tenon_engine::PipelineKey;
use tenon_engine::event::pipeline_name;
use tenon_proto::control::v1::Run;

/// Returns the key of the pipeline to which a run belongs.
pub fn pipeline_key(run: &Run) -> PipelineKey {
    let in_repository = run.origin.as_ref().map(|origin| origin.pipeline.as_str());
    let name = in_repository
        .filter(|name| !name.is_empty())
        .unwrap_or_else(|| pipeline_name(Some(&run.pipeline), &run.name));
    PipelineKey {
        namespace: run.namespace.clone(),
        repository: run.repository.clone(),
        branch: run.branch.clone(),
        pull_request: run.pull_request,
        name: name.to_owned(),
    }
}
