//! Access to the runs of a cluster, for commands such as `tenon runs` and `tenon logs`.

use std::collections::HashMap;
use std::time::Duration;

use serde::Serialize;
use tenon_blobs::{Error as BlobError, Options as BlobOptions, SnapshotId};
use tenon_engine::Time;
use tenon_history::PrunePolicy;
use tenon_process::exit::{Exit, Failure};
use tenon_process::signals::Signals;
use tenon_process::{machine, terminal};
use tenon_protect::{Destination, WorkspaceFiles};
use tenon_proto::control::v1::{
    CancelRunRequest, DecideRunRequest, ExplainRunRequest, GetRunActivityRequest,
    GetRunObjectsRequest, GetRunRequest, ListRunWorkspacesRequest, ListRunsRequest, LogMarks,
    LogMarksRequest, LogPage, PinRunRequest, ReadLogRequest, ReleaseRunRequest, RemoveRunRequest,
    Run, RunActivity, RunWorkspace, SearchLogsRequest, SearchLogsResponse, SubscribeRequest,
    TestRetentionRequest, UnpinRunRequest,
};
use tenon_reporter::filter::Filter;
use tenon_reporter::follow::Source;
use tenon_reporter::pretty::format_size;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::{
    ApprovalDecision, CancelRequest, EventQuery, EventRecipient, FilesRequest, RemovableRun,
    RemovalResult, RunEvents, RunExplanation, RunSource, TaskHistory, Workspace, describe_end,
    read_snapshot,
};
use crate::codes;
use crate::remote::event_stream::EventStream;
use crate::remote::{CONNECT_TIMEOUT, Remote, TransferError, event_position, find_run, transfer};

/// The maximum number of runs that are listed if the user sets no limit.
const DEFAULT_LIMIT: usize = 100;
/// The maximum number of runs that one request lists. Longer lists need several requests.
const MAX_PAGE_SIZE: usize = 1000;
/// The number of requests to remove runs that are sent at the same time. The cluster can process
/// many of them together.
const MAX_CONCURRENT_REMOVALS: usize = 16;

/// Timeout for a search in the logs of a run.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(300);

/// Sends requests about runs to a cluster, one after the other.
pub struct ClusterRuns {
    pub remote: Remote,
    /// The async runtime, which prefetches events in the background while earlier ones are
    /// displayed.
    runtime: Runtime,
}

impl ClusterRuns {
    /// Connects to the cluster that `--server` selects.
    pub fn open(servers: &str) -> Result<ClusterRuns, Failure> {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build();
        let runtime = runtime.map_err(|error| {
            Failure::new(Exit::Environment, format!("cannot start the async runtime: {error}"))
        })?;
        let within = runtime.enter();
        let remote = Remote::new(servers, CONNECT_TIMEOUT, false)?;
        drop(within);
        Ok(ClusterRuns { remote, runtime })
    }

    /// Waits for the response to a request.
    pub fn ask<T, E>(&self, answer: impl Future<Output = Result<T, E>>) -> Result<T, Failure>
    where
        Failure: From<E>,
    {
        Ok(self.runtime.block_on(answer)?)
    }
}

/// Returns the name that an enum value has in JSON.
fn json_name(value: &impl Serialize) -> String {
    let value = serde_json::to_value(value).unwrap_or_default();
    value.as_str().unwrap_or_default().to_owned()
}

fn subscribe_request(wanted: &EventQuery) -> SubscribeRequest {
    SubscribeRequest {
        run: wanted.run.as_ref().map(|run| run.id.clone()).unwrap_or_default(),
        since: wanted.filter.since,
        follow: wanted.follow,
        kinds: wanted.filter.kinds.iter().map(json_name).collect(),
        tasks: wanted.filter.task.iter().cloned().collect(),
        steps: wanted.filter.step.iter().cloned().collect(),
        ..SubscribeRequest::default()
    }
}

impl RunSource for ClusterRuns {
    fn list(&self, mut wanted: ListRunsRequest, limit: Option<usize>) -> Result<Vec<Run>, Failure> {
        let limit = limit.unwrap_or(DEFAULT_LIMIT);
        let mut runs: Vec<Run> = Vec::new();
        while runs.len() < limit {
            wanted.page_size =
                u32::try_from((limit - runs.len()).min(MAX_PAGE_SIZE)).unwrap_or(u32::MAX);
            let page = self.ask(self.remote.client.list_runs(wanted.clone()))?;
            runs.extend(page.runs);
            wanted.page_token = page.next_page_token;
            if wanted.page_token.is_empty() {
                break;
            }
        }
        Ok(runs)
    }

