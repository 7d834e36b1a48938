//! The runs of this machine, which are stored in the state directory. A separate process executes
//! each of them.

use std::path::{Path, PathBuf};

use rustix::process::Signal;
use tenon_common::ended_run::objects_from_yaml;
use tenon_common::shown::summary as shown;
use tenon_engine::command::RunObject;
use tenon_engine::{RunId, Time};
use tenon_history::{PrunePolicy, PrunedRun, RunFile, RunStatus, Store};
use tenon_input::Project;
use tenon_intake::COPIED;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_protect::{ProtectionStore, WorkspaceFiles, disk_usage};
use tenon_proto::control::v1::{
    ListRunsRequest, LogMarks, LogMarksRequest, LogPage, ReadLogRequest, Run, RunWorkspace,
    SearchLogsRequest, SearchLogsResponse, SubscribeRequest,
};
use tenon_query::runs::{RunQuery, check_filter_cost};
use tenon_query::{Filter, FilterResult, Index, RunFacts};
use tenon_replica::history::object_to_json;
use tenon_reporter::follow::Source;
use tenon_reporter::tail;
use tenon_tekton::pod::DIRECTORY_DRIVER;
use tenon_tekton::v1::{PipelineSpec, WorkspaceBinding};

use super::local_events::LocalEvents;
use super::{
    ApprovalDecision, CancelRequest, EventQuery, FilesRequest, LocalLogs, RemovableRun,
    RemovalResult, RunEvents, RunExplanation, RunSource, TaskHistory, Workspace, describe_end,
    find_run, is_in_progress, kept_attempts,
};
use crate::stored_request::StoredRequest;
use crate::{codes, local_claims, remote};

/// Access to the runs of this machine, which are stored in one state directory.
pub struct LocalRuns {
    state_dir: PathBuf,
    store: Store,
    logs: LocalLogs,
}

impl LocalRuns {
    pub fn new(state_dir: &Path) -> LocalRuns {
        let (state_dir, store) = (state_dir.to_owned(), Store::new(state_dir));
        LocalRuns { state_dir, store, logs: LocalLogs::default() }
    }

    fn request(&self, run: &Run) -> Result<Option<StoredRequest>, Failure> {
        StoredRequest::load(&self.store, parse_id(run)?)
    }

    /// Sends a request, such as a cancellation, to the process that executes a run. Calls `put` to
    /// write the request file, then signals the process to read it.
    fn notify_process(
        &self,
        run: &Run,
        put: impl FnOnce() -> Result<(), Failure>,
    ) -> Result<Run, Failure> {
        if !is_in_progress(run) {
            let message = format!("run {} has ended", run.id);
            return Err(Failure::new(Exit::Usage, message).code(codes::CONFLICT_RUN_ENDED));
        }
        let process = self.store.process(parse_id(run)?).ok_or_else(|| {
            let message = format!("cannot find the process of run {}", run.id);
            Failure::new(Exit::Environment, message)
                .hint("it may belong to another user, or run in a container: press Ctrl-C there to cancel the run")
        })?;
        put()?;
        // The process handles the signal, because it holds the lock of the run.
        if let Err(error) = tenon_process::machine::send_signal(process, Signal::USR1) {
            let message = format!("cannot notify process {process} of run {}: {error}", run.id);
            return Err(Failure::new(Exit::Environment, message));
        }
        Ok(run.clone())
    }
}

impl LocalRuns {
    /// Determines how much disk space is freed if these runs are removed. This includes their
    /// events, the files that `--keep` has kept, and the directories that were saved before the
    /// runs.
    fn measure(&self, runs: &mut [RemovableRun]) -> Result<(), Failure> {
        let ids = runs.iter().map(|past| parse_id(&past.run)).collect::<Result<Vec<_>, _>>()?;
        let saved = ProtectionStore::new(&self.state_dir).sizes(&ids)?;
        for ((past, run), saved) in runs.iter_mut().zip(ids).zip(saved) {
            let history = disk_usage(&self.store.run_dir(run));
            past.bytes = Some(history + kept_attempts::kept_bytes(&self.state_dir, run) + saved);
        }
        Ok(())
    }

