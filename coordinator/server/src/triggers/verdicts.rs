//! The API for the verdicts of pull requests, branches and commits. It decides who sees which
//! repository; [`tenon_git::repositories::VerdictReader`] computes the verdicts.

use std::cmp::Reverse;
use std::sync::Arc;

use tenon_fault::{Result, codes};
use tenon_forge::{Event, Repository, is_same_server};
use tenon_git::repositories::{VerdictQuery, VerdictScope};
use tenon_node::Handle;
use tenon_proto::control::v1::{
    GetBranchVerdictRequest, GetCommitVerdictRequest, GetPullRequestVerdictRequest,
    ListPullRequestsRequest, ListPullRequestsResponse, Verdict,
};
use tenon_replica::wall_clock::now;
use tenon_service::blocking;

use super::repositories::no_such_repository;
use crate::access::{Caller, CallerIdentity};
use crate::api::{Api, RequestContext};
use crate::results::SearchIndex;
use crate::statistics::repositories::{HeadSummary, RepositorySummary};

const DEFAULT_LISTED_REQUESTS: usize = 50;
const MAX_LISTED_REQUESTS: usize = 200;
/// The number of a repository's newest runs that are searched for reruns which the leader has not
/// stored in their checks yet.
const MAX_RECENT_RUNS: usize = 100;
/// The maximum age of those runs, in milliseconds.
const MAX_RECENT_RUN_AGE_MS: i64 = 10 * 60_000;

impl Api {
    pub async fn get_pull_request_verdict(
        &self,
        request: GetPullRequestVerdictRequest,
        context: RequestContext,
    ) -> Result<Verdict> {
        self.get_verdict(&request.name, VerdictQuery::PullRequest(request.number), &context).await
    }

    pub async fn get_commit_verdict(
        &self,
        request: GetCommitVerdictRequest,
        context: RequestContext,
    ) -> Result<Verdict> {
        self.get_verdict(&request.name, VerdictQuery::Commit(request.commit), &context).await
    }

    pub async fn get_branch_verdict(
        &self,
        GetBranchVerdictRequest { name, branch, fork }: GetBranchVerdictRequest,
        context: RequestContext,
    ) -> Result<Verdict> {
        let query = if branch.is_empty() && fork.is_empty() {
            VerdictQuery::MainBranch
        } else {
            VerdictQuery::Branch { name: branch, fork }
        };
        self.get_verdict(&name, query, &context).await
    }

    pub async fn list_pull_requests(
        &self,
        request: ListPullRequestsRequest,
        context: RequestContext,
    ) -> Result<ListPullRequestsResponse> {
        self.barrier(&context).await?;
        let repositories = if request.repository.is_empty() {
            let mut all = self.git.read_repositories().await?;
            all.retain(|repository| is_visible(repository, &context.caller));
            all
        } else {
            vec![self.read_visible_repository(&request.repository, &context.caller).await?]
        };
        let limit = match request.limit {
            0 => DEFAULT_LISTED_REQUESTS,
            limit => MAX_LISTED_REQUESTS.min(limit as usize),
        };
        let (git, author) = (self.git.clone(), self.parse_author(&request.author, &context.caller));
        let find = move || {
            let mut found = Vec::new();
            for repository in repositories.into_iter().map(Arc::new) {
                let heads = git.list_open_requests(&repository)?.into_iter();
                let own = heads.filter(|head| author.has_opened(&head.event, &repository));
                found.extend(own.filter_map(|head| {
                    Some((head.changed_ms, head.event.number?, Arc::clone(&repository)))
                }));
                found.sort_by_key(|(changed_ms, ..)| Reverse(*changed_ms));
                // One more shows whether the list is truncated.
                found.truncate(limit + 1);
            }
            Ok(found)
        };
        let mut found = self.before_deadline(&context, blocking(find)).await?;
        let is_truncated = found.len() > limit;
        found.truncate(limit);
        found.sort_by(|(.., one), (.., other)| one.name.cmp(&other.name));
        let (mut reader, mut pull_requests) = (self.git.verdicts(), Vec::new());
        for requests in found.chunk_by(|(.., one), (.., other)| one.name == other.name) {
            let scope = self.create_scope(Arc::clone(&requests[0].2), &context).await?;
            for (_, number, _) in requests {
                match self.before_deadline(&context, reader.read_listed(&scope, *number)).await {
                    // The pull request was closed a moment ago.
                    Err(fault) if fault.code() == codes::NOT_FOUND_PULL_REQUEST => {}
                    verdict => pull_requests.push(verdict?),
                }
            }
        }
        pull_requests.sort_by(|one, other| other.changed_at.cmp(&one.changed_at));
        Ok(ListPullRequestsResponse { pull_requests, is_truncated })
    }

