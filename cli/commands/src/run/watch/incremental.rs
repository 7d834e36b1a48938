//! Turns on incremental builds in the runs of `tenon run --watch`.

use tenon_engine::declared_paths::BUILD_CACHE_PATHS;
use tenon_intake::RunRequest;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Source, load};
use tenon_tekton::object::Object;
use tenon_tekton::v1::{ParamSpec, ParamValue};

use super::is_watched;

/// The param with which a pipeline from `tenon init` reuses the project's own compiled files.
pub const INCREMENTAL_PARAM: &str = "incremental";

/// Sets the param in a watched run, unless the user has set it. Returns whether it has done so.
pub fn enable_incremental_builds(request: &mut RunRequest) -> bool {
    let is_enabled = is_watched()
        && request.params.iter().all(|(name, _)| name != INCREMENTAL_PARAM)
        && offers_incremental_builds(&request.sources, &request.flags);
    if is_enabled {
        request.params.push((INCREMENTAL_PARAM.to_owned(), "true".to_owned()));
    }
    is_enabled
}

/// Returns whether the files declare the param for builds, and no run in them sets it. In a file
/// without build caches, a param with this name has another meaning.
fn offers_incremental_builds(sources: &[Source], flags: &FeatureFlags) -> bool {
    let mut is_offered = false;
    for document in &load(sources, flags).bundle.documents {
        let is_switch = |param: &ParamSpec| {
            matches!(&param.default, Some(ParamValue::String(value)) if value == "false")
                && document.source.text.contains(BUILD_CACHE_PATHS)
        };
        let declared = match &document.object {
            Object::Pipeline(pipeline) => &pipeline.spec.params,
            Object::Task(task) => &task.spec.params,
            Object::PipelineRun(run)
                if run.spec.params.iter().any(|param| param.name == INCREMENTAL_PARAM) =>
            {
                return false;
            }
            _ => continue,
        };
        match declared.iter().find(|param| param.name == INCREMENTAL_PARAM) {
            Some(param) if is_switch(param) => is_offered = true,
            Some(_) => return false,
            None => {}
        }
    }
    is_offered
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_param_of_a_pipeline_with_build_caches_is_set() {
        for (annotation, param, expected) in [
            (BUILD_CACHE_PATHS, "incremental", true),
            (BUILD_CACHE_PATHS, "verbose", false),
            ("example.com/backup", "incremental", false),
        ] {
            let text = format!(
                "apiVersion: tekton.dev/v1\nkind: Pipeline\n\
                 metadata: {{name: ci, annotations: {{{annotation}: out}}}}\n\
                 spec: {{params: [{{name: {param}, default: 'false'}}]}}\n"
            );
            let sources = [Source { name: "ci.yaml".into(), text: text.as_str().into() }];
            assert_eq!(offers_incremental_builds(&sources, &FeatureFlags::default()), expected);
        }
    }
}
