//! Finds the commit and the source that a request for a verdict means. All methods block the thread.
//!
//! A push counts as soon as its delivery is stored, so that the result of the previous commit is never
//! taken for that of the branch or pull request.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use serde::Deserialize as _;
use tenon_checks::{CommitChecks, Head, Record as _};
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{BranchSnapshot, Event, EventKind, Repository, to_full_ref, to_web_url};
use tenon_replica::replica::ObjectKey;
use tenon_service::ReadState as _;
use tenon_service::object_keys::branches_key;

use super::CheckRecords;
use super::keys::repository_scope;
use super::verdict_cache::WaitingDelivery;
use crate::GitService;

/// The minimum length of an abbreviated commit ID.
const MIN_COMMIT_DIGITS: usize = 7;

/// The subject of a request for a verdict.
#[derive(Clone, Debug)]
pub enum VerdictQuery {
    PullRequest(u64),
    /// A commit ID, or its beginning.
    Commit(String),
    /// The open pull request of a branch, or else its head. `fork` is the URL of the fork that
    /// contains the branch, or empty.
    Branch {
        name: String,
        fork: String,
    },
    MainBranch,
}

/// A commit, and the source for which its verdict is wanted.
pub(super) struct Subject {
    pub source: Event,
    pub checks: CommitChecks,
    /// Whether the source exists, or the pull request is open.
    pub is_open: bool,
    /// The events of all waiting deliveries.
    pub unprocessed: Vec<Event>,
}

impl GitService {
    /// Calls `visit` for the heads of a repository's current owner, beginning with pull requests.
    pub(super) fn visit_heads(
        &self,
        repository: &Repository,
        visit: &mut dyn FnMut(Head) -> ControlFlow<()>,
    ) -> Result<()> {
        let scope = repository_scope(&repository.name);
        self.state()?.visit_stored_objects(Head::KIND, Some(&scope), &mut |object| {
            // A record that a newer release has stored may be unreadable.
            match Head::deserialize(&*object.content) {
                Ok(head) if repository.accepts(&head.registration) => visit(head),
                _ => ControlFlow::Continue(()),
            }
        })
    }

    /// Returns the heads of a repository's open pull requests.
    pub fn list_open_requests(&self, repository: &Repository) -> Result<Vec<Head>> {
        let mut open = Vec::new();
        self.visit_heads(repository, &mut |head| {
            if head.event.number.is_none() {
                return ControlFlow::Break(());
            }
            open.push(head);
            ControlFlow::Continue(())
        })?;
        Ok(open)
    }
}

/// Searches the stored records of one repository.
pub(super) struct SubjectFinder<'a> {
    pub git: &'a GitService,
    pub repository: &'a Repository,
    /// A delivery stops waiting after its checks were stored, so this must be read before them.
    pub waiting: Vec<WaitingDelivery>,
}

