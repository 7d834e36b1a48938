//! Access to stored runs. The trait [`RunSource`] has one implementation for the runs of this machine
//! and one for the runs of a cluster.

mod approval;
mod cancel;
mod cluster_runs;
mod explain;
mod files;
mod find_run;
mod kept_attempts;
mod local_events;
mod local_logs;
mod local_runs;
mod removal;

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use serde::Serialize;
use tenon_engine::Time;
use tenon_engine::cluster_run::{BACKEND, CLUSTER};
use tenon_history::{PrunePolicy, ReadResult, StoredEvent};
use tenon_input::Project;
use tenon_process::exit::Failure;
use tenon_protect::WorkspaceFiles;
use tenon_proto::control::v1::{
    ListRunsRequest, LogMarks, LogMarksRequest, LogPage, ReadLogRequest, Run, RunActivity,
    SearchLogsRequest, SearchLogsResponse, SubscribeRequest,
};
use tenon_reporter::filter::Filter;
use tenon_reporter::follow::{EventDisplay, FollowResult, Source, follow};

pub use approval::ApprovalDecision;
pub use cancel::CancelRequest;
pub use cluster_runs::ClusterRuns;
pub use explain::{RunExplanation, TaskHistory, TaskState, describe_end};
pub use files::{FilesRequest, Workspace, read_snapshot};
pub use find_run::find_run;
pub use kept_attempts::{find_attempts, latest_placement};
pub use local_logs::LocalLogs;
pub use removal::{RemovableRun, RemovalResult};

/// Access to stored runs, either on this machine or on a cluster.
pub trait RunSource {
    /// Lists the runs that match the request, newest first, and at most `limit` of them.
    fn list(&self, request: ListRunsRequest, limit: Option<usize>) -> Result<Vec<Run>, Failure>;

    /// Lists the matching runs of one project directory, newest first. A cluster does not know the
    /// projects of its runs, so it returns the matching runs of all projects.
    fn list_project(
        &self,
        _project: &Project,
        request: ListRunsRequest,
        limit: Option<usize>,
    ) -> Result<Vec<Run>, Failure> {
        self.list(request, limit)
    }

    /// Returns the project directory in which the user started a run, or `None` if it is unknown.
    fn project(&self, _run: &Run) -> Option<String> {
        None
    }

    /// Returns the URL of a run's web page. The runs of this machine have none.
    fn page_url(&self, _run: &Run) -> Option<String> {
        None
    }

    /// Returns the message for the user if no run matches the filters.
    fn no_runs_message(&self) -> Result<String, Failure> {
        Ok("no matching runs\n".to_owned())
    }

    /// Finds a run by its ID, the beginning of its ID, its name, or the word `latest`.
    fn find(&self, text: &str) -> Result<Run, Failure>;
    fn get(&self, run: &Run) -> Result<Run, Failure>;

    /// Returns the stored events of a run that match a query.
    fn events(&self, query: &EventQuery) -> Result<RunEvents, Failure>;

    /// Returns the JSON lines that a request of the event stream selects. Without a run, these are
    /// the events of a whole cluster, or of the latest local run.
    fn subscribe(&self, request: SubscribeRequest) -> Result<Box<dyn Source>, Failure>;

    /// Restricts a query to start at the last `lines` existing lines, like `tail`. Lines added
    /// later are still included.
    fn limit_to_last(&self, query: &mut EventQuery, lines: u64) -> Result<(), Failure>;

    /// Changes a query so that it only returns events at or after `time`.
    fn limit_to_time(&self, query: &mut EventQuery, time: Time) -> Result<(), Failure>;

    /// Reads a range of log lines of a step.
    fn read_log(&self, request: ReadLogRequest) -> Result<LogPage, Failure>;

    /// Returns the lines of a step's log that contain errors or show why the step has failed.
    fn mark_log(&self, request: LogMarksRequest) -> Result<LogMarks, Failure>;

    /// Searches the logs of a run, and passes each response with matches to `see`, until `see`
    /// returns false. The last response summarises the whole search.
    fn search_logs(
        &self,
        request: SearchLogsRequest,
        see: &mut dyn FnMut(SearchLogsResponse) -> bool,
    ) -> Result<(), Failure>;

    /// Returns the PipelineRun or TaskRun of a run, and the objects that belong to it, as YAML.
    fn objects(&self, run: &Run) -> Result<String, Failure>;

    /// Explains the state of every task in a run: what it does, what it waits for, or how it ended.
    fn explain(&self, run: &Run) -> Result<RunExplanation, Failure>;

    /// Prints which of the user's files a completed run has removed or changed.
    fn report_changes(&self, _run: &Run) -> Result<(), Failure> {
        Ok(())
    }

    /// Returns the workspaces of a run whose files can be listed or downloaded.
    fn workspaces(&self, run: &Run) -> Result<Vec<Workspace>, Failure>;

