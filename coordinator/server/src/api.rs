//! The operations of the API that gRPC and HTTP have in common. The operations check the requests
//! and the permissions.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tenon_engine::{RunId, Time};
use tenon_fault::{Fault, Result, codes};
use tenon_git::GitService;
use tenon_intake::PreparedRun;
use tenon_node::audit::Audit;
use tenon_node::{Handle, RerunOptions};
use tenon_proto::control::v1::{
    CancelRunRequest, DecideRunRequest, Detail, ExplainRunRequest, ExplainRunResponse,
    GetRunObjectsRequest, GetRunRequest, ListRunWorkspacesRequest, ListRunWorkspacesResponse,
    ReleaseRunRequest, RemoveRunRequest, RerunRunRequest, RerunRunResponse, Run, RunObjects,
    SubmitRequest, SubmitResponse,
};
use tenon_query::fields;
use tenon_replica::command::{Cancel, Command, Decide, Release};
use tenon_replica::coordinator::RequestError;
use tenon_replica::metrics::Metrics;
use tenon_service::{StoredObjectReader, blocking};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Limits;
use super::access::{Caller, now};
use super::active_requests::ActiveRequest;
use super::logs::LogIndexCache;
use super::results::SearchIndex;
use super::snapshot_access::parse_snapshots;
use crate::agents::shells::Shells;
use crate::object_cache::ObjectCache;
use crate::runs::manual_runs::find_origin_warning;
use crate::runs::submission::{create_idempotency_key, parse_cache_mode, prepare_run};
use crate::statistics::recent_runs::RecentRuns;

/// The size, in bytes, at which a page of runs ends, even if the client has requested more runs.
pub(crate) const MAX_PAGE_BYTES: usize = 8 << 20;

/// The metadata of an API request: its deadline, its caller and whether stale reads are allowed.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// The time by which the request must be answered.
    pub deadline: Instant,
    /// Whether the client accepts outdated data. The coordinator then reads without a quorum, and
    /// the response may lack recent writes.
    pub stale: bool,
    /// The client that sent the request.
    pub caller: Caller,
}

/// The state that all API operations share.
#[derive(Clone)]
pub struct Api {
    /// The coordinator that executes the operations.
    pub node: Handle,
    /// Its repositories, schedules and listeners.
    pub git: GitService,
    pub metrics: Arc<Metrics>,
    /// When this token is cancelled, all streams end and new requests are rejected.
    pub shutdown: CancellationToken,
    /// A token that is cancelled after the last request has been answered. The server then closes
    /// its connections to the other coordinators.
    pub closing: CancellationToken,
    /// The number of requests in progress.
    pub active_requests: watch::Sender<usize>,
    pub limits: Limits,
    /// The budgets of threads and memory of all clients.
    pub clients: Arc<crate::access::Clients>,
    /// The audit log, or `None` if this server has none.
    pub audit: Option<Audit>,
    /// The configuration of single sign-on, or `None` if only API tokens are accepted.
    pub sign_in: Option<Arc<tenon_signin::SignIn>>,
    /// Whether this server also serves the web page.
    pub has_pages: bool,
    /// The interactive shell sessions that users have opened on agents through this coordinator.
    pub shells: Arc<Shells>,
    /// The cache of log indexes, which locate a run's output lines by line number.
    pub log_indexes: Arc<LogIndexCache>,
    /// The cache of the lists of files in recently opened artifacts.
    pub artifact_manifests: Arc<crate::artifacts::ManifestCache>,
    /// The limit for concurrent downloads of artifacts and files of workspaces.
    pub download_slots: Arc<crate::storage::download_slots::DownloadSlots>,
    /// The number of open streams for each team, which keeps one team from taking all of them.
    pub stream_shares: Arc<crate::events::stream_limits::StreamShares>,
    /// The search index of all runs, for the Tekton Results API and for filtered lists of runs.
    pub search_index: Arc<SearchIndex>,
    /// The cache of the newest runs, for statistics about pipelines and tests.
    pub recent_runs: Arc<RecentRuns>,
    /// Held while a browser session is created, so that concurrent requests observe the limit.
    pub session_lock: Arc<tokio::sync::Mutex<()>>,
    /// Held while a request of `tenon login` is stored, for the same reason.
    pub login_lock: Arc<tokio::sync::Mutex<()>>,
    /// The cache of who can read the runs of each repository.
    pub(crate) repository_access: Arc<ObjectCache<crate::runs::public::RepositoryAccess>>,
    pub(crate) badges: Arc<ObjectCache<crate::statistics::badges::StoredBadge>>,
    /// The single permit for collecting the tasks of a run for a reader of a public repository.
    pub public_task_view: Arc<tokio::sync::Semaphore>,
    /// The snapshots that users and agents are downloading.
    pub downloads: Arc<crate::snapshot_access::Downloads>,
}