    /// Lists the runs that match a request. With a project, only lists the runs that were started
    /// in it.
    fn list_matching(
        &self,
        project: Option<&Project>,
        mut wanted: ListRunsRequest,
        limit: Option<usize>,
    ) -> Result<Vec<Run>, Failure> {
        // The status `interrupted` only exists for runs of this machine, so this filter is applied
        // here.
        let statuses = std::mem::take(&mut wanted.status);
        let wrong =
            |word: &&String| serde_json::from_value::<RunStatus>((**word).clone().into()).is_err();
        if let Some(word) = statuses.iter().find(wrong) {
            return Err(Failure::new(Exit::Usage, format!("unknown status {word:?}")).hint(
                "use pending, running, interrupted, succeeded, failed, infrafailed, timeout or cancelled",
            ));
        }
        let query = RunQuery::new(wanted).map_err(|fault| tenon_client::Error::Refused(fault.0))?;
        let (runs, errors) = self.store.list()?;
        for error in errors {
            terminal::note(&format!("{error} [{}]", error.code()));
        }
        let runs = runs.iter().filter(|run| project.is_none_or(|it| it.contains(run))).map(shown);
        let is_wanted = |run: &Run| {
            (statuses.is_empty() || statuses.contains(&run.status)) && query.admits(run)
        };
        let mut runs: Vec<Run> = runs.filter(is_wanted).collect();
        if !query.filter().is_empty() {
            runs = self.admitted(runs, query.filter());
            check_filter_cost(query.filter())
                .map_err(|fault| tenon_client::Error::Refused(fault.0))?;
        }
        runs.truncate(limit.unwrap_or(usize::MAX));
        Ok(runs)
    }

    /// Returns the runs that match `filter`. A run's final Tekton objects are only loaded if the
    /// filter needs them.
    fn admitted(&self, runs: Vec<Run>, filter: &Filter) -> Vec<Run> {
        let is_wanted = |run: &Run| {
            let Some(facts) = RunFacts::of(run) else { return false };
            let mut index = Index::default();
            index.put(&facts);
            match index.says(filter) {
                FilterResult::Unknown => {
                    tenon_query::RunDocuments::new(facts, self.json(run)).admits(filter)
                }
                truth => truth == FilterResult::Yes,
            }
        };
        runs.into_iter().filter(is_wanted).collect()
    }

    /// Returns the final objects of a run as JSON, or an empty list if they cannot be read.
    fn json(&self, run: &Run) -> Vec<serde_json::Value> {
        let stored = parse_id(run).ok().and_then(|run| self.store.objects(run).ok().flatten());
        let objects = stored.and_then(|stored| objects_from_yaml(&stored).ok()).unwrap_or_default();
        objects.iter().filter_map(object_to_json).collect()
    }
}

/// Creates an entry for a run whose stored data is unreadable. Only its ID is known.
fn run_with_id(id: RunId) -> Run {
    Run { id: id.to_string(), ..Run::default() }
}

fn parse_id(run: &Run) -> Result<RunId, Failure> {
    run.id.parse().map_err(|_| Failure::new(Exit::Internal, format!("invalid run ID {}", run.id)))
}

impl RunSource for LocalRuns {
    fn list(&self, request: ListRunsRequest, limit: Option<usize>) -> Result<Vec<Run>, Failure> {
        self.list_matching(None, request, limit)
    }

    fn list_project(
        &self,
        project: &Project,
        request: ListRunsRequest,
        limit: Option<usize>,
    ) -> Result<Vec<Run>, Failure> {
        self.list_matching(Some(project), request, limit)
    }

    fn project(&self, run: &Run) -> Option<String> {
        self.store.summary(parse_id(run).ok()?).ok()?.project
    }

    fn no_runs_message(&self) -> Result<String, Failure> {
        Ok(match self.store.list()?.0.is_empty() {
            true => format!("no runs are stored in {}\n", self.store.root().display()),
            false => "no matching runs\n".to_owned(),
        })
    }

    fn find(&self, text: &str) -> Result<Run, Failure> {
        Ok(shown(&find_run(&self.store, text)?))
    }