impl SubjectFinder<'_> {
    pub fn find(&self, query: &VerdictQuery) -> Result<Subject> {
        let repository = &self.repository.name;
        match query {
            VerdictQuery::PullRequest(number) => self.find_request(*number)?.ok_or_else(|| {
                let message = format!("{repository} has no checks for pull request {number}");
                not_found(codes::NOT_FOUND_PULL_REQUEST, message, repository)
            }),
            VerdictQuery::Commit(prefix) => self.find_commit(prefix)?.ok_or_else(|| {
                let message = format!("{repository} has no checks for commit {prefix}");
                not_found(codes::NOT_FOUND_COMMIT, message, repository)
            }),
            VerdictQuery::Branch { name, fork } => self.find_branch(name, fork)?.ok_or_else(|| {
                let message = format!("{repository} has no checks for the branch {name:?}");
                not_found(codes::NOT_FOUND_BRANCH, message, repository)
            }),
            VerdictQuery::MainBranch => self.find_main()?.ok_or_else(|| {
                let message = format!("{repository} has no checks for its main branch");
                not_found(codes::NOT_FOUND_BRANCH, message, repository)
            }),
        }
    }

    pub fn find_main(&self) -> Result<Option<Subject>> {
        let Some(head) = self.git.find_main_head(self.repository)? else { return Ok(None) };
        self.find_latest(&head.event, Some(&head))
    }

    fn find_request(&self, number: u64) -> Result<Option<Subject>> {
        let request = Event { number: Some(number), ..Event::default() };
        if let Some(open) = self.find_latest(&request, self.read_head(&request)?.as_ref())? {
            return Ok(Some(open));
        }
        let mut latest: Option<CommitChecks> = None;
        self.visit_commits("", &mut |checks| {
            let is_newer = |known: &CommitChecks| age(known, &request) < age(&checks, &request);
            if checks.suite_of(&request).is_some() && latest.as_ref().is_none_or(is_newer) {
                latest = Some(checks);
            }
        })?;
        Ok(latest.and_then(|checks| {
            // Pruning deletes the head of an open pull request, but keeps its suite current.
            let suite = checks.suite_of(&request)?.clone();
            Some(self.create_subject(suite.event, checks, suite.is_current))
        }))
    }

    fn find_branch(&self, name: &str, fork: &str) -> Result<Option<Subject>> {
        let main = self.git.find_main_head(self.repository)?.map(|head| head.event.target_branch);
        let is_of_branch = |event: &&Event| {
            let is_in_repository = if fork.is_empty() {
                !event.is_from_fork() && main.as_deref() != Some(name)
            } else {
                event.is_from_fork() && has_same_path(&event.source_url, fork)
            };
            event.number.is_some() && event.source_branch == name && is_in_repository
        };
        let open = self.git.list_open_requests(self.repository)?;
        let reported = self.waiting_events().filter(|event| event.reports_state());
        let requests = open.iter().map(|head| &head.event).chain(reported).filter(is_of_branch);
        let importance =
            |event: &&Event| (main.as_ref() == Some(&event.target_branch), event.number);
        if let Some(number) = requests.max_by_key(importance).and_then(|event| event.number) {
            return self.find_request(number);
        }
        if !fork.is_empty() {
            return Ok(None);
        }
        let branch = Event { target_branch: name.to_owned(), ..Event::default() };
        match self.find_latest(&branch, self.read_head(&branch)?.as_ref())? {
            None => self.find_unchanged(branch),
            found => Ok(found),
        }
    }

    /// Returns the commit of a branch that has not changed since the repository was connected.
    fn find_unchanged(&self, branch: Event) -> Result<Option<Subject>> {
        let key = branches_key(&self.repository.name);
        let (snapshot, _) = CheckRecords(self.git).read_record::<BranchSnapshot>(&key)?.unzip();
        let snapshot = snapshot.filter(|snapshot| self.repository.accepts(&snapshot.registration));
        let commit =
            snapshot.and_then(|mut snapshot| snapshot.branches.remove(&branch.target_branch));
        let Some(commit) = commit else { return Ok(None) };
        let checks = self.read_checks(&commit)?;
        Ok(Some(self.create_subject(Event { commit, ..branch }, checks, true)))
    }

    fn find_commit(&self, prefix: &str) -> Result<Option<Subject>> {
        let prefix = prefix.to_ascii_lowercase();
        if !(MIN_COMMIT_DIGITS..=64).contains(&prefix.len())
            || !prefix.bytes().all(|byte| byte.is_ascii_hexdigit())
        {
            let message =
                format!("a commit ID must have {MIN_COMMIT_DIGITS} to 64 hexadecimal digits");
            return Err(Fault::new(codes::INVALID_COMMIT, message).field("commit"));
        }
        let checks = self.read_checks(&prefix)?;
        if !checks.suites.is_empty() {
            return self.describe_commit(checks, None);
        }
        let mut sources: Vec<Event> =
            self.waiting_events().filter(|event| event.reports_state()).cloned().collect();
        self.git.visit_heads(self.repository, &mut |head| {
            sources.extend(head.event.commit.starts_with(&prefix).then_some(head.event));
            ControlFlow::Continue(())
        })?;
        sources.retain(|event| event.has_full_commit() && event.commit.starts_with(&prefix));
        let mut commits: BTreeSet<String> =
            sources.iter().map(|event| event.commit.clone()).collect();
        self.visit_commits(&prefix, &mut |checks| _ = commits.insert(checks.commit))?;
        if commits.len() > 1 {
            let message = format!("several commits begin with {prefix}");
            let fault = Fault::new(codes::INVALID_COMMIT, message);
            return Err(fault.hint("use more digits of the ID").field("commit"));
        }
        let Some(commit) = commits.first() else { return Ok(None) };
        self.describe_commit(self.read_checks(commit)?, sources.first())
    }

    /// Chooses the source of a commit. `fallback` is used if the commit has no checks.
    fn describe_commit(
        &self,
        checks: CommitChecks,
        fallback: Option<&Event>,
    ) -> Result<Option<Subject>> {
        let Some(source) = checks.main_source().or(fallback).cloned() else { return Ok(None) };
        let is_open = checks.suite_of(&source).is_none_or(|suite| suite.is_current)
            || self.read_head(&source)?.is_some();
        Ok(Some(self.create_subject(source, checks, is_open)))
    }

    /// Returns the latest commit of an existing source, from its head or from a waiting delivery.
    fn find_latest(&self, source: &Event, head: Option<&Head>) -> Result<Option<Subject>> {
        for delivery in self.waiting.iter().rev() {
            for event in delivery.events.iter().filter_map(|event| to_push_of(source, head, event))
            {
                let checks = self.read_checks(&event.commit)?;
                // An earlier attempt has stored the suite, and has moved the head if necessary.
                if delivery.is_delayed && checks.suite_of(&event).is_some() {
                    continue;
                }
                let mut subject = self.create_subject(event.clone(), checks, true);
                subject.checks.changed_ms = subject.checks.changed_ms.max(delivery.received_ms);
                subject.unprocessed.push(event);
                return Ok(Some(subject));
            }
        }
        let Some(head) = head else { return Ok(None) };
        let mut checks = self.read_checks(&head.event.commit)?;
        for commit in &head.unconfirmed {
            let other = self.read_checks(commit)?;
            if age(&other, source) > age(&checks, source) {
                checks = other;
            }
        }
        checks.changed_ms = checks.changed_ms.max(head.changed_ms);
        if head.is_main && checks.suites.is_empty() {
            checks.main_branch = Some(head.event.target_branch.clone());
        }
        Ok(Some(self.create_subject(head.event.clone(), checks, true)))
    }

    fn create_subject(&self, source: Event, checks: CommitChecks, is_open: bool) -> Subject {
        Subject { source, checks, is_open, unprocessed: self.waiting_events().cloned().collect() }
    }

    fn waiting_events(&self) -> impl Iterator<Item = &Event> {
        self.waiting.iter().flat_map(|delivery| &delivery.events)
    }

    fn read_head(&self, source: &Event) -> Result<Option<Head>> {
        let head = CheckRecords(self.git).read_head(&self.repository.name, &source.source_key())?;
        Ok(head.filter(|head| self.repository.accepts(&head.registration)))
    }

    /// Returns the checks of a commit, or an empty record.
    fn read_checks(&self, commit: &str) -> Result<CommitChecks> {
        let key =
            ObjectKey::new(CommitChecks::KIND, &repository_scope(&self.repository.name), commit);
        let stored = if key.is_sound() { self.git.state()?.stored_object(&key)? } else { None };
        let Some(stored) = stored else {
            return Ok(CommitChecks {
                commit: commit.to_owned(),
                prefix: self.repository.commit_status_name(None),
                forge: self.repository.forge,
                ..CommitChecks::default()
            });
        };
        let checks = CommitChecks::deserialize(&*stored.content).map_err(Fault::internal)?;
        Ok(self.without_former_owners(checks))
    }

    /// Calls `visit` with the checks of each commit whose ID begins with `prefix`.
    fn visit_commits(&self, prefix: &str, visit: &mut dyn FnMut(CommitChecks)) -> Result<()> {
        let scope = repository_scope(&self.repository.name);
        self.git.state()?.visit_stored_objects(CommitChecks::KIND, Some(&scope), &mut |object| {
            if object.key.name.starts_with(prefix)
                && let Ok(checks) = CommitChecks::deserialize(&*object.content)
            {
                visit(self.without_former_owners(checks));
            }
            ControlFlow::Continue(())
        })
    }

    /// Removes the suites from before a move to another namespace, because they quote its logs.
    fn without_former_owners(&self, mut checks: CommitChecks) -> CommitChecks {
        let count = checks.suites.len();
        checks.suites.retain(|suite| self.repository.accepts(&suite.registration));
        if count > 0 && checks.suites.is_empty() {
            checks.shown.clear();
        }
        checks
    }
}