impl Api {
    /// Starts a run.
    pub async fn submit(
        &self,
        request: SubmitRequest,
        context: RequestContext,
    ) -> Result<SubmitResponse> {
        self.start_run(request, false, context).await
    }

    /// Starts a run. Fails with `conflict/run-exists` if there already is a run with the same kind,
    /// namespace and name.
    pub async fn create(
        &self,
        request: SubmitRequest,
        context: RequestContext,
    ) -> Result<SubmitResponse> {
        self.start_run(request, true, context).await
    }

    /// Checks whether a request describes a valid run, without starting the run. Returns the
    /// namespace of the run.
    pub async fn check(&self, request: SubmitRequest, context: &RequestContext) -> Result<String> {
        let (prepared, _) = self.prepare(request, context).await?;
        Ok(tenon_replica::history::namespace_of(&prepared.submission))
    }

    /// Builds a startable run from a request, adding the stored objects that it references by name.
    /// Also returns warnings for the user.
    async fn prepare(
        &self,
        request: SubmitRequest,
        context: &RequestContext,
    ) -> Result<(PreparedRun, Vec<Detail>)> {
        let largest = self.limits.manifest_bytes;
        let request = Arc::new(request);
        let work = || {
            let (node, caller, request) =
                (self.node.clone(), context.caller.clone(), request.clone());
            move || {
                let mut shelf = StoredObjectReader::new(&node, caller.namespaces());
                let prepared = prepare_run(&node, &request, largest, &mut shelf);
                Ok((shelf.was_used, prepared))
            }
        };
        let (was_used, prepared) = self.before_deadline(context, blocking(work())).await?;
        if !was_used {
            return prepared;
        }
        // Other coordinators may have accepted changes of stored objects that this one has not
        // applied yet.
        self.barrier(context).await?;
        self.before_deadline(context, blocking(work())).await?.1
    }

    async fn start_run(
        &self,
        mut request: SubmitRequest,
        only: bool,
        context: RequestContext,
    ) -> Result<SubmitResponse> {
        request.namespace = context.caller.resolve_namespace(&request.namespace);
        let once = create_idempotency_key(request.idempotency_key.as_deref(), || {
            // A retry may belong to another trace span.
            SubmitRequest {
                idempotency_key: None,
                traceparent: None,
                tracestate: None,
                ..request.clone()
            }
            .encode_to_vec()
        })?;
        let (mut prepared, mut warnings) = self.prepare(request, &context).await?;
        let namespace = tenon_replica::history::namespace_of(&prepared.submission);
        context.caller.add_audit_detail(format!("namespace {namespace}"));
        context.caller.check_namespace(&namespace)?;
        if let Some(warning) = find_origin_warning(&prepared.submission) {
            prepared.submission.add_warning(&warning.code, warning.message.clone());
            warnings.push(warning);
        }
        let origin = self.manual_origin(&context.caller, &namespace);
        let snapshots = parse_snapshots(prepared.submission.snapshots());
        self.pass_snapshots(snapshots, &namespace, &context).await?;
        let started = self
            .before_deadline(
                &context,
                self.node.submit_run(Box::new(prepared), origin, once, only, context.deadline),
            )
            .await?;
        context.caller.add_audit_detail(format!("run {}", started.run.id));
        warnings.extend(self.quota_warnings(namespace).await);
        let page = if self.has_pages { format!("/runs/{}", started.run.id) } else { String::new() };
        let page_url = match self.node.has_public_url() && !page.is_empty() {
            true => format!("{}{page}", self.node.public_url()),
            false => String::new(),
        };
        let (run, replayed) = (Some(started.run), started.replayed);
        Ok(SubmitResponse { run, replayed, warnings, page, page_url })
    }

