//! Warns about the annotations of Tenon that have no effect when Tekton executes a run.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use tenon_task::backend::Sink;
use tenon_tekton::pod::Pod;

/// The annotations without an effect, each with the consequence for the user.
const IGNORED: [(&str, &str); 4] = [
    ("tenon.dev/cache", "tasks always run"),
    ("tenon.dev/inputs", "tasks always run, and see all files"),
    ("tenon.dev/cache-paths", "no directories are cached"),
    ("tenon.dev/build-cache-paths", "no directories are cached"),
];

/// The annotations about which a run has already had a warning.
#[derive(Default)]
pub(super) struct IgnoredAnnotations(Mutex<BTreeSet<&'static str>>);

impl IgnoredAnnotations {
    /// Warns about the annotations of an attempt's Pod, once for each annotation and run.
    pub async fn warn(&self, pod_json: &str, sink: &dyn Sink) {
        let Ok(pod) = Pod::from_json(pod_json) else { return };
        for (key, consequence) in IGNORED {
            let value = pod.annotations.get(key).map_or("", |value| value.trim());
            if !["", "false"].contains(&value)
                && self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(key)
            {
                let warning =
                    format!("warning: {key} has no effect on a Kubernetes cluster: {consequence}");
                sink.note(&warning).await;
            }
        }
    }
}