    fn page_url(&self, run: &Run) -> Option<String> {
        let of_coordinator = || format!("{}/runs/{}", self.remote.client.current_node(), run.id);
        Some(run.url.clone().unwrap_or_else(of_coordinator))
    }

    fn find(&self, text: &str) -> Result<Run, Failure> {
        self.ask(find_run(&self.remote.client, text))
    }

    fn get(&self, run: &Run) -> Result<Run, Failure> {
        self.ask(self.remote.client.get_run(GetRunRequest { id: run.id.clone() }))
    }

    fn events(&self, query: &EventQuery) -> Result<RunEvents, Failure> {
        let _within = self.runtime.enter();
        let (client, request) = (&self.remote.client, subscribe_request(query));
        let follow = query.follow || query.reader == EventRecipient::Summary;
        let source = match query.reader {
            EventRecipient::Summary => EventStream::open_summary(client, &request.run),
            // The first event of a matrix task contains the name of its row. This event may be
            // older than the requested ones.
            EventRecipient::Person if request.since > 0 && request.kinds.is_empty() => {
                let (run, tasks) = (request.run.clone(), request.tasks.clone());
                let kinds = vec!["task-start".to_owned()];
                let begins = SubscribeRequest { run, kinds, tasks, ..SubscribeRequest::default() };
                EventStream::open(client, vec![begins, request], false)
            }
            reader => EventStream::open(client, vec![request], reader == EventRecipient::Program),
        };
        // The cluster has already applied the filter.
        Ok(RunEvents { source: Box::new(source), filter: Filter::default(), follow })
    }

    fn subscribe(&self, request: SubscribeRequest) -> Result<Box<dyn Source>, Failure> {
        let _within = self.runtime.enter();
        Ok(Box::new(EventStream::open(&self.remote.client, vec![request], true)))
    }

    fn limit_to_last(&self, query: &mut EventQuery, lines: u64) -> Result<(), Failure> {
        let newest = query.run.as_ref().map_or(0, |run| run.last_seq);
        let request = subscribe_request(query);
        query.filter.since = self.ask(event_position::find_last_lines(
            &self.remote.client,
            newest,
            &request,
            lines,
        ))?;
        Ok(())
    }

    fn limit_to_time(&self, query: &mut EventQuery, time: Time) -> Result<(), Failure> {
        let newest = query.run.as_ref().map_or(0, |run| run.last_seq);
        let request = subscribe_request(query);
        query.filter.since =
            self.ask(event_position::find_time(&self.remote.client, newest, &request, time))?;
        Ok(())
    }

    fn read_log(&self, request: ReadLogRequest) -> Result<LogPage, Failure> {
        self.ask(self.remote.client.read_log(request))
    }

    fn mark_log(&self, request: LogMarksRequest) -> Result<LogMarks, Failure> {
        self.ask(self.remote.client.mark_log(request))
    }

    fn search_logs(
        &self,
        request: SearchLogsRequest,
        see: &mut dyn FnMut(SearchLogsResponse) -> bool,
    ) -> Result<(), Failure> {
        let client = self.remote.client.with_time(SEARCH_TIMEOUT, SEARCH_TIMEOUT);
        self.ask(client.search_logs(request, see))
    }

    fn objects(&self, run: &Run) -> Result<String, Failure> {
        let request = GetRunObjectsRequest { id: run.id.clone() };
        Ok(self.ask(self.remote.client.get_run_objects(request))?.yaml)
    }

    fn explain(&self, run: &Run) -> Result<RunExplanation, Failure> {
        let request = ExplainRunRequest { id: run.id.clone() };
        let now = self.ask(self.remote.client.explain_run(request))?;
        let (run, told) = (now.run.unwrap_or_default(), TaskHistory::load(self, run)?);
        let needs_release = run.status == "pending"
            && matches!(
                told.queued_reason.as_deref(),
                Some("PipelineRunPending" | "TaskRunPending")
            );
        let critical_path = told.critical_path.segments();
        // The cluster explains tasks in progress. For a run that has ended, the events contain the
        // explanation.
        let (why, tasks) = match run.ended_at {
            Some(_) => (describe_end(&run), told.tasks()),
            None => (now.why, told.add_details(now.tasks)),
        };
        Ok(RunExplanation { run, why, needs_release, tasks, critical_path })
    }

