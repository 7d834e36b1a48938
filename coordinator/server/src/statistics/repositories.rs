//! Summaries of repositories: the newest runs of their branches, tags and pull requests.
//!
//! Only runs with a verified origin are used. The search index selects them, so that a request reads
//! only the runs in its response.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::Serialize;
use tenon_engine::{RunId, Time};
use tenon_fault::Result;
use tenon_git::repositories::CheckRecords;
use tenon_node::Handle;
use tenon_proto::control::v1::Run;
use tenon_query::index::{EndedRun, IndexedPipeline, RepositoryScope, RunResult};
use tenon_service::blocking;

use crate::access::{Caller, CallerIdentity};
use crate::api::{Api, RequestContext};
use crate::results::SearchIndex;
use crate::runs::public::{RepositoryAccess, redact_run};
use crate::triggers::repositories::no_such_repository;

/// Maximum number of repositories on a page.
const PAGE_SIZE: usize = 500;
/// Maximum number of pipelines for each entry in a list of repositories, branches or pull requests.
const MAX_LISTED_PIPELINES: usize = 20;
/// Maximum number of pipelines in the details of one repository.
const MAX_PIPELINES: usize = 100;
/// Maximum number of branches, of tags and of pull requests in the details of a repository.
const MAX_REFS: usize = 50;
/// The number of runs after which a response gets no further repositories, or no further runs of other
/// refs than the main branch.
const MAX_RUNS: usize = 2000;
/// Replaces [`MAX_RUNS`] for callers who are not signed in.
const MAX_ANONYMOUS_RUNS: usize = 200;

/// A page of the list of repositories.
#[derive(Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RepositorySummaries {
    /// The repositories, sorted by name.
    pub repositories: Vec<RepositorySummary>,
    /// The token for the next page. Empty on the last page.
    pub next_page_token: String,
}

/// A repository with the state of its main branch.
#[derive(Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RepositorySummary {
    pub name: String,
    pub namespace: String,
    /// Whether anybody can read the runs of the repository.
    pub public: bool,
    /// Whether the caller has a role in the namespace. Others see the repository because it is public.
    pub is_member: bool,
    /// The number of runs that have not ended, on all branches, tags and pull requests.
    pub running: usize,
    /// The time at which a run last started or ended (RFC 3339). Missing if there is no run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_activity_at: Option<String>,
    /// The pipelines of the main branch that ran most recently, sorted by name. Omits those that the
    /// branch no longer has.
    pub pipelines: Vec<PipelineSummary>,
    /// The reason why the forge currently rejects a commit status. Only members see it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status_error: Option<String>,
    /// The verdict for the latest commit of the main branch. The runs in `pipelines` can belong to
    /// older commits. Missing if the commit is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub head: Option<HeadSummary>,
}

/// The verdict for the latest commit of a main branch.
#[derive(Debug, Serialize, JsonSchema)]
pub struct HeadSummary {
    /// The ID of the commit.
    pub commit: String,
    /// `passed`, `failed`, `cancelled`, `running`, `waiting` or `unchecked`.
    pub state: String,
    /// The description that the forge gets, or the reason why there is no result.
    pub description: String,
}

/// A pipeline of a main branch.
#[derive(Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PipelineSummary {
    /// The name of the PipelineRun in the repository's files.
    pub name: String,
    /// The newest run, without its labels, tests and message.
    pub run: Run,
    /// The result of the newest ended run that was not cancelled: `succeeded` or `failed`. Empty if
    /// there is no such run.
    pub last_result: String,
    /// The newest 20 ended runs that were not cancelled, newest first.
    pub recent_results: Vec<RecentResult>,
}

/// The result and the duration of an ended run.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RecentResult {
    /// `succeeded` or `failed`.
    pub result: String,
    /// The time between the start and the end of the run, in milliseconds.
    pub duration_ms: i64,
}

impl From<EndedRun> for RecentResult {
    fn from(run: EndedRun) -> RecentResult {
        let result = if run.result == RunResult::Succeeded { "succeeded" } else { "failed" };
        let duration_ms = run.ended.saturating_sub(run.started).max(0);
        RecentResult { result: result.to_owned(), duration_ms }
    }
}