    /// Lists or downloads the files of a workspace.
    fn files(&self, request: &FilesRequest<'_>) -> Result<WorkspaceFiles, Failure>;
    fn cancel(&self, run: &Run, cancel_request: CancelRequest) -> Result<Run, Failure>;

    /// Approves or rejects a task that waits for approval.
    fn decide(&self, run: &Run, decision: &ApprovalDecision) -> Result<Run, Failure>;

    /// Returns the approvals and rejections of a run, and the person who started it again.
    fn activity(&self, run: &Run) -> Result<RunActivity, Failure>;

    /// Starts a pending run. `text` is its ID or name.
    fn release(&self, text: &str) -> Result<Run, Failure>;

    /// Returns the connection to the cluster, or `None` for the runs of this machine.
    fn cluster(&self) -> Option<&ClusterRuns> {
        None
    }

    /// Pins a run, so that it is never removed automatically. `why` is the reason that is shown to
    /// users. If it is `None`, the run is unpinned.
    fn pin(&self, run: &Run, why: Option<String>) -> Result<(), Failure>;

    /// Returns the completed runs that exceed the policy's age or count limit, newest first.
    fn find_removable(&self, policy: PrunePolicy) -> Result<Vec<RemovableRun>, Failure>;

    /// Returns the runs that [`RunSource::remove`] would remove without `force`, but removes
    /// nothing.
    fn preview_removal(&self, runs: Vec<RemovableRun>) -> Result<RemovalResult, Failure> {
        Ok(RemovalResult { removed: runs, kept: Vec::new() })
    }

    /// Removes runs with all their data.
    fn remove(&self, runs: Vec<RemovableRun>, force: bool) -> Result<RemovalResult, Failure>;
}

/// Opens the runs of the cluster at `server`. Without a server, opens the runs of this machine.
pub fn open(server: Option<&str>, state_dir: &Path) -> Result<Box<dyn RunSource>, Failure> {
    Ok(match server {
        Some(server) => Box::new(ClusterRuns::open(server)?),
        None => Box::new(local_runs::LocalRuns::new(state_dir)),
    })
}

/// Selects which events of a run are read, and in which form.
#[derive(Clone, Default)]
pub struct EventQuery {
    /// The run whose events are read. `None` means all runs on a cluster, or the latest run
    /// locally.
    pub run: Option<Run>,
    pub filter: Filter,
    pub follow: bool,
    pub reader: EventRecipient,
}

/// The consumer of the events, which determines which events a cluster sends and in what format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EventRecipient {
    /// A program, which needs the original JSON lines.
    #[default]
    Program,
    /// A person, who reads the events and log lines as text.
    Person,
    /// The summary at the end of a run. It only needs the last log lines of failed steps.
    Summary,
}

impl EventQuery {
    /// Creates a query for all existing events of a run.
    pub fn of(run: &Run) -> EventQuery {
        EventQuery { run: Some(run.clone()), ..EventQuery::default() }
    }
}

/// The events that match an [`EventQuery`].
pub struct RunEvents {
    pub source: Box<dyn Source>,
    /// The filter for these events. The reader must apply it, because the events are not filtered
    /// yet.
    pub filter: Filter,
    pub follow: bool,
}

impl RunEvents {
    pub fn show(
        mut self,
        show: &mut dyn EventDisplay,
        output: &mut dyn Write,
    ) -> Result<FollowResult, Failure> {
        Ok(follow(&mut *self.source, &self.filter, show, output, self.follow)?)
    }

    /// Calls `see` for each event that already exists, without waiting for new ones.
    pub fn each(mut self, mut see: impl FnMut(&StoredEvent)) -> Result<(), Failure> {
        while let ReadResult::Event(stored) = self.source.next(Duration::ZERO)? {
            let is_wanted = || stored.event().is_ok_and(|event| self.filter.admits(&event));
            if self.filter.is_open() || is_wanted() {
                see(&stored);
            }
        }
        Ok(())
    }
}

/// A run as it appears in JSON output: the fields of the control API, and the times `started` and
/// `ended`.
#[derive(Serialize)]
pub struct RunOutput<'a> {
    #[serde(flatten)]
    run: &'a Run,
    started: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    ended: Option<&'a str>,
    /// The project directory in which the user started the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    project: Option<String>,
}

impl RunOutput<'_> {
    pub fn new(run: &Run) -> RunOutput<'_> {
        let started = run.started_at.as_ref().unwrap_or(&run.created_at);
        RunOutput { run, started, ended: run.ended_at.as_deref(), project: None }
    }

    pub fn with_project(self, project: Option<String>) -> Self {
        RunOutput { project, ..self }
    }
}

/// Returns whether a run is still being executed by a process or a cluster.
pub fn is_in_progress(run: &Run) -> bool {
    run.ended_at.is_none() && run.status != "interrupted"
}

/// Returns the command that reproduces the first failed task of a cluster's run, if it has one.
pub fn reproduce_command(run: &Run) -> Option<String> {
    let is_delegated = run.labels.get(BACKEND).is_some_and(|backend| backend == CLUSTER);
    let has_failed = matches!(run.status.as_str(), "failed" | "timeout");
    (has_failed && !is_delegated && !run.failed_task.is_empty())
        .then(|| format!("tenon runs reproduce {}", run.argument()))
}
