//! Records a pipeline that could not start as a failed run, so that lists, chats and the event
//! stream show it. One command creates and ends the run, so a new leader has nothing to finish.

use std::collections::BTreeMap;
use std::time::Duration;

use tenon_engine::run_context::RunContext;
use tenon_engine::{Submission, VerifiedOrigin};
use tenon_fault::Result;
use tenon_history::CommitDetails;
use tenon_intake::{PreparedRun, RunMaterials, RunSeed};
use tenon_replica::command::IdempotencyKey;
use tenon_replica::wall_clock::now;
use tenon_service::StartedRun;
use tenon_tekton::k8s::ObjectMeta;
use tenon_tekton::load::PIPELINES_AS_CODE_PREFIX;
use tenon_tekton::names::restrict_length;
use tokio::time::Instant;

use crate::GitService;

/// The maximum length of the message of a failed start, in characters.
const MAX_MESSAGE_CHARS: usize = 4000;
/// The maximum length of a run's name before its random suffix.
const MAX_NAME_CHARS: usize = 57;
/// The timeout for storing the run in the cluster.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// A run that should have started, but could not.
pub(crate) struct FailedStart {
    pub origin: VerifiedOrigin,
    /// Any text. The name of the run is derived from it.
    pub name: String,
    /// The problem and its remedy. It must contain no secrets, because nothing is masked.
    pub message: String,
    pub details: CommitDetails,
    pub context: Option<RunContext>,
    pub key: Option<IdempotencyKey>,
}

impl GitService {
    /// Stores a run that has failed with the message of `start`. If a run already has the
    /// idempotency key, returns that run instead. Quotas apply, except to schedules.
    pub(crate) async fn record_failed_start(&self, start: FailedStart) -> Result<StartedRun> {
        let FailedStart { origin, name, message, details, context, key } = start;
        let id = RunSeed { now: now(), random: &mut || self.cluster.entropy() }.run_id();
        let generate_name = to_name_prefix(&name);
        let name = id.generated_name(&generate_name);
        let mut metadata = ObjectMeta {
            uid: id.object_uid("PipelineRun", &name),
            name,
            generate_name,
            namespace: origin.namespace.clone(),
            labels: repository_labels(&origin),
            ..ObjectMeta::default()
        };
        details.write_annotations(&mut metadata.annotations);
        let message: String = message.chars().take(MAX_MESSAGE_CHARS).collect();
        let mut submission = Submission::for_failed_start(id, metadata, &message);
        submission.context = context.map(Box::new);
        let prepared = Box::new(PreparedRun { submission, materials: RunMaterials::default() });
        self.cluster.submit_run(prepared, origin, key, false, Instant::now() + SUBMIT_TIMEOUT).await
    }
}

/// Converts any text to a valid `generateName`.
fn to_name_prefix(text: &str) -> String {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let name: String =
        words.flat_map(|word| word.chars().chain(['-'])).take(MAX_NAME_CHARS).collect();
    match name.trim_end_matches('-') {
        "" => "run-".to_owned(),
        name => format!("{}-", name.to_ascii_lowercase()),
    }
}

/// Returns the labels by which sinks and retention rules can select the runs of a repository.
fn repository_labels(origin: &VerifiedOrigin) -> BTreeMap<String, String> {
    let pull_request = origin.pull_request.map(|number| number.to_string()).unwrap_or_default();
    [("repository", &origin.repository), ("sha", &origin.commit), ("pull-request", &pull_request)]
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(key, value)| (format!("{PIPELINES_AS_CODE_PREFIX}{key}"), restrict_length(value)))
        .collect()
}

#[cfg(test)]
mod tests {
    use tenon_tekton::names::is_valid_prefix;

    use super::*;

    #[test]
    fn any_text_becomes_a_valid_name() {
        for (text, expected) in [
            ("nightly", "nightly-"),
            (".tekton/My CI.yaml", "tekton-my-ci-yaml-"),
            ("$(ü)", "run-"),
            ("", "run-"),
            (&"x".repeat(300), &format!("{}-", "x".repeat(MAX_NAME_CHARS))),
        ] {
            assert_eq!(to_name_prefix(text), expected);
            assert!(is_valid_prefix(expected));
        }
    }
}