    fn get(&self, run: &Run) -> Result<Run, Failure> {
        Ok(shown(&self.store.summary(parse_id(run)?)?))
    }

    fn events(&self, query: &EventQuery) -> Result<RunEvents, Failure> {
        let run = match &query.run {
            Some(run) => parse_id(run)?,
            None => find_run(&self.store, "latest")?.id,
        };
        let source = Box::new(self.store.reader(run)?);
        Ok(RunEvents { source, filter: query.filter.clone(), follow: query.follow })
    }

    fn subscribe(&self, request: SubscribeRequest) -> Result<Box<dyn Source>, Failure> {
        let run = if request.run.is_empty() { "latest" } else { &request.run };
        let reader = self.store.reader(find_run(&self.store, run)?.id)?;
        Ok(Box::new(LocalEvents::new(reader, request)?))
    }

    fn limit_to_last(&self, query: &mut EventQuery, lines: u64) -> Result<(), Failure> {
        let Some(run) = &query.run else { return Ok(()) };
        Ok(tail::last(&mut self.store.reader(parse_id(run)?)?, &mut query.filter, lines)?)
    }

    fn limit_to_time(&self, query: &mut EventQuery, time: Time) -> Result<(), Failure> {
        let Some(run) = &query.run else { return Ok(()) };
        Ok(tail::after(&mut self.store.reader(parse_id(run)?)?, &mut query.filter, time)?)
    }

    fn read_log(&self, request: ReadLogRequest) -> Result<LogPage, Failure> {
        self.logs.read(&self.store, &request)
    }

    fn mark_log(&self, request: LogMarksRequest) -> Result<LogMarks, Failure> {
        self.logs.mark(&self.store, &request)
    }

    fn search_logs(
        &self,
        request: SearchLogsRequest,
        see: &mut dyn FnMut(SearchLogsResponse) -> bool,
    ) -> Result<(), Failure> {
        self.logs.search(&self.store, &request, see)
    }

    fn objects(&self, run: &Run) -> Result<String, Failure> {
        self.store.objects(parse_id(run)?)?.ok_or_else(|| {
            let message = format!(
                "run {} has no final objects, because its status is {}",
                run.id, run.status
            );
            Failure::new(Exit::Usage, message)
        })
    }

    fn explain(&self, run: &Run) -> Result<RunExplanation, Failure> {
        let mut told = TaskHistory::load(self, run)?;
        if is_in_progress(run)
            && let Ok(Some(request)) = self.request(run)
            && let Some(spec) = find_pipeline(&request)
        {
            told.add_waiting(spec);
        }
        let why = match run.status.as_str() {
            "interrupted" => "its process was killed".to_owned(),
            _ => describe_end(run),
        };
        let critical_path = told.critical_path.segments();
        let tasks = told.tasks();
        Ok(RunExplanation { run: run.clone(), why, needs_release: false, tasks, critical_path })
    }

    fn report_changes(&self, run: &Run) -> Result<(), Failure> {
        tenon_protect::report_changes(&self.state_dir, parse_id(run)?)
    }

    fn workspaces(&self, run: &Run) -> Result<Vec<Workspace>, Failure> {
        let Some(request) = self.request(run)? else { return Ok(Vec::new()) };
        let bindings = match &request.original.submission.run {
            RunObject::PipelineRun(run) => &run.spec.workspaces,
            RunObject::TaskRun(run) => &run.spec.workspaces,
        };
        let (claims, _held) = local_claims::claim_directories(&self.state_dir)?;
        let copies = tenon_protect::copies_directory(&self.state_dir, parse_id(run)?);
        let directory = |binding: &WorkspaceBinding| -> Option<PathBuf> {
            let csi = binding.csi.as_ref().filter(|csi| csi.driver == DIRECTORY_DRIVER);
            if csi.is_some_and(|csi| csi.volume_attributes.contains_key(COPIED)) {
                return Some(copies.join(&binding.name));
            }
            let claim = binding.persistent_volume_claim.as_ref();
            csi.and_then(|csi| csi.volume_attributes.get("path"))
                .or_else(|| claims.get(&format!("{}/{}", run.namespace, claim?.claim_name)))
                .map(PathBuf::from)
        };
        tenon_protect::check_bound_directories(&request.original.submission)?;
        let found = bindings.iter().filter_map(|binding| {
            let known = RunWorkspace { name: binding.name.clone(), ..RunWorkspace::default() };
            Some(Workspace { known, directory: Some(directory(binding)?) })
        });
        Ok(found.collect())
    }