    /// Sets the state of the main branch in summaries that the caller may see.
    pub(crate) async fn add_main_heads(
        &self,
        summaries: &mut [RepositorySummary],
        context: &RequestContext,
    ) -> Result<()> {
        let mut reader = self.git.verdicts();
        for summary in summaries {
            let found = reader.read_repository(&summary.name).await?;
            let Some(repository) = found.filter(|found| is_visible(found, &context.caller)) else {
                continue;
            };
            let scope = self.create_scope(Arc::new(repository), context).await?;
            let verdict = self.before_deadline(context, reader.read_main(&scope)).await?;
            summary.head = verdict.map(|Verdict { commit, state, description, .. }| HeadSummary {
                commit,
                state,
                description,
            });
        }
        Ok(())
    }

    async fn get_verdict(
        &self,
        name: &str,
        query: VerdictQuery,
        context: &RequestContext,
    ) -> Result<Verdict> {
        self.barrier(context).await?;
        let repository = self.read_visible_repository(name, &context.caller).await?;
        let scope = self.create_scope(Arc::new(repository), context).await?;
        let mut reader = self.git.verdicts();
        self.before_deadline(context, reader.read(&scope, query)).await
    }

    async fn read_visible_repository(&self, name: &str, caller: &Caller) -> Result<Repository> {
        caller.add_audit_detail(format!("repository {name}"));
        // The cache decides, so that the name of a private repository causes no more work than others.
        let access = self.find_repository_access(name).await?;
        if !access.is_some_and(|access| access.is_public || caller.is_viewer_of(&access.namespace))
        {
            return Err(no_such_repository(name));
        }
        let found = self.git.verdicts().read_repository(name).await?;
        found.filter(|found| is_visible(found, caller)).ok_or_else(|| no_such_repository(name))
    }

    /// Reads the recent reruns of a repository. The caller must have waited for the read barrier.
    async fn create_scope(
        &self,
        repository: Arc<Repository>,
        context: &RequestContext,
    ) -> Result<VerdictScope> {
        let is_member = context.caller.is_viewer_of(&repository.namespace);
        let read = move |node: &Handle, index: &SearchIndex| {
            let oldest_ms = now().0 - MAX_RECENT_RUN_AGE_MS;
            let newest = index
                .read(|index| index.runs_of_repository(&repository.name, None, MAX_RECENT_RUNS));
            let mut reruns = Vec::new();
            for id in newest.into_iter().rev().filter(|id| tenon_query::created(*id).0 > oldest_ms)
            {
                let run = node.get_run(id)?.filter(|run| run.namespace == repository.namespace);
                reruns.extend(run.filter(|run| run.rerun_of.is_some()));
            }
            Ok(VerdictScope { repository, is_member, reruns })
        };
        self.read_history(&RequestContext { stale: true, ..context.clone() }, read).await
    }

    fn parse_author(&self, text: &str, caller: &Caller) -> Author {
        match (text, &caller.identity) {
            ("", _) => Author::Anybody,
            ("@me", CallerIdentity::User { id, .. }) => {
                let trust = self.node.trust().borrow().clone();
                match trust.tokens.get(id).and_then(|token| trust.owner_of(token)) {
                    Some(person) => Author::Person {
                        name: person.name.clone(),
                        issuer: person.issuer.clone(),
                        subject: person.subject.clone(),
                    },
                    None => Author::Login(caller.name_and_roles().0),
                }
            }
            ("@me", _) => Author::Nobody,
            (login, _) => Author::Login(login.to_owned()),
        }
    }
}

fn is_visible(repository: &Repository, caller: &Caller) -> bool {
    repository.is_public || caller.is_viewer_of(&repository.namespace)
}

/// A filter for the authors of pull requests. It grants no rights, so it may guess.
enum Author {
    Anybody,
    Nobody,
    Login(String),
    /// A person with an account at an identity provider.
    Person {
        name: String,
        issuer: String,
        subject: String,
    },
}

impl Author {
    fn has_opened(&self, request: &Event, repository: &Repository) -> bool {
        let has_login = |login: &str| request.author_name.eq_ignore_ascii_case(login);
        match self {
            Author::Anybody => true,
            Author::Nobody => false,
            Author::Login(login) => has_login(login),
            // As identity providers, Gitea and GitLab use the ID of an account as its subject.
            Author::Person { issuer, subject, .. }
                if !request.author_account.is_empty()
                    && is_same_server(issuer, &repository.url) =>
            {
                *subject == request.author_account
            }
            Author::Person { name, .. } => {
                has_login(name.split_once('@').map_or(name, |(user, _)| user))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_person_is_recognised_by_the_account_at_the_forge_or_else_by_the_name() {
        let url = "https://git.example.com/acme/shop".to_owned();
        let repository = Repository { url, ..Repository::default() };
        let request =
            Event { author_name: "Olga".into(), author_account: "7".into(), ..Event::default() };
        let has_opened = |name: &str, issuer: &str, subject: &str| {
            let (name, issuer, subject) = (name.into(), issuer.into(), subject.into());
            Author::Person { name, issuer, subject }.has_opened(&request, &repository)
        };
        assert!(has_opened("o.ivanova@example.com", "https://git.example.com/", "7"));
        assert!(!has_opened("olga@example.com", "https://git.example.com/", "8"));
        assert!(has_opened("olga@example.com", "https://id.example.com", "8"));
        assert!(!has_opened("ann@example.com", "https://id.example.com", "7"));
    }
}
