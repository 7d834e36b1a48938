//! Lets anybody read the runs of a public repository and their logs.
//!
//! Only the routes in [`is_public_route`] accept such readers. If the run or the repository of a
//! request is not public, the request is checked as usual, so that its error reveals nothing.

use std::ops::ControlFlow;
use std::sync::Arc;

use prost::Message as _;
use serde::Deserialize;
use tenon_engine::RunId;
use tenon_engine::cancellation::CancelCause;
use tenon_fault::{Fault, Result, codes};
use tenon_forge::hide_approver_addresses;
use tenon_node::Handle;
use tenon_proto::control::v1::{ListRunsRequest, ListRunsResponse, Run};
use tenon_query::runs::RunQuery;
use tenon_service::blocking;
use tenon_service::object_keys::repository_key;
use tenon_tekton::load::PIPELINES_AS_CODE_PREFIX;
use tokio::time::Instant;

use crate::access::Caller;
use crate::api::{Api, MAX_PAGE_BYTES, RequestContext};
use crate::overview::RunTasks;
use crate::results::SearchIndex;
use crate::triggers::repositories::no_such_repository;

/// The fields of a [`tenon_forge::Repository`] that decide who can read its runs.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RepositoryAccess {
    pub name: String,
    pub namespace: String,
    pub is_public: bool,
    pub created_ms: i64,
}

/// A repository whose runs anybody can read.
#[derive(Debug)]
pub struct PublicRepository {
    name: String,
    pub namespace: String,
    /// The time when the repository was added. Older runs belong to another one with the same name.
    created_ms: i64,
}

/// The object that a request to a public route reads.
pub enum PublicTarget {
    Run(RunId),
    /// The summary or the list of runs of the repository with this name.
    Repository(String),
}

/// The ID of the HTTP route that lists all repositories whose runs the caller can read.
pub const LIST_SUMMARIES_ROUTE: &str = "listRepositorySummaries";

/// The IDs of the HTTP routes whose handlers select repositories by the caller's own roles.
pub const LIST_ROUTES: [&str; 2] = [LIST_SUMMARIES_ROUTE, "listPullRequests"];

/// Returns whether the HTTP route with this ID serves the runs of public repositories. Event streams
/// are not included, because their sequence numbers count the events of all runs.
pub fn is_public_route(id: &str) -> bool {
    ["listRuns", "getRun", "getRunTasks", "readLog", "markLog", "searchLogs"].contains(&id)
        || ["getPullRequestVerdict", "getCommitVerdict", "getBranchVerdict"].contains(&id)
        || id == "getRepositorySummary"
        || LIST_ROUTES.contains(&id)
}

impl PublicRepository {
    fn contains(&self, run: &Run) -> bool {
        // Without a stored origin, the repository of a run comes from its labels.
        let is_verified = run.origin.as_ref().is_some_and(|origin| origin.kind != "unknown");
        is_verified
            && run.repository == self.name
            && run.namespace == self.namespace
            && !self.is_newer_than(run)
    }

    fn is_newer_than(&self, run: &Run) -> bool {
        let accepted_ms = run.id.parse::<RunId>().map_or(0, |id| id.0.timestamp_ms());
        i64::try_from(accepted_ms).is_ok_and(|accepted_ms| accepted_ms < self.created_ms)
    }
}

impl Api {
    /// Returns whether any repository is public. This causes no work on other coordinators.
    pub(crate) async fn has_public_repositories(&self) -> Result<bool> {
        let cache = &self.repository_access;
        cache.read(&self.node, |all| all.values().any(|repository| repository.is_public)).await
    }

    /// Returns who can read the runs of a repository, or `None` if it does not exist.
    pub(crate) async fn find_repository_access(
        &self,
        name: &str,
    ) -> Result<Option<RepositoryAccess>> {
        let key = repository_key(name);
        self.repository_access.read(&self.node, move |all| all.get(&key).cloned()).await
    }

    /// Fails if a repository has become private, has moved or was removed since a request began.
    pub(crate) async fn check_still_public(&self, known: &PublicRepository) -> Result<()> {
        let is_unchanged = |now: RepositoryAccess| {
            now.is_public && now.namespace == known.namespace && now.created_ms == known.created_ms
        };
        match self.find_repository_access(&known.name).await?.is_some_and(is_unchanged) {
            true => Ok(()),
            false => Err(no_such_repository(&known.name)),
        }
    }

    /// Returns the public repository through which a caller can read `target`. Returns `None` if there
    /// is none, or if the caller's own role allows more.
    pub(crate) async fn find_public_repository(
        &self,
        target: &PublicTarget,
        context: &RequestContext,
    ) -> Result<Option<PublicRepository>> {
        // Requests for private runs must not cause any work on other coordinators.
        if self.read_public_repository(target, &context.caller).await?.is_none() {
            return Ok(None);
        }
        // Downloads of logs count as event streams. Half of the limit is reserved for members.
        if self.metrics.subscribers() >= self.limits.max_event_streams / 2 {
            let message = "this coordinator is too busy to serve public repositories";
            return Err(Fault::new(codes::OVERLOADED_SUBSCRIBERS, message).hint("try again later"));
        }
        // The repository may have become private a moment ago.
        self.before_deadline(context, self.node.read_barrier(context.deadline)).await?;
        self.read_public_repository(target, &context.caller).await
    }

