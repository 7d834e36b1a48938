//! Explains the summary status of a commit, for the web page and the command line.
//!
//! The result comes from [`CommitChecks::derive_statuses`], so it is the one that the forge gets.

use tenon_forge::{CommentCommand, CommitState, Event, EventKind};

use crate::state::{Check, CommitChecks, Coverage, Place, Suite, Verdict};
use crate::statuses::Status;
use crate::summaries::{IN_PROGRESS, name_summary_of, summarize_suites};
use crate::synchronize::Rerun;

/// The state of a commit, or of one of its checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CheckState {
    Failed,
    Cancelled,
    Running,
    /// A person must act, or the run of a check cannot start yet.
    Waiting,
    /// No pipeline checks the commit. Not used for single checks.
    Unchecked,
    Passed,
    /// Path filters have skipped the check. Not used for commits.
    Skipped,
}

impl CheckState {
    /// Returns the name of the state in the API.
    pub fn name(self) -> &'static str {
        match self {
            CheckState::Failed => "failed",
            CheckState::Cancelled => "cancelled",
            CheckState::Running => "running",
            CheckState::Waiting => "waiting",
            CheckState::Unchecked => "unchecked",
            CheckState::Passed => "passed",
            CheckState::Skipped => "skipped",
        }
    }

    fn of(verdict: &Verdict) -> CheckState {
        match verdict.state {
            CommitState::Succeeded if verdict.is_skipped => CheckState::Skipped,
            CommitState::Succeeded => CheckState::Passed,
            CommitState::Failed => CheckState::Failed,
            CommitState::Cancelled => CheckState::Cancelled,
            CommitState::Running => CheckState::Running,
            CommitState::Held => CheckState::Waiting,
        }
    }

    fn of_check(check: &Check) -> CheckState {
        let waits = check.runs.is_empty() || check.verdict.page.starts_with("/waiting");
        match CheckState::of(&check.verdict) {
            CheckState::Running if waits => CheckState::Waiting,
            state => state,
        }
    }
}

/// The result of a commit for one source.
#[derive(Debug)]
pub struct Overview<'a> {
    pub state: CheckState,
    pub description: String,
    /// The name of the summary status, if the forge gets one.
    pub status_name: Option<String>,
    /// Whether the forge has confirmed this state.
    pub is_sent: bool,
    /// The checks of all sources. Needed ones come first, beginning with the worst result.
    pub checks: Vec<CheckOverview<'a>>,
}

/// The state of one check of a commit, with the pull request, branch or tag that has selected it.
#[derive(Debug)]
pub struct CheckOverview<'a> {
    pub name: &'a str,
    pub source: &'a Event,
    pub check: &'a Check,
    pub state: CheckState,
    /// Whether the check counts for the result of the commit.
    pub is_needed: bool,
}

