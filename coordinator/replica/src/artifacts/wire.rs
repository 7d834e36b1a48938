//! The messages about artifacts between the leader and the agents.

use tenon_engine::AttemptId;
use tenon_engine::artifacts::{
    ArtifactSpec, MAX_ARTIFACTS, MissingFiles, SaveCondition, SavedArtifact, sanitize_name,
};
use tenon_proto::agent::v1::{
    self as proto, ArtifactRequest, CoordinatorMessage, coordinator_message,
};

use super::local_directory;
use crate::replica::Replica;
use crate::wire::attempt_from_wire;

/// The maximum length in bytes of a text that an agent reports about an artifact.
const MAX_TEXT_BYTES: usize = 1024;

/// Adds the requests for the declared artifacts to a message that starts an attempt. Other messages
/// do not change.
pub(crate) fn add_requests(replica: &Replica, message: &mut CoordinatorMessage) {
    if let Some(coordinator_message::Message::Start(task)) = &mut message.message
        && let Ok(attempt) = attempt_from_wire(task.attempt.clone())
    {
        task.artifacts = create_requests(replica, &attempt);
    }
}

fn create_requests(replica: &Replica, attempt: &AttemptId) -> Vec<ArtifactRequest> {
    let engine = replica.engine();
    let specs = match engine.declared_artifacts(attempt) {
        Ok(specs) if specs.is_empty() => return Vec::new(),
        Ok(specs) => specs,
        Err(problem) => {
            let name = sanitize_name(engine.task_name(attempt).unwrap_or_default());
            let spec = ArtifactSpec { name, ..ArtifactSpec::default() };
            return vec![ArtifactRequest { problem, ..to_request(spec) }];
        }
    };
    let namespace = engine.pod(attempt).map_or("", |pod| &pod.namespace);
    let (max_bytes, limit_message) = replica.available_artifact_bytes(attempt.run, namespace);
    let problem = replica.check_artifact_count(attempt.run, namespace).err().unwrap_or_default();
    let to_limited_request = |spec: ArtifactSpec| {
        let store = replica.local_store();
        let directory =
            store.map(|it| local_directory(it, attempt.run, &attempt.task_run, &spec.name));
        ArtifactRequest {
            max_bytes,
            problem: problem.clone(),
            limit_message: limit_message.clone(),
            local_directory: directory.unwrap_or_default().to_string_lossy().into_owned(),
            ..to_request(spec)
        }
    };
    specs.into_iter().map(to_limited_request).collect()
}

fn to_request(spec: ArtifactSpec) -> ArtifactRequest {
    ArtifactRequest {
        name: spec.name,
        paths: spec.paths,
        on_success: spec.when != SaveCondition::OnFailure,
        on_failure: spec.when != SaveCondition::OnSuccess,
        required: spec.if_no_files_found == MissingFiles::Error,
        ignore_missing: spec.if_no_files_found == MissingFiles::Ignore,
        include_hidden: spec.include_hidden_files,
        retention_days: spec.retention_days,
        ..ArtifactRequest::default()
    }
}

/// Converts an agent's report about artifacts to the engine's type, and limits its size.
pub(crate) fn saved_from_wire(saved: proto::ArtifactsSaved) -> Vec<SavedArtifact> {
    let limited = |mut text: String| {
        text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
        (!text.is_empty()).then_some(text)
    };
    let convert = |it: proto::SavedArtifact| SavedArtifact {
        name: sanitize_name(&it.name),
        snapshot: limited(it.snapshot),
        bytes: it.bytes,
        files: it.files,
        retention_days: it.retention_days,
        page: limited(it.page),
        coverage: (it.coverable_lines > 0).then_some((it.covered_lines, it.coverable_lines)),
        problem: limited(it.problem),
    };
    saved.artifacts.into_iter().take(MAX_ARTIFACTS).map(convert).collect()
}
