//! Answers whether a pull request, branch or commit has passed its checks.
//!
//! Any coordinator can answer. The leader stores the results of runs with a delay, so the runs of
//! unfinished checks are read directly.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenon_checks::{CheckOverview, CheckState, Rerun, Suite};
use tenon_engine::Time;
use tenon_fault::Result;
use tenon_forge::{Event, Repository, hide_approver_addresses};
use tenon_proto::control::v1::{Run, Verdict, VerdictCheck, VerdictPullRequest, VerdictSource};
use tenon_service::{ReadState as _, blocking};

use super::run_verdicts::read_verdict;
use super::verdict_subjects::{Subject, SubjectFinder, VerdictQuery};
use crate::GitService;

/// Replaces the reason for a wait, which can name quotas and the runs of other repositories.
const PUBLIC_WAITING_TEXT: &str = "Waiting until the run can start";

/// A repository as one caller sees it.
pub struct VerdictScope {
    pub repository: Arc<Repository>,
    /// Whether the caller has a role in the namespace. Others only see public repositories.
    pub is_member: bool,
    /// The latest reruns of the repository, oldest first.
    pub reruns: Vec<Run>,
}

/// Reads verdicts for one request.
pub struct VerdictReader<'a> {
    git: &'a GitService,
    /// For each connection that was read, the members that its organisation no longer has.
    missing_members: BTreeMap<String, BTreeSet<String>>,
}

impl GitService {
    pub fn verdicts(&self) -> VerdictReader<'_> {
        VerdictReader { git: self, missing_members: BTreeMap::new() }
    }
}

impl VerdictReader<'_> {
    /// Returns the current settings of a repository, or `None` if it does not exist.
    pub async fn read_repository(&self, name: &str) -> Result<Option<Repository>> {
        self.git.read_repository(name).await
    }

    /// Returns a verdict with its checks and sources.
    pub async fn read(&mut self, scope: &VerdictScope, query: VerdictQuery) -> Result<Verdict> {
        let mut verdict = self.read_without_run_names(scope, query).await?;
        let git = self.git.clone();
        blocking(move || {
            for check in &mut verdict.checks {
                if let Some(id) = check.run.as_ref().and_then(|id| id.parse().ok()) {
                    check.run_name = git.state()?.get_run(id)?.map(|run| run.display_name);
                }
            }
            Ok(verdict)
        })
        .await
    }

    /// Returns the verdict of a pull request, without its checks and sources.
    pub async fn read_listed(&mut self, scope: &VerdictScope, number: u64) -> Result<Verdict> {
        let verdict = self.read_without_run_names(scope, VerdictQuery::PullRequest(number)).await?;
        Ok(Verdict { checks: Vec::new(), sources: Vec::new(), ..verdict })
    }

    /// Returns the verdict for the head of the main branch, or `None` if the head is unknown.
    ///
    /// A request can list hundreds of repositories. To save work, the waiting deliveries are only read
    /// if the statuses of the head are not settled yet.
    pub async fn read_main(&mut self, scope: &VerdictScope) -> Result<Option<Verdict>> {
        let (git, repository) = (self.git.clone(), Arc::clone(&scope.repository));
        let find = move || {
            let mut finder =
                SubjectFinder { git: &git, repository: &repository, waiting: Vec::new() };
            let found = finder.find_main()?;
            let is_settled =
                |found: &Subject| found.checks.is_settled || found.checks.suites.is_empty();
            if found.as_ref().is_none_or(is_settled) {
                return Ok(found);
            }
            finder.waiting = git.list_waiting_deliveries(&repository)?;
            finder.find_main()
        };
        let Some(subject) = blocking(find).await? else { return Ok(None) };
        self.describe(scope, subject, true).await.map(Some)
    }

    async fn read_without_run_names(
        &mut self,
        scope: &VerdictScope,
        query: VerdictQuery,
    ) -> Result<Verdict> {
        let asks_for_branch =
            matches!(query, VerdictQuery::MainBranch | VerdictQuery::Branch { .. });
        let (git, repository) = (self.git.clone(), Arc::clone(&scope.repository));
        let find = move || {
            let waiting = git.list_waiting_deliveries(&repository)?;
            SubjectFinder { git: &git, repository: &repository, waiting }.find(&query)
        };
        self.describe(scope, blocking(find).await?, asks_for_branch).await
    }

    /// Adds the latest results of runs to a subject, and converts it. `asks_for_branch` says that the
    /// caller takes the commit for the latest one.
    async fn describe(
        &mut self,
        scope: &VerdictScope,
        mut subject: Subject,
        asks_for_branch: bool,
    ) -> Result<Verdict> {
        let to_rerun = |run: &Run| Some(Rerun { id: run.id.clone(), of: run.rerun_of.clone()? });
        let own = scope.reruns.iter().filter(|run| run.commit == subject.checks.commit);
        let reruns: Vec<Rerun> = own.filter_map(to_rerun).collect();
        subject.checks.anticipate_reruns(&reruns);
        for check in subject.checks.unfinished_checks_mut() {
            let id = check.runs.last().and_then(|run| run.parse().ok()).unwrap_or_default();
            // A run has its status a moment before its last events, which contain the cause of a failure.
            let index = self.git.state()?.index.clone();
            let record = blocking(move || Ok(index.get(id)?)).await?;
            let is_complete = record.is_none_or(|record| record.objects.is_some());
            let latest = read_verdict(self.git.clone(), id, check.secret_help.clone()).await?;
            if is_complete || !latest.is_final() {
                check.verdict = latest;
            }
        }
        let mut verdict = to_verdict(scope, &subject);
        if asks_for_branch
            && verdict.pull_request.is_none()
            && verdict.state == CheckState::Passed.name()
            && self.has_left_organisation(&scope.repository).await?
        {
            CheckState::Unchecked.name().clone_into(&mut verdict.state);
            "Not checked anymore, because the connected organisation no longer lists the repository"
                .clone_into(&mut verdict.description);
            verdict.is_sent = false;
        }
        Ok(verdict)
    }

    async fn has_left_organisation(&mut self, repository: &Repository) -> Result<bool> {
        let Some(member) = &repository.membership else { return Ok(false) };
        if !self.missing_members.contains_key(&member.connection)
            && let Some(connection) = self.git.read_connection_of(repository).await?
        {
            let missing = self.git.read_connection_state(&connection).await?.missing;
            self.missing_members.insert(member.connection.clone(), missing);
        }
        let missing = self.missing_members.get(&member.connection);
        Ok(member.is_replaced || missing.is_some_and(|names| names.contains(&repository.name)))
    }
}