/// A repository with its recent branches, tags and pull requests.
#[derive(Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RepositoryDetails {
    pub repository: RepositorySummary,
    /// The names of the pipelines that ran recently on any branch, tag or pull request, sorted.
    pub pipeline_names: BTreeSet<String>,
    /// The main branch, followed by the other branches that have runs, sorted like `tags`.
    pub branches: Vec<RefSummary>,
    /// The tags that have runs, sorted by their newest run, newest first.
    pub tags: Vec<RefSummary>,
    /// The pull requests that have runs, sorted by their newest run, newest first. Includes closed ones.
    pub pull_requests: Vec<RefSummary>,
    /// Whether older branches, tags, pull requests or pipelines may be missing.
    pub more: bool,
}

/// A branch, tag or pull request with its newest runs.
#[derive(Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RefSummary {
    /// The name of the branch or tag, or of the pull request's source branch.
    pub name: String,
    /// The number of the pull request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_request: Option<u64>,
    /// The latest state that the forge has reported for the pull request: `open`, `draft` or `closed`.
    /// A merged pull request is `closed`. Missing if the state is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// Whether this is the main branch of the repository.
    pub main_branch: bool,
    /// The newest run of each pipeline, newest first, without labels, tests and message.
    pub runs: Vec<Run>,
}

impl Api {
    /// Returns whether the pipeline of a run has since started for another commit of the same branch,
    /// tag or pull request, or after a change of the main branch.
    pub(crate) async fn has_newer_commit(
        &self,
        id: RunId,
        context: &RequestContext,
    ) -> Result<bool> {
        let node = self.node.clone();
        let has_ref = |run: &Run| {
            run.pull_request.is_some()
                || run.origin.as_ref().is_some_and(|origin| !origin.git_ref.is_empty())
        };
        let Some(run) = blocking(move || node.get_run(id)).await?.filter(has_ref) else {
            return Ok(false);
        };
        let read = move |node: &Handle, index: &SearchIndex| {
            // The run of a schedule that could not start has no commit.
            let differs = |later: Run| {
                !later.commit.is_empty()
                    && (later.commit != run.commit || later.main_branch != run.main_branch)
            };
            for newest in index.read(|index| index.newest_starts_after(id)) {
                if node.get_run(newest)?.is_some_and(differs) {
                    return Ok(true);
                }
            }
            Ok(false)
        };
        self.read_history(context, read).await
    }

    /// Lists the repositories of the caller's namespaces, and all public ones. The page begins after
    /// the name `after`.
    pub async fn list_repository_summaries(
        &self,
        after: &str,
        context: RequestContext,
    ) -> Result<RepositorySummaries> {
        self.barrier(&context).await?;
        let (after, caller) = (after.to_owned(), context.caller.clone());
        let repositories = self.repository_access.read(&self.node, move |all| {
            let listed = all.values().filter(|it| it.name > after && is_visible(it, &caller));
            // One more shows whether there is a next page.
            listed.take(PAGE_SIZE + 1).cloned().collect::<Vec<_>>()
        });
        let (repositories, caller) = (repositories.await?, context.caller.clone());
        let read = move |node: &Handle, index: &SearchIndex| {
            let summarize = |repository| {
                RepositoryReader::new(node, index, repository, &caller)
                    .summarize(MAX_LISTED_PIPELINES)
            };
            let mut page = read_page(repositories.iter().map(summarize), max_runs(&caller))?;
            let pipelines = page.repositories.iter_mut().flat_map(|summary| &mut summary.pipelines);
            node.mark_pending_approvals(pipelines.map(|pipeline| &mut pipeline.run));
            Ok(page)
        };
        let context = RequestContext { stale: true, ..context };
        let mut page = self.read_history(&context, read).await?;
        self.add_main_heads(&mut page.repositories, &context).await?;
        Ok(page)
    }

    /// Returns a repository with its recent branches, tags and pull requests.
    pub async fn get_repository_summary(
        &self,
        name: &str,
        context: RequestContext,
    ) -> Result<RepositoryDetails> {
        let caller = context.caller.clone();
        caller.add_audit_detail(format!("repository {name}"));
        self.barrier(&context).await?;
        let found = self.find_repository_access(name).await?;
        let found = found.filter(|it| caller.can_access(&it.namespace) && is_visible(it, &caller));
        let repository = found.ok_or_else(|| no_such_repository(name))?;
        let read = move |node: &Handle, index: &SearchIndex| {
            RepositoryReader::new(node, index, &repository, &caller).read_details(max_runs(&caller))
        };
        let context = RequestContext { stale: true, ..context };
        let mut details = self.read_history(&context, read).await?;
        self.add_main_heads(std::slice::from_mut(&mut details.repository), &context).await?;
        Ok(details)
    }
}