    pub async fn get_run(&self, request: GetRunRequest, context: RequestContext) -> Result<Run> {
        let run = fields::run_id(&request.id)?;
        let read = move |node: &Handle| {
            let mut found = node.get_run(run)?;
            node.mark_pending_approvals(&mut found);
            Ok(found)
        };
        let mut run = self.read(&context, run, read).await?;
        if self.has_pages && self.node.has_public_url() {
            run.url = Some(format!("{}/runs/{}", self.node.public_url(), run.id));
        }
        if context.caller.public_repository.is_some() {
            crate::runs::public::redact_run(&mut run);
        } else {
            self.mark_flaky_tests(&mut run, &context).await?;
        }
        Ok(run)
    }

    /// Cancels a run.
    pub async fn cancel_run(
        &self,
        request: CancelRunRequest,
        context: RequestContext,
    ) -> Result<Run> {
        let run = fields::run_id(&request.id)?;
        let cancel = Cancel::from_request(Time(now()), run, request, &context.caller.user_name())?;
        self.check_run_access(&context, run).await?;
        let cancelled = self.perform(cancel, &context).await;
        let shown = self.find_run(run).await;
        match (cancelled, shown) {
            // If the response to a successful cancellation was lost and the client retries, the
            // retry succeeds too.
            (Err(fault), Ok(run)) if fault.code() == codes::CONFLICT_RUN_ENDED => {
                if run.status == "cancelled" { Ok(run) } else { Err(fault) }
            }
            (cancelled, shown) => cancelled.and(shown),
        }
    }

    /// Starts a new run with the specification of an earlier run.
    pub async fn rerun_run(
        &self,
        request: RerunRunRequest,
        context: RequestContext,
    ) -> Result<RerunRunResponse> {
        let run = fields::run_id(&request.id)?;
        self.check_run_access(&context, run).await?;
        let once = create_idempotency_key(request.idempotency_key.as_deref(), || {
            let mut bytes = b"rerun".to_vec();
            RerunRunRequest { idempotency_key: None, ..request.clone() }
                .encode(&mut bytes)
                .expect("a vector has room for any message");
            bytes
        })?;
        let cache = parse_cache_mode(request.cache.as_deref())?;
        self.pass_rerun_snapshots(run, &request.workspaces, &context).await?;
        let workspaces = request.workspaces.into_iter().map(|it| (it.name, it.source)).collect();
        let (by, _) = context.caller.name_and_roles();
        let has_newer_commit = self.has_newer_commit(run, &context).await?;
        if request.from_failed && self.may_keep_approval(run, &context).await? {
            let hint = "rerun it without --from-failed, so that it asks for a new approval";
            self.git.check_tag_of(run, hint).await?;
        }
        let again = RerunOptions {
            from_failed: request.from_failed,
            workspaces,
            by,
            has_newer_commit,
            cache,
        };
        let rerun = self.node.rerun_run(run, again, once, context.deadline);
        let started = self.before_deadline(&context, rerun).await?;
        Ok(RerunRunResponse { run: Some(started.run), replayed: started.replayed })
    }

    /// Starts a run that was submitted as pending.
    pub async fn release_run(
        &self,
        request: ReleaseRunRequest,
        context: RequestContext,
    ) -> Result<Run> {
        let run = fields::run_id(&request.id)?;
        self.check_run_access(&context, run).await?;
        self.perform(Release { time: Time(now()), run }, &context).await?;
        self.find_run(run).await
    }