impl CommitChecks {
    /// Returns the result of the commit for the pull request, branch or tag of `source`.
    /// `unprocessed` contains the events of all waiting deliveries of the repository.
    pub fn overview(&self, source: &Event, unprocessed: &[Event]) -> Overview<'_> {
        let waiting = self.select_waiting(unprocessed);
        let summary = self.find_summary(source, &waiting);
        // A green summary is left out while a command waits.
        let named = summary.clone().or_else(|| self.find_summary(source, &[]));
        let needed = self.find_needed_suites(source, named.as_ref());
        let is_unknown_request = source.number.is_some() && self.suite_of(source).is_none();
        let summary = summary.filter(|_| !is_unknown_request);
        let may_change = |event: &Event| {
            self.may_add_checks(event)
                || event.anew && self.can_decide(event)
                || is_unknown_request && event.reports_state() && event.has_same_source(source)
        };
        let (state, description) = match &summary {
            Some(status) => classify(&status.verdict, &needed),
            None if waiting.iter().any(may_change) => (CheckState::Running, IN_PROGRESS.to_owned()),
            None if is_unknown_request => {
                let text = "Not checked, because no event has started its runs; comment /test";
                (CheckState::Unchecked, text.to_owned())
            }
            None => classify(&summarize_suites(&needed), &needed),
        };
        Overview {
            state,
            description,
            status_name: named.map(|status| status.name),
            is_sent: summary.is_some_and(|status| self.shows(&status)),
            checks: self.list_checks(&needed),
        }
    }

    /// Returns the source whose result is shown for the commit itself: the main branch, or else the
    /// most important pull request.
    pub fn main_source(&self) -> Option<&Event> {
        let deciding = self.deciding_suites();
        let importance = |suite: &&Suite| {
            let is_main = self.main_branch.is_some() && !suite.event.is_proposal();
            let is_proposal = suite.event.is_proposal();
            (deciding.contains(suite), is_main, is_proposal, suite.is_current, suite.targets_main)
        };
        self.suites.iter().max_by_key(importance).map(|suite| &suite.event)
    }

    /// Gives checks to the reruns that the leader has not stored yet. The oldest must come first.
    pub fn anticipate_reruns(&mut self, reruns: &[Rerun]) {
        for rerun in reruns {
            let is_repeated = |check: &&mut Check| {
                check.runs.contains(&rerun.of) && check.runs.iter().all(|run| *run < rerun.id)
            };
            if let Some(check) = self.checks_mut().find(is_repeated) {
                check.runs.push(rerun.id.clone());
                check.verdict = Verdict::default();
            }
        }
    }

    /// Returns the checks whose runs may have a newer result than the stored one.
    pub fn unfinished_checks_mut(&mut self) -> Vec<&mut Check> {
        let is_unfinished =
            |check: &&mut Check| !check.runs.is_empty() && !check.verdict.is_final();
        self.checks_mut().filter(is_unfinished).collect()
    }

    /// Returns the summary status that decides about a source. If its target requires other summaries
    /// than its own, this is the worst of those.
    fn find_summary(&self, source: &Event, waiting: &[Event]) -> Option<Status> {
        let suite = self.suite_of(source);
        let suite = suite.filter(|suite| suite.event.target_branch == source.target_branch);
        let own = self.name_of(Some(&name_summary_of(suite.map_or(source, |suite| &suite.event))));
        let names =
            suite.map_or_else(|| [own.clone()].into(), |suite| self.list_summaries_of(suite));
        let mut summaries = self.derive_statuses(waiting);
        summaries.retain(|status| names.contains(&status.name));
        summaries.into_iter().min_by_key(|status| {
            let is_elsewhere = status.key != self.key_of(&status.name, &Place::of(source));
            (is_elsewhere, status.verdict.rank(), status.name == own)
        })
    }

    /// Returns the suites whose checks make up the result for a source.
    fn find_needed_suites(&self, source: &Event, summary: Option<&Status>) -> Vec<&Suite> {
        let deciding = self.deciding_suites();
        let Some(summary) = summary else {
            return if source.is_proposal() {
                Vec::from_iter(self.suite_of(source))
            } else {
                deciding
            };
        };
        let needed = self.select_for_summary(&deciding, &summary.name);
        let has_results = |suite: &&Suite| suite.event.is_proposal() || !suite.checks.is_empty();
        if self.main_branch.is_none() || needed.iter().any(has_results) {
            return needed;
        }
        // If the main branch has no checks, a commit keeps the result of its merged pull request.
        self.list_merged_suites()
    }

    /// Returns the events that concern this commit, like the leader's [`crate::Inbox`].
    fn select_waiting(&self, unprocessed: &[Event]) -> Vec<Event> {
        let mut waiting = Vec::new();
        for event in unprocessed {
            if event.kind == EventKind::Deleted {
                // The pull requests to a deleted branch get another target.
                let requests = self.suites.iter().filter(|suite| {
                    suite.is_current
                        && suite.event.number.is_some()
                        && suite.event.target_branch == event.target_branch
                });
                let without_target = |suite: &Suite| Event {
                    target_branch: String::new(),
                    main_branch: String::new(),
                    ..suite.event.clone()
                };
                waiting.extend(requests.map(without_target));
            }
            let is_remark = event.is_comment() && CommentCommand::parse(&event.comment).is_none();
            let is_for_head =
                event.commit.is_empty() && event.is_comment() && self.suite_of(event).is_some();
            if !is_remark && (event.commit == self.commit || is_for_head) {
                waiting.push(event.clone());
            }
        }
        waiting
    }

    fn list_checks(&self, needed: &[&Suite]) -> Vec<CheckOverview<'_>> {
        let mut all = Vec::new();
        for suite in &self.suites {
            all.extend(suite.checks.iter().map(|(name, check)| CheckOverview {
                name,
                source: &suite.event,
                check,
                state: CheckState::of_check(check),
                is_needed: needed.contains(&suite) && !suite.is_excused(name, needed),
            }));
        }
        all.sort_by_key(|check| (!check.is_needed, check.state, check.name));
        all
    }
}

/// Returns the state and the description for the combined result of suites.
fn classify(verdict: &Verdict, suites: &[&Suite]) -> (CheckState, String) {
    let awaits_person = |suite: &&Suite| match suite.coverage {
        Coverage::Unapproved(_) => true,
        Coverage::Complete => !suite.is_complete() || !suite.reserved_summaries.is_empty(),
        _ => false,
    };
    let state = match CheckState::of(verdict) {
        CheckState::Waiting if !suites.iter().any(awaits_person) => CheckState::Unchecked,
        CheckState::Skipped => CheckState::Unchecked,
        state => state,
    };
    if state != CheckState::Unchecked || suites.iter().any(|suite| suite.event.is_proposal()) {
        return (state, verdict.text.clone());
    }
    let reason = if suites.iter().any(|suite| suite.coverage == Coverage::Suppressed) {
        "the commit message contains [skip ci]"
    } else if suites.iter().any(|suite| !suite.checks.is_empty()) {
        "the path filters of a push miss earlier changes of the branch; open a pull request"
    } else if suites.is_empty() {
        "no push or pull request has started a run for this commit"
    } else {
        "no PipelineRun matches this push"
    };
    (state, format!("Not checked, because {reason}"))
}