/// Takes summaries until the page is full or has at least `max_runs` runs.
fn read_page(
    mut summaries: impl ExactSizeIterator<Item = Result<RepositorySummary>>,
    max_runs: usize,
) -> Result<RepositorySummaries> {
    let mut page = RepositorySummaries::default();
    let mut runs = 0;
    while let Some(summary) = summaries.next().transpose()? {
        runs += summary.pipelines.len();
        let is_full = runs >= max_runs || page.repositories.len() + 1 == PAGE_SIZE;
        if is_full && summaries.len() > 0 {
            page.next_page_token.clone_from(&summary.name);
        }
        page.repositories.push(summary);
        if is_full {
            break;
        }
    }
    Ok(page)
}

fn max_runs(caller: &Caller) -> usize {
    let is_anonymous = matches!(caller.identity, CallerIdentity::Unauthenticated(_));
    if is_anonymous { MAX_ANONYMOUS_RUNS } else { MAX_RUNS }
}

fn is_visible(repository: &RepositoryAccess, caller: &Caller) -> bool {
    repository.is_public || caller.is_viewer_of(&repository.namespace)
}

/// Returns whether a run belongs to a pipeline that the main branch has since removed. Blocks the
/// thread.
pub(super) fn is_obsolete(node: &Handle, pipeline: &str, run: &Run) -> Result<bool> {
    if !run.main_branch {
        return Ok(false);
    }
    let head =
        CheckRecords(node).read_head(&run.repository, &tenon_forge::to_full_ref(&run.branch))?;
    // A rerun is as old as its commit.
    let id = run.id.parse().ok().filter(|_| run.rerun_of.is_none());
    let started_ms = id.map_or(0, |id| tenon_query::created(id).0);
    Ok(head.is_some_and(|head| head.has_removed(pipeline, started_ms)))
}

/// Reads the runs of one repository as a caller may see them. The methods block the thread.
struct RepositoryReader<'a> {
    node: &'a Handle,
    index: &'a SearchIndex,
    repository: &'a RepositoryAccess,
    is_member: bool,
}

impl<'a> RepositoryReader<'a> {
    fn new(
        node: &'a Handle,
        index: &'a SearchIndex,
        repository: &'a RepositoryAccess,
        caller: &Caller,
    ) -> Self {
        RepositoryReader {
            node,
            index,
            repository,
            is_member: caller.is_viewer_of(&repository.namespace),
        }
    }

