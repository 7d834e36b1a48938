//! Leaves the settings that a run does not contain to the Kubernetes cluster that executes it.
//!
//! The loader fills in Tekton's built-in defaults, which would override those of the cluster. Only
//! the document still shows whether the user has written a value.

use tenon_engine::cluster_run::IMPLICIT_NAMESPACE;
use tenon_engine::command::RunObject;
use tenon_tekton::duration::GoDuration;
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Bundle, Node};
use tenon_tekton::object::Object;
use tenon_tekton::taskrun::default_timeout;

use super::RunRequest;

/// Removes the built-in ServiceAccount and timeout from a run for a Kubernetes cluster, and notes if
/// it has no namespace. `loaded` is the run as it is in `bundle`.
pub(super) fn remove_defaults(
    request: &RunRequest,
    bundle: &Bundle,
    loaded: &Object,
    run: &mut RunObject,
) {
    if !request.for_cluster.unwrap_or_else(|| run.is_for_cluster()) {
        return;
    }
    let Some(document) = bundle.documents.iter().find(|document| document.object == *loaded) else {
        return;
    };
    let is_written = |paths: &[&str]| paths.iter().any(|path| has_text(&document.root, path));
    if !is_written(&["metadata.namespace"]) {
        run.metadata_mut().annotations.insert(IMPLICIT_NAMESPACE.to_owned(), "true".to_owned());
    }
    let built_in = FeatureFlags::default();
    // The first path of each list also belongs to PipelineRuns of the version v1beta1.
    let has_account =
        is_written(&["spec.serviceAccountName", "spec.taskRunTemplate.serviceAccountName"]);
    let has_timeout =
        request.timeout.is_some() || is_written(&["spec.timeout", "spec.timeouts.pipeline"]);
    let is_default =
        |timeout: &mut GoDuration| !has_timeout && *timeout == default_timeout(&built_in);
    let account = match run {
        RunObject::PipelineRun(run) => {
            if let Some(timeouts) = &mut run.spec.timeouts {
                timeouts.pipeline.take_if(is_default);
            }
            run.spec.timeouts.take_if(|timeouts| *timeouts == Default::default());
            &mut run.spec.task_run_template.service_account_name
        }
        RunObject::TaskRun(run) => {
            run.spec.timeout.take_if(is_default);
            &mut run.spec.service_account_name
        }
    };
    if !has_account && *account == built_in.defaults.default_service_account {
        account.clear();
    }
}

/// Returns whether a document has a non-empty string at a path such as `spec.timeout`.
fn has_text(root: &Node, path: &str) -> bool {
    let node = path.split('.').try_fold(root, Node::get);
    node.and_then(Node::as_str).is_some_and(|text| !text.is_empty())
}