    async fn read_public_repository(
        &self,
        target: &PublicTarget,
        caller: &Caller,
    ) -> Result<Option<PublicRepository>> {
        let (name, run) = match target {
            PublicTarget::Repository(name) => (name.clone(), None),
            PublicTarget::Run(id) => {
                let (node, id) = (self.node.clone(), *id);
                let Some(run) = blocking(move || node.get_run(id)).await? else { return Ok(None) };
                (run.repository.clone(), Some(run))
            }
        };
        let stored = self.find_repository_access(&name).await?;
        let public =
            stored.filter(|stored| stored.is_public && !caller.is_viewer_of(&stored.namespace));
        Ok(public
            .map(|RepositoryAccess { name, namespace, created_ms, .. }| PublicRepository {
                name,
                namespace,
                created_ms,
            })
            .filter(|public| run.is_none_or(|run| public.contains(&run))))
    }

    /// Returns one page of the runs of a public repository.
    pub(crate) async fn list_public_runs(
        &self,
        request: ListRunsRequest,
        repository: Arc<PublicRepository>,
        context: &RequestContext,
    ) -> Result<ListRunsResponse> {
        if !request.filter.is_empty() {
            let message = "only members of the namespace can use a CEL filter";
            return Err(Fault::new(codes::INVALID_FILTER, message).field("filter"));
        }
        let query = RunQuery::new(request)?;
        let until = context.deadline - context.deadline.duration_since(Instant::now()) / 4;
        // The check of the repository has already waited for all earlier writes.
        let context = RequestContext { stale: true, ..context.clone() };
        self.read_history(&context, move |node, index| {
            read_page(node, index, &query, &repository, until)
        })
        .await
    }
}

/// Reads a page of public runs. Its page token never refers to another run.
fn read_page(
    node: &Handle,
    index: &SearchIndex,
    query: &RunQuery,
    repository: &PublicRepository,
    until: Instant,
) -> Result<ListRunsResponse> {
    let mut runs: Vec<Run> = Vec::new();
    let (mut last, mut has_more, mut bytes) = (None, false, 0);
    index.visit_repository(node, &repository.name, query.before, &mut |mut run| {
        if query.ends_before(&run) || repository.is_newer_than(&run) {
            return ControlFlow::Break(());
        }
        let is_public = repository.contains(&run);
        let is_full = runs.len() == query.page || bytes >= MAX_PAGE_BYTES;
        if is_public && is_full || Instant::now() >= until {
            has_more = true;
            return ControlFlow::Break(());
        }
        if is_public {
            last = run.id.parse::<RunId>().ok();
            // The search must not find text that the response omits.
            redact_run(&mut run);
            if query.admits(&run) {
                bytes += run.encoded_len();
                runs.push(run);
            }
        }
        ControlFlow::Continue(())
    })?;
    node.mark_pending_approvals(&mut runs);
    let next_page_token =
        if has_more { query.token(last.ok_or_else(Fault::deadline)?) } else { String::new() };
    Ok(ListRunsResponse { runs, next_page_token, last_seq: 0 })
}

/// Removes the parts of a run that are about the cluster, its users or other runs.
pub fn redact_run(run: &mut Run) {
    run.last_seq = 0;
    run.message = match &*run.status {
        "succeeded" | "failed" | "timeout" => hide_approver_addresses(&run.message),
        _ => String::new(),
    };
    if let Some(cancellation) = &mut run.cancellation {
        let cause = CancelCause::from_name(&cancellation.cause).unwrap_or_default();
        cancellation.by = None;
        cause.explanation().clone_into(&mut cancellation.message);
        // Other successors can belong to a private repository.
        cancellation.replaced_by.take_if(|_| cause != CancelCause::NewerRun);
    }
    if let Some(origin) = &mut run.origin
        && ["person", "token", "rerun"].contains(&&*origin.kind)
    {
        origin.name.clear();
    }
}

/// Removes the parts of a run's tasks that are about the cluster, its users or other runs. The reason
/// for a wait can name agents, quotas and the runs of other repositories.
pub fn redact_tasks(view: &mut RunTasks) {
    redact_run(&mut view.run);
    view.is_public = true;
    view.seq = 0;
    view.why.clear();
    // The names of pulled images can contain the address of a private registry.
    view.critical_path.clear();
    view.annotations.retain(|key, _| key.starts_with(PIPELINES_AS_CODE_PREFIX));
    let redact = |status: &str, text: &mut String| match status {
        "failed" | "timeout" => *text = hide_approver_addresses(text),
        _ => text.clear(),
    };
    for task in &mut view.tasks {
        if task.status.is_empty() {
            task.why.clear();
        }
        for task_run in &mut task.runs {
            redact(&task_run.status, &mut task_run.why);
            // Warnings can name the object store and private registries.
            task_run.warnings.clear();
            for attempt in &mut task_run.attempts {
                attempt.agent.clear();
                redact(&attempt.status, &mut attempt.message);
                // Problems with caches can name agents, Secrets and the limits of the cluster.
                attempt.cache.iter_mut().for_each(|cache| cache.message = None);
                attempt.directory_caches.iter_mut().for_each(|used| used.message = None);
                // Hosts and the reasons for refusals can reveal the private network.
                attempt.hosts = None;
            }
        }
    }
}