fn to_verdict(scope: &VerdictScope, subject: &Subject) -> Verdict {
    let Subject { source, checks, is_open, unprocessed } = subject;
    let overview = checks.overview(source, unprocessed);
    let has_statuses = scope.repository.forge_api(checks.forge).is_some();
    let mut rejections = checks.shown.values().map(|shown| &shown.rejection);
    let rejection = rejections.find(|text| !text.is_empty() && scope.is_member);
    Verdict {
        repository: scope.repository.name.clone(),
        commit: checks.commit.clone(),
        title: source.title.clone(),
        state: overview.state.name().to_owned(),
        description: to_visible_text(scope, &overview.description),
        status_name: overview.status_name.filter(|_| has_statuses),
        is_sent: overview.is_sent && has_statuses,
        rejection: rejection.cloned(),
        is_on_main: checks.main_branch.is_some(),
        changed_at: Time(checks.changed_ms).to_string(),
        pull_request: to_pull_request(source, *is_open),
        sources: checks.suites.iter().map(to_source).collect(),
        checks: overview.checks.iter().map(|check| to_check(scope, check)).collect(),
    }
}

fn to_visible_text(scope: &VerdictScope, text: &str) -> String {
    if scope.is_member { text.to_owned() } else { hide_approver_addresses(text) }
}

fn to_pull_request(event: &Event, is_open: bool) -> Option<VerdictPullRequest> {
    // The address of a comment has a fragment.
    let page = event.page.split('#').next();
    let url = page.filter(|url| url.starts_with("https://") || url.starts_with("http://"));
    Some(VerdictPullRequest {
        number: event.number?,
        title: event.title.clone(),
        author: event.author_name.clone(),
        url: url.unwrap_or_default().to_owned(),
        source_branch: event.source_branch.clone(),
        target_branch: event.target_branch.clone(),
        is_draft: event.is_draft,
        is_open,
    })
}

fn to_source(suite: &Suite) -> VerdictSource {
    let event = &suite.event;
    let (kind, name) = match (event.number, event.target_branch.strip_prefix("refs/tags/")) {
        (Some(_), _) => ("pull-request", &*event.source_branch),
        (None, Some(tag)) => ("tag", tag),
        (None, None) => ("branch", &*event.target_branch),
    };
    VerdictSource {
        kind: kind.to_owned(),
        name: name.to_owned(),
        number: event.number,
        target_branch: event.number.map(|_| event.target_branch.clone()),
        is_current: suite.is_current,
    }
}

fn to_check(scope: &VerdictScope, overview: &CheckOverview<'_>) -> VerdictCheck {
    let run = overview.check.runs.last().cloned();
    let is_private = !scope.is_member && run.is_none() && overview.state == CheckState::Waiting;
    let text = if is_private { PUBLIC_WAITING_TEXT } else { &overview.check.verdict.text };
    VerdictCheck {
        name: overview.name.to_owned(),
        source: overview.source.describe_source(),
        is_needed: overview.is_needed,
        state: overview.state.name().to_owned(),
        description: to_visible_text(scope, text),
        run,
        run_name: None,
    }
}