    /// Approves or rejects a custom task that waits for a decision.
    pub async fn decide_run(
        &self,
        request: DecideRunRequest,
        context: RequestContext,
    ) -> Result<Run> {
        let run = fields::run_id(&request.id)?;
        let word = if request.approved { "approved" } else { "rejected" };
        context.caller.add_audit_detail(format!("{word} task {:?}", request.task));
        let checks_tag = request.approved && !request.accept_moved_tag;
        if request.approved && request.accept_moved_tag {
            context.caller.add_audit_detail("accepted a moved tag");
        }
        let (by, roles) = context.caller.name_and_roles();
        let mut decide = Decide::from_request(Time(now()), run, request, by, roles)?;
        self.check_run_access(&context, run).await?;
        self.barrier(&context).await?;
        let namespace = self.find_run(run).await?.namespace;
        decide.decision.roles = context.caller.in_namespace(&namespace)?.name_and_roles().1;
        if decide.decision.approved {
            // An approval can unlock a Secret of the run's repository.
            self.git.check_credentials_of(run).await?;
        }
        let (node, checked) = (self.node.clone(), decide.clone());
        let check = move || node.check_decision_counts(run, &checked.task, &checked.decision);
        self.before_deadline(&context, blocking(check)).await?;
        if checks_tag {
            let hint = "reject the run, or approve it anyway with --accept-moved-tag";
            self.git.check_tag_of(run, hint).await?;
        }
        self.perform(decide, &context).await?;
        self.find_run(run).await
    }

    /// Deletes a run from the history. Returns the deleted run.
    pub async fn remove_run(
        &self,
        request: RemoveRunRequest,
        context: RequestContext,
    ) -> Result<Run> {
        let run = fields::run_id(&request.id)?;
        self.check_run_access(&context, run).await?;
        self.before_deadline(&context, self.node.read_barrier(context.deadline)).await?;
        let removed = self.find_run(run).await?;
        self.before_deadline(&context, self.node.remove_run(run, request.force, context.deadline))
            .await?;
        Ok(removed)
    }

    /// Executes a command, such as the cancellation of a run. Returns when the command was applied.
    pub(super) async fn perform(
        &self,
        command: impl Into<Command>,
        context: &RequestContext,
    ) -> Result<()> {
        self.before_deadline(context, self.node.perform(command.into(), context.deadline)).await
    }

    /// Explains for each task of a run what it is doing or waiting for.
    pub async fn explain_run(
        &self,
        request: ExplainRunRequest,
        context: RequestContext,
    ) -> Result<ExplainRunResponse> {
        let run = fields::run_id(&request.id)?;
        let explain = move |node: &Handle| {
            let mut found = node.explain_run_with_holders(run)?;
            node.mark_pending_approvals(found.as_mut().and_then(|found| found.run.as_mut()));
            Ok(found)
        };
        self.read(&context, run, explain).await
    }

    /// Returns the objects of a run as YAML: the PipelineRun or TaskRun, and the objects that it
    /// has created.
    pub async fn get_run_objects(
        &self,
        request: GetRunObjectsRequest,
        context: RequestContext,
    ) -> Result<RunObjects> {
        const MAX_BYTES: usize = 128 << 20;
        let run = fields::run_id(&request.id)?;
        let too_large = move || {
            let message =
                format!("the YAML of run {run} exceeds the limit of {} MiB", MAX_BYTES >> 20);
            Fault::new(codes::TOO_LARGE_OBJECT, message).hint("read single objects with kubectl")
        };
        let to_yaml = move |node: &Handle| {
            let Some(found) = node.run_objects(run)? else { return Ok(None) };
            let yaml = tenon_replica::history::objects_to_limited_yaml(&found.objects, MAX_BYTES);
            yaml.ok_or_else(too_large).map(Some)
        };
        Ok(RunObjects { yaml: self.read(&context, run, to_yaml).await? })
    }

