//! Finds the pipeline to which a run of the API belongs.

use tenon_engine::PipelineKey;
use tenon_engine::event::pipeline_name;
use tenon_proto::control::v1::Run;

/// Returns the key of the pipeline to which a run belongs.
pub fn pipeline_key(run: &Run) -> PipelineKey {
    let name = pipeline_name(Some(&run.pipeline), &run.name);
    PipelineKey::new(&run.namespace, name, &run.labels, Some(&run.branch))
}