    fn workspaces(&self, run: &Run) -> Result<Vec<Workspace>, Failure> {
        let request = ListRunWorkspacesRequest { id: run.id.clone() };
        let all = self.ask(self.remote.client.list_run_workspaces(request))?.workspaces;
        Ok(all.into_iter().map(|known| Workspace { known, directory: None }).collect())
    }

    fn files(&self, request: &FilesRequest<'_>) -> Result<WorkspaceFiles, Failure> {
        let workspace = &request.workspace.known;
        let look = read_snapshot(find_snapshot(request.run, workspace)?, request.to)?;
        let only = request.only.to_owned();
        let options = BlobOptions { umask: Some(machine::umask()), only, ..BlobOptions::default() };
        let text = |got| format!("workspace {}: {} fetched", workspace.name, format_size(got));
        self.ask(async {
            let mut signals = Signals::listen()?;
            let found = transfer(&self.remote, request.quiet, &mut signals, options, look, text);
            found.await.map_err(|why| transfer_failure(why, workspace, request.to))
        })
    }

    fn cancel(&self, run: &Run, cancel_request: CancelRequest) -> Result<Run, Failure> {
        let CancelRequest { mode, now, message } = cancel_request;
        let request = CancelRunRequest { id: run.id.clone(), mode: json_name(&mode), now, message };
        self.ask(self.remote.client.cancel_run(request))
    }

    fn decide(&self, run: &Run, decision: &ApprovalDecision) -> Result<Run, Failure> {
        let (id, task, message) = (run.id.clone(), decision.task.clone(), decision.message.clone());
        let (approved, accept_moved_tag) = (decision.approved, decision.accepts_moved_tag);
        let request = DecideRunRequest { id, task, approved, message, accept_moved_tag };
        self.ask(self.remote.client.decide_run(request))
    }

    fn activity(&self, run: &Run) -> Result<RunActivity, Failure> {
        let request = GetRunActivityRequest { id: run.id.clone() };
        match self.runtime.block_on(self.remote.client.get_run_activity(request)) {
            // The documents of old runs may be gone.
            Err(error) if error.code() == codes::GONE_HISTORY => Ok(RunActivity::default()),
            activity => Ok(activity?),
        }
    }

    fn release(&self, text: &str) -> Result<Run, Failure> {
        let run = self.find(text)?;
        if run.ended_at.is_some() {
            return Err(Failure::new(Exit::Usage, format!("run {} has ended", run.name_or_id())));
        }
        self.ask(self.remote.client.release_run(ReleaseRunRequest { id: run.id }))
    }

    fn cluster(&self) -> Option<&ClusterRuns> {
        Some(self)
    }

    fn pin(&self, run: &Run, why: Option<String>) -> Result<(), Failure> {
        let (client, run) = (&self.remote.client, run.id.clone());
        match why {
            Some(message) => self.ask(client.pin_run(PinRunRequest { run, message })).map(drop),
            None => self.ask(client.unpin_run(UnpinRunRequest { run })).map(drop),
        }
    }

    fn find_removable(&self, policy: PrunePolicy) -> Result<Vec<RemovableRun>, Failure> {
        let PrunePolicy { keep, before } = policy;
        let mut wanted = ListRunsRequest::default();
        if let (None, Some(before)) = (keep, before) {
            wanted.until = before.to_string();
        }
        let is_past = |(position, run): &(usize, Run)| {
            let surplus = keep.is_some_and(|keep| *position >= keep);
            let accepted = serde_json::from_value::<Time>(run.created_at.as_str().into());
            let old = before.is_some_and(|before| accepted.is_ok_and(|it| it < before));
            run.ended_at.is_some() && (surplus || old)
        };
        let all = self.list(wanted, Some(usize::MAX))?.into_iter().enumerate();
        Ok(all.filter(is_past).map(|(_, run)| RemovableRun { run, bytes: None }).collect())
    }