    /// Lists the run's workspaces that are backed by persistent volumes (claims), with the location
    /// of their files.
    pub async fn list_run_workspaces(
        &self,
        request: ListRunWorkspacesRequest,
        context: RequestContext,
    ) -> Result<ListRunWorkspacesResponse> {
        let run = fields::run_id(&request.id)?;
        let workspaces = self.read(&context, run, move |node| node.workspaces(run)).await?;
        Ok(ListRunWorkspacesResponse { workspaces })
    }

    /// Executes a request, and updates the request metrics and the number of requests in progress.
    pub fn with_metrics<T>(
        &self,
        protocol: &'static str,
        operation: &'static str,
        answer: impl Future<Output = Result<T>>,
    ) -> impl Future<Output = Result<T>> {
        // Without optimisation, each caller would have several copies of a large future on its stack.
        let answer = Box::pin(answer);
        async move {
            let begun = Instant::now();
            let active_request = ActiveRequest::new(&self.active_requests);
            let result = answer.await;
            drop(active_request);
            let code = match &result {
                Ok(_) => Cow::Borrowed("ok"),
                Err(fault) => Cow::Owned(fault.code().to_owned()),
            };
            self.metrics.request(protocol, operation, code, begun.elapsed());
            result
        }
    }

    /// Fails if the client has no access to the run. Also adds the run to the audit log entry of
    /// the request.
    pub(super) async fn check_run_access(
        &self,
        context: &RequestContext,
        run: RunId,
    ) -> Result<()> {
        context.caller.add_audit_detail(format!("run {run}"));
        if context.caller.can_access_all() {
            return Ok(());
        }
        self.before_deadline(context, self.node.read_barrier(context.deadline)).await?;
        self.check_run_visible(&context.caller, run).await
    }

    /// Fails if the client has no access to the run. The error `not-found/run` does not reveal that
    /// the run exists.
    pub(super) async fn check_run_visible(&self, caller: &Caller, run: RunId) -> Result<()> {
        if caller.can_access_all() {
            return Ok(());
        }
        let found = self.find_run(run).await?;
        match caller.can_view(&found.namespace) {
            true => caller.check_namespace(&found.namespace),
            false => Err(Fault::no_such_run(run)),
        }
    }

    /// Reads a run without waiting for a quorum, so that the result may be slightly outdated.
    pub(crate) async fn find_run(&self, run: RunId) -> Result<Run> {
        let node = self.node.clone();
        blocking(move || node.get_run(run)?.ok_or_else(|| Fault::no_such_run(run))).await
    }

    pub(super) async fn read<T: Send + 'static>(
        &self,
        context: &RequestContext,
        run: RunId,
        read: impl FnOnce(&Handle) -> Result<Option<T>> + Send + 'static,
    ) -> Result<T> {
        self.barrier(context).await?;
        self.check_run_visible(&context.caller, run).await?;
        let node = self.node.clone();
        let found = self.before_deadline(context, blocking(move || read(&node))).await?;
        found.ok_or_else(|| Fault::no_such_run(run))
    }

    pub(super) async fn barrier(&self, context: &RequestContext) -> Result<()> {
        match context.stale && !context.caller.is_writing {
            true => Ok(()),
            false => self.before_deadline(context, self.node.read_barrier(context.deadline)).await,
        }
    }

    /// Waits for an operation, and times out shortly after the deadline. This is a safety net:
    /// operations normally observe the deadline themselves.
    pub(super) async fn before_deadline<T>(
        &self,
        context: &RequestContext,
        answer: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        if self.shutdown.is_cancelled() {
            return Err(stopping_error());
        }
        let late = context.deadline + Duration::from_millis(50);
        match tokio::time::timeout_at(late, answer).await {
            Ok(answer) => answer,
            // The operation normally reports a missing quorum itself, but is late on a busy machine.
            Err(_) if self.node.lacks_leader() => Err(RequestError::NoQuorum.into()),
            Err(_) => Err(Fault::deadline()),
        }
    }
}

/// Creates the error for requests that arrive while the server is stopping.
pub fn stopping_error() -> Fault {
    Fault::new(codes::UNAVAILABLE_STOPPING, "this coordinator is stopping")
        .hint("send the request to another coordinator")
}