/// Returns the state of `source` after a waiting event, if the event reports a commit for it.
fn to_push_of(source: &Event, head: Option<&Head>, event: &Event) -> Option<Event> {
    if !event.reports_state() || !event.has_full_commit() {
        return None;
    }
    if event.has_same_source(source) {
        return Some(event.clone());
    }
    // The webhook of the branch arrives before that of its pull request.
    let request = &head?.event;
    let is_pushed = event.kind == EventKind::Push
        && request.number.is_some()
        && request.is_on_own_branch
        && to_full_ref(&request.source_branch) == event.full_ref();
    is_pushed.then(|| Event { commit: event.commit.clone(), ..request.clone() })
}

/// Returns a key that sorts the commits of a source from the oldest to the newest.
fn age<'a>(checks: &'a CommitChecks, source: &Event) -> (Option<&'a String>, i64) {
    (checks.suite_of(source).map(|suite| &suite.event.updated_at), checks.changed_ms)
}

/// Returns whether two Git URLs name the same repository of one forge, whose host name and port can
/// differ between SSH and HTTPS.
fn has_same_path(one: &str, other: &str) -> bool {
    let path = |url: &str| to_web_url(url).splitn(4, '/').nth(3).map(str::to_ascii_lowercase);
    path(one).zip(path(other)).is_some_and(|(one, other)| {
        // Only the web address contains the directory under which the forge is served.
        one == other || one.ends_with(&format!("/{other}"))
    })
}

fn not_found(code: &'static str, message: String, repository: &str) -> Fault {
    Fault::new(code, message)
        .hint(format!("`tenon repos deliveries {repository}` lists the events that have arrived"))
}
