//! The data about a run that is known without its stored documents.

use std::collections::BTreeMap;

use tenon_engine::origin::DELIVERY_LABEL;
use tenon_engine::{PipelineKey, RunId, Time};
use tenon_proto::control::v1::Run;
use tenon_replica::replica::Children;

/// The role that a Tekton Results record plays within its run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordRole {
    /// The submitted PipelineRun or TaskRun.
    Run,
    /// A PipelineRun that belongs to another PipelineRun.
    InnerRun,
    /// A TaskRun that belongs to a PipelineRun.
    TaskRun,
    /// A CustomRun that belongs to a PipelineRun.
    CustomRun,
    /// The output of a PipelineRun or TaskRun.
    Log,
}

impl RecordRole {
    pub const ALL: [RecordRole; 5] = [
        RecordRole::Run,
        RecordRole::InnerRun,
        RecordRole::TaskRun,
        RecordRole::CustomRun,
        RecordRole::Log,
    ];
}

/// The label in which Tekton Triggers stores the ID of the event that started a run.
const EVENT_ID_LABEL: &str = "triggers.tekton.dev/triggers-eventid";

/// The estimated memory, in bytes, of a label without its key and value.
const LABEL_OVERHEAD_BYTES: usize = 64;

/// The Tekton Results data type of log records.
pub const LOG_TYPE: &str = "results.tekton.dev/v1alpha3.Log";

/// Returns the Tekton Results data type for objects of this kind.
pub fn type_of(kind: &str) -> &'static str {
    match kind {
        "PipelineRun" => "tekton.dev/v1.PipelineRun",
        "TaskRun" => "tekton.dev/v1.TaskRun",
        _ => "tekton.dev/v1beta1.CustomRun",
    }
}

/// Returns the Tekton Results status code for a run status. 0 means unknown or still running.
pub fn status_number(status: &str) -> i32 {
    match status {
        "succeeded" => 1,
        "failed" | "infrafailed" => 2,
        "timeout" => 3,
        "cancelled" => 4,
        _ => 0,
    }
}

/// A summary of a run that is available without reading its stored documents.
#[derive(Clone, Debug, PartialEq)]
pub struct RunFacts {
    /// The ID of the run.
    pub run: RunId,
    /// The UID of the run object.
    pub uid: String,
    /// The name of the run's `Result` in the Tekton Results API. It is taken from an annotation or
    /// the triggering event, and defaults to the run's UID. [`crate::Index::result_name`] also
    /// considers whether the name is available.
    pub result: String,
    /// The kind of the run: `PipelineRun` or `TaskRun`.
    pub kind: String,
    pub namespace: String,
    /// The name of the run object.
    pub name: String,
    /// The name of the Pipeline, or the name of the run if its Pipeline is inline. Empty for a
    /// TaskRun.
    pub pipeline: String,
    /// The key of the pipeline to which the run belongs.
    pub key: PipelineKey,
    /// Whether the run is for the main branch of its repository.
    pub is_main_branch: bool,
    /// Whether the run's verified origin names a PipelineRun in the files of a repository. False for
    /// manual and nested runs, and if the repository is only known from labels.
    pub is_from_repository: bool,
    /// Whether the run repeats an older commit or has params from a submitter. Its result then does
    /// not count for the health of its branch.
    pub is_unrepresentative: bool,
    /// The status as a number; see [`status_number`].
    pub status: i32,
    /// The reason of the condition `Succeeded`.
    pub reason: String,
    /// The time when the run started, or when it was accepted if it has not started yet.
    pub started: Time,
    /// The time when the run ended, or `None` if it is in progress.
    pub ended: Option<Time>,
    /// The run's time on agents in milliseconds, or `None` if it was not measured.
    pub agent_ms: Option<u64>,
    /// The labels of the run object.
    pub labels: BTreeMap<String, String>,
    /// The objects that the run has created. `None` if they are unknown.
    pub children: Option<Children>,
}

impl RunFacts {
    /// Returns the estimated memory of the run's labels, in bytes.
    pub fn label_bytes(&self) -> usize {
        self.labels.iter().map(|(key, value)| key.len() + value.len() + LABEL_OVERHEAD_BYTES).sum()
    }

    /// Builds the summary from the API's `Run` message. Returns `None` if the run ID is invalid.
    pub fn of(run: &Run) -> Option<RunFacts> {
        let id: RunId = run.id.parse().ok()?;
        let time = |text: &Option<String>| {
            let parsed = text.as_deref()?.parse::<jiff::Timestamp>();
            parsed.ok().map(|time| Time(time.as_millisecond()))
        };
        let reason = match (&*run.reason, &*run.status) {
            ("", "running") => "Running",
            ("", "pending") => "PipelineRunPending",
            (reason, _) => reason,
        };
        let uid = id.object_uid(&run.kind, &run.name);
        let result = shared_result_name(run).unwrap_or(&uid).to_owned();
        let ended = time(&run.ended_at);
        let has_tasks =
            run.tasks.as_ref().is_some_and(|it| it.succeeded + it.failed + it.skipped > 0);
        let has_no_children = run.kind == "TaskRun" || ended.is_some() && !has_tasks;
        Some(RunFacts {
            run: id,
            result,
            uid,
            kind: run.kind.clone(),
            namespace: run.namespace.clone(),
            name: run.name.clone(),
            // The API returns the name of the Task here if the run is a TaskRun.
            pipeline: if run.kind == "PipelineRun" { run.pipeline.clone() } else { String::new() },
            key: crate::pipeline_key(run),
            is_main_branch: run.main_branch,
            is_from_repository: run
                .origin
                .as_ref()
                .is_some_and(|origin| origin.kind != "unknown" && !origin.pipeline.is_empty()),
            is_unrepresentative: crate::is_unrepresentative(run),
            status: status_number(&run.status),
            reason: reason.to_owned(),
            started: time(&run.started_at).unwrap_or(created(id)),
            ended,
            agent_ms: run.agent_ms,
            labels: run.labels.clone(),
            children: has_no_children.then(Children::default),
        })
    }

    /// The time of the last known change of the run.
    pub fn updated(&self) -> Time {
        self.ended.unwrap_or(self.started)
    }
}

/// Returns the name of the `Result` that a run shares with others, if there is one. The author of a
/// pull request controls its files, so only the coordinator names the result of such a run.
fn shared_result_name(run: &Run) -> Option<&str> {
    let label = |key: &str| run.labels.get(key).map(String::as_str);
    let origin = run.origin.as_ref();
    // The coordinator does not set this label on manual and nested runs.
    let delivery =
        label(DELIVERY_LABEL).filter(|_| origin.is_some_and(|it| !it.pipeline.is_empty()));
    if run.pull_request.is_some() || origin.is_some_and(|origin| origin.from_fork) {
        return delivery.filter(|name| is_name(name));
    }
    let annotation = run.result.split_once("/results/");
    let annotation = annotation.filter(|(parent, _)| *parent == run.namespace);
    let names = [annotation.map(|(_, name)| name), label(EVENT_ID_LABEL), delivery];
    names.into_iter().flatten().find(|name| is_name(name))
}

/// Returns whether a string is a valid `Result` name in the Tekton Results API.
pub fn is_name(name: &str) -> bool {
    let is_allowed =
        |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-' || it == b'_';
    (1..=63).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// The time when a run was accepted, which is part of its ID.
pub fn created(run: RunId) -> Time {
    Time(i64::try_from(run.0.timestamp_ms()).unwrap_or(i64::MAX))
}