    fn scope(&self) -> RepositoryScope<'a> {
        let RepositoryAccess { name, namespace, created_ms, .. } = self.repository;
        // Older runs belong to a removed repository with the same name, which may have been private.
        let since = Time(if self.is_member { 0 } else { *created_ms });
        RepositoryScope { name, namespace, since }
    }

    /// Returns a run without its large fields, or `None` if it was just deleted.
    fn read_run(&self, id: RunId) -> Result<Option<Run>> {
        let Some(mut run) = self.node.get_run(id)? else { return Ok(None) };
        if !self.is_member {
            redact_run(&mut run);
        }
        Ok(Some(Run { labels: BTreeMap::new(), tests: None, message: String::new(), ..run }))
    }

    fn summarize(&self, max_pipelines: usize) -> Result<RepositorySummary> {
        let activity =
            self.index.read(|index| index.repository_activity(self.scope(), max_pipelines));
        let mut pipelines = Vec::new();
        for pipeline in activity.pipelines {
            let Some(run) = self.read_run(pipeline.newest_run)? else { continue };
            if is_obsolete(self.node, &pipeline.name, &run)? {
                continue;
            }
            let recent_results: Vec<RecentResult> =
                pipeline.recent_results.into_iter().map(RecentResult::from).collect();
            let last_result = recent_results.first().map(|last| last.result.clone());
            pipelines.push(PipelineSummary {
                name: pipeline.name,
                run,
                last_result: last_result.unwrap_or_default(),
                recent_results,
            });
        }
        pipelines.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(RepositorySummary {
            name: self.repository.name.clone(),
            namespace: self.repository.namespace.clone(),
            public: self.repository.is_public,
            is_member: self.is_member,
            running: activity.running,
            last_activity_at: activity.last_change.map(|time| time.to_string()),
            pipelines,
            status_error: CheckRecords(self.node)
                .read_status_rejection(&self.repository.name)?
                .filter(|_| self.is_member)
                .map(|rejection| rejection.message),
            head: None,
        })
    }

    fn read_details(&self, max_runs: usize) -> Result<RepositoryDetails> {
        let recent = self.index.read(|index| index.recent_pipelines(self.scope()));
        let mut details = RepositoryDetails {
            repository: self.summarize(MAX_PIPELINES)?,
            more: recent.has_older_runs,
            ..RepositoryDetails::default()
        };
        // The main branch comes first, so that busy other branches cannot displace it.
        let main = recent.pipelines.iter().find(|(pipeline, _)| pipeline.is_main_branch);
        details.branches.extend(main.map(|(pipeline, _)| RefSummary {
            name: pipeline.key.branch.clone(),
            main_branch: true,
            ..RefSummary::default()
        }));
        let mut read_runs = 0;
        for (pipeline, run) in recent.pipelines {
            let may_read = pipeline.is_main_branch || read_runs < max_runs;
            match details.find_entry_with_room(&pipeline).filter(|_| may_read) {
                Some(entry) => {
                    read_runs += 1;
                    if let Some(run) = self.read_run(run)?
                        && !is_obsolete(self.node, &pipeline.key.name, &run)?
                    {
                        entry.runs.push(run);
                    }
                }
                None => details.more = true,
            }
            if details.pipeline_names.len() < MAX_PIPELINES {
                details.pipeline_names.insert(pipeline.key.name);
            }
        }
        let RepositoryDetails { repository, branches, tags, pull_requests, .. } = &mut details;
        for list in [&mut *branches, &mut *tags, &mut *pull_requests] {
            list.retain(|entry| !entry.runs.is_empty());
        }
        for entry in pull_requests.iter_mut() {
            if let (Some(number), Some(run)) = (entry.pull_request, entry.runs.first()) {
                let state = CheckRecords(self.node).read_request_state(
                    &repository.name,
                    number,
                    &run.commit,
                )?;
                entry.state = state.map(str::to_owned);
            }
        }
        let entries = branches.iter_mut().chain(tags).chain(pull_requests);
        let main_runs = repository.pipelines.iter_mut().map(|pipeline| &mut pipeline.run);
        self.node
            .mark_pending_approvals(entries.flat_map(|entry| &mut entry.runs).chain(main_runs));
        Ok(details)
    }
}

impl RepositoryDetails {
    /// Returns the entry for the branch, tag or pull request of a pipeline, and adds it if necessary.
    /// Returns `None` if the list or the entry is full.
    fn find_entry_with_room(&mut self, pipeline: &IndexedPipeline) -> Option<&mut RefSummary> {
        let (branch, pull_request) = (pipeline.key.branch.as_str(), pipeline.key.pull_request);
        let (list, name) = match (pull_request, branch.strip_prefix("refs/tags/")) {
            (Some(_), _) => (&mut self.pull_requests, branch),
            (None, Some(tag)) => (&mut self.tags, tag),
            (None, None) => (&mut self.branches, branch),
        };
        let is_same = |entry: &RefSummary| {
            entry.pull_request == pull_request && (pull_request.is_some() || entry.name == name)
        };
        if list.len() < MAX_REFS && !list.iter().any(is_same) {
            list.push(RefSummary { name: name.to_owned(), pull_request, ..RefSummary::default() });
        }
        let entry = list.iter_mut().find(|entry| is_same(entry))?;
        (entry.runs.len() < MAX_LISTED_PIPELINES).then_some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_reads_no_repository_after_its_limit_of_runs() {
        let read = |count: usize, pipelines: usize| {
            let mut calls = 0;
            let summarize = |number: usize| {
                calls += 1;
                let pipelines = (0..pipelines).map(|_| PipelineSummary::default()).collect();
                Ok(RepositorySummary { name: number.to_string(), pipelines, ..Default::default() })
            };
            let page = read_page((0..count).map(summarize), MAX_ANONYMOUS_RUNS).unwrap();
            assert_eq!(calls, page.repositories.len());
            (calls, page.next_page_token)
        };
        assert_eq!(read(600, 20), (10, "9".to_owned()));
        assert_eq!(read(10, 20), (10, String::new()));
        assert_eq!(read(600, 0), (500, "499".to_owned()));
    }
}