    fn files(&self, request: &FilesRequest<'_>) -> Result<WorkspaceFiles, Failure> {
        let from = request.workspace.directory.as_deref().unwrap_or(Path::new(""));
        tenon_protect::read_files(&self.state_dir, from, request.only, request.to)
    }

    fn cancel(&self, run: &Run, cancel_request: CancelRequest) -> Result<Run, Failure> {
        self.notify_process(run, || {
            let cancel_request = serde_json::to_vec(&cancel_request).expect(
                "a cancel request only contains strings and a boolean, which are always valid JSON",
            );
            Ok(self.store.put(parse_id(run)?, RunFile::Ending, &cancel_request)?)
        })
    }

    fn decide(&self, run: &Run, decision: &ApprovalDecision) -> Result<Run, Failure> {
        let told = self.notify_process(run, || decision.store(&self.store, parse_id(run)?))?;
        decision.wait_for_response(&self.store, parse_id(run)?)?;
        Ok(told)
    }

    fn activity(&self, run: &Run) -> Result<tenon_proto::control::v1::RunActivity, Failure> {
        Ok(super::approval::load_activity(&self.store, parse_id(run)?))
    }

    fn release(&self, _text: &str) -> Result<Run, Failure> {
        Err(remote::needs_cluster("runs release"))
    }

    fn pin(&self, run: &Run, why: Option<String>) -> Result<(), Failure> {
        Ok(self.store.pin(parse_id(run)?, why.as_deref())?)
    }

    fn find_removable(&self, policy: PrunePolicy) -> Result<Vec<RemovableRun>, Failure> {
        let past = self.store.prune(policy, true)?.into_iter();
        let run = |it: PrunedRun| it.run.as_ref().map_or_else(|| run_with_id(it.id), shown);
        Ok(past.map(|it| RemovableRun { run: run(it), bytes: None }).collect())
    }

    fn preview_removal(&self, mut runs: Vec<RemovableRun>) -> Result<RemovalResult, Failure> {
        self.measure(&mut runs)?;
        Ok(RemovalResult { removed: runs, kept: Vec::new() })
    }

    fn remove(&self, runs: Vec<RemovableRun>, force: bool) -> Result<RemovalResult, Failure> {
        let mut removal = RemovalResult::default();
        let mut removed = Vec::new();
        for past in runs {
            let run = parse_id(&past.run)?;
            match self.store.is_pinned(run) {
                true => {
                    let message = format!("run {run} is pinned");
                    let failure = Failure::new(Exit::Usage, message)
                        .hint("unpin it first with `tenon runs unpin`");
                    removal.kept.push((codes::CONFLICT_RUN_PINNED.to_owned(), failure));
                }
                false => removed.push(past),
            }
        }
        self.measure(&mut removed)?;
        for past in removed {
            let run = parse_id(&past.run)?;
            kept_attempts::remove_kept(&self.state_dir, &self.store, run, force)?;
            if self.store.remove(run)?.is_some() {
                removal.removed.push(past);
            } else {
                let message = format!("run {run} is still in progress");
                let failure = Failure::new(Exit::Usage, message).hint("wait for its end");
                removal.kept.push((codes::CONFLICT_RUN_ACTIVE.to_owned(), failure));
            }
        }
        ProtectionStore::new(&self.state_dir).delete_orphans()?;
        Ok(removal)
    }
}

/// Returns the specification of the Pipeline that a run has executed, or `None` if the run is a
/// TaskRun.
fn find_pipeline(request: &StoredRequest) -> Option<&PipelineSpec> {
    let submission = &request.original.submission;
    let RunObject::PipelineRun(run) = &submission.run else { return None };
    match &run.spec.pipeline_ref {
        Some(reference) => Some(&submission.pipelines.get(&reference.name)?.spec),
        None => run.spec.pipeline_spec.as_ref(),
    }
}