    fn preview_removal(&self, runs: Vec<RemovableRun>) -> Result<RemovalResult, Failure> {
        let mut removal = RemovalResult::default();
        let ids: Vec<String> = runs.iter().map(|past| past.run.id.clone()).collect();
        if ids.is_empty() {
            return Ok(removal);
        }
        let request = TestRetentionRequest { runs: ids, ..TestRetentionRequest::default() };
        let stay = match self.runtime.block_on(self.remote.client.test_retention(request)) {
            Ok(answer) => answer.stay,
            // Users with access to a single namespace may not call this method. They learn which
            // runs are kept when the runs are removed.
            Err(error) if error.code().starts_with("denied/") => Vec::new(),
            Err(error) => return Err(error.into()),
        };
        let mut stay: HashMap<_, _> = stay.into_iter().map(|it| (it.run, it.code)).collect();
        for past in runs {
            match stay.remove(&past.run.id) {
                Some(code) => {
                    let message = format!("run {} is kept", past.run.id);
                    removal.kept.push((code, Failure::new(Exit::Usage, message)));
                }
                None => removal.removed.push(past),
            }
        }
        Ok(removal)
    }

    fn remove(&self, runs: Vec<RemovableRun>, force: bool) -> Result<RemovalResult, Failure> {
        let mut removal = RemovalResult::default();
        let mut runs = runs.into_iter();
        let mut under_way = JoinSet::new();
        self.ask(async {
            loop {
                while under_way.len() < MAX_CONCURRENT_REMOVALS
                    && let Some(past) = runs.next()
                {
                    let client = self.remote.client.clone();
                    under_way.spawn(async move {
                        let request = RemoveRunRequest { id: past.run.id.clone(), force };
                        (client.remove_run(request).await, past)
                    });
                }
                let Some(done) = under_way.join_next().await else { break };
                match done.map_err(|error| Failure::new(Exit::Internal, error))? {
                    (Err(error), _) if error.code().starts_with("conflict/") => {
                        removal.kept.push((error.code().to_owned(), error.into()));
                    }
                    // Another process has removed the run in the meantime.
                    (Err(error), _) if error.code() != codes::NOT_FOUND_RUN => {
                        return Err(error.into());
                    }
                    (_, past) => removal.removed.push(past),
                }
            }
            Ok::<_, Failure>(())
        })?;
        removal.removed.sort_by(|one, other| other.run.id.cmp(&one.run.id));
        Ok(removal)
    }
}

fn find_snapshot(run: &Run, workspace: &RunWorkspace) -> Result<SnapshotId, Failure> {
    if !workspace.snapshot.is_empty() {
        let damaged =
            |_| Failure::new(Exit::Internal, "the cluster returned an invalid snapshot ID");
        return workspace.snapshot.parse().map_err(damaged);
    }
    let name = &workspace.name;
    Err(match run.ended_at {
        None => {
            Failure::new(Exit::Usage, format!("no task has saved files in workspace {name} yet"))
                .hint(format!("`tenon runs wait {}` waits for the end of the run", run.argument()))
        }
        Some(_) => Failure::new(
            Exit::Usage,
            format!(
                "the files of workspace {name} were not saved: they are only on agent {}",
                workspace.agent
            ),
        )
        .hint("`tenon events` shows the reason in `workspaces` of the last task-end event"),
    })
}

fn transfer_failure(
    why: TransferError,
    workspace: &RunWorkspace,
    to: Option<&Destination>,
) -> Failure {
    let name = &workspace.name;
    if let (TransferError::Cancelled, Some(to)) = (&why, to) {
        let to = to.path().display();
        terminal::note(&format!(
            "cancelled; {to} is incomplete, and the same command continues the download"
        ));
    }
    match why {
        TransferError::Cluster(ref error) if error.code() == codes::NOT_FOUND_CHUNK => {
            let until = workspace.kept_until.as_deref().unwrap_or("its end");
            let message =
                format!("the files of workspace {name} were deleted: they were kept until {until}");
            return Failure::new(Exit::Usage, message)
                .hint("repeat the run with `tenon runs rerun`");
        }
        TransferError::Files(BlobError::NoSuchPath { ref path }) => {
            let message = format!("there is no {} in workspace {name}", path.display());
            return Failure::new(Exit::Usage, message);
        }
        _ => {}
    }
    why.into_failure(&format!("workspace {name}"))
}
