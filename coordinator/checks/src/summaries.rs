//! Derives the summary statuses of a commit, which branch protection can require.
//!
//! A forge attaches statuses to commits, and a commit can be merged into several branches. Each target
//! therefore has a summary with a name of its own. The *common* summary, whose name contains no branch,
//! belongs to the main branch. Another branch only gets it too if its protection requires that name.

use std::collections::{BTreeMap, BTreeSet};

use tenon_forge::{CommitState, Event, RequiredStatuses};

use crate::state::{CommitChecks, Coverage, Place, Suite, Verdict};
use crate::statuses::NOT_NEEDED;

/// The last part of the common summary's name. No PipelineRun can have this name.
pub const SUMMARY: &str = "all checks";

/// The description of a pending summary. It has no count, because each change costs a request.
pub(crate) const IN_PROGRESS: &str = "Waiting for the checks of this commit";

/// The maximum number of characters of a branch in the name of a summary. Forges limit the name.
const MAX_BRANCH_CHARS: usize = 100;

/// The summary that the protection of a target other than the main branch requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetRule {
    NoSummary,
    OwnSummary,
    CommonSummary,
}

impl TargetRule {
    /// Returns the rule for the target of an event. `prefix` begins the names of all statuses.
    pub fn find(required: &RequiredStatuses, prefix: &str, event: &Event) -> TargetRule {
        if required.contains(&format!("{prefix} / {SUMMARY}")) {
            TargetRule::CommonSummary
        } else if required.contains(&format!("{prefix} / {}", name_summary_of(event))) {
            TargetRule::OwnSummary
        } else {
            TargetRule::NoSummary
        }
    }
}

/// Returns the last part of the name of the summary for an event's target.
pub fn name_summary_of(event: &Event) -> String {
    match event.other_target() {
        None => SUMMARY.to_owned(),
        Some(target) if target.chars().count() <= MAX_BRANCH_CHARS => {
            format!("{SUMMARY} ({target})")
        }
        Some(target) => {
            let hash = tenon_forge::hash(target.as_bytes());
            format!("{SUMMARY} ({target:.MAX_BRANCH_CHARS$} {hash:.16})")
        }
    }
}

impl CommitChecks {
    /// Returns the places and the verdict of each summary, by its name. Pushes to other branches than
    /// the main branch get none, because a pull request that is opened later would be green until its
    /// webhook arrives. `waiting` contains the unprocessed events that may add checks.
    pub(crate) fn derive_summaries(
        &self,
        deciding: &[&Suite],
        waiting: &[&Event],
    ) -> BTreeMap<String, (Vec<Place>, Verdict)> {
        let common = self.name_of(Some(SUMMARY));
        let mut places = BTreeMap::<String, Vec<Place>>::new();
        for suite in deciding {
            let has_results = !suite.checks.is_empty() || suite.notice().is_some();
            if suite.event.is_proposal() || self.main_branch.is_some() && has_results {
                for name in self.list_summaries_of(suite) {
                    places.entry(name).or_default().push(Place::of(&suite.event));
                }
            }
        }
        // The event has no target if that was deleted. Its suite then names the summary.
        let has_target = |event: &&&Event| event.is_proposal() && !event.target_branch.is_empty();
        for event in waiting.iter().filter(has_target) {
            let name = self.name_of(Some(&name_summary_of(event)));
            places.entry(name).or_default().push(Place::of(event));
        }
        if (places.is_empty() || self.main_branch.is_some()) && self.has_shown(&common) {
            places.entry(common).or_default();
        }
        let add_verdict = |(name, places): (String, Vec<Place>)| {
            let verdict = if !waiting.is_empty() {
                Verdict::new(CommitState::Running, IN_PROGRESS)
            } else if places.is_empty() {
                self.summarize_merged()
            } else {
                summarize_suites(&self.select_for_summary(deciding, &name))
            };
            (name, (places, verdict))
        };
        places.into_iter().map(add_verdict).collect()
    }

    /// Returns the pushes among `deciding`, and the pull requests whose target gets a summary.
    pub(crate) fn select_for_summary<'a>(
        &self,
        deciding: &[&'a Suite],
        name: &str,
    ) -> Vec<&'a Suite> {
        let counts = |suite: &&Suite| {
            !suite.event.is_proposal() || self.list_summaries_of(suite).contains(name)
        };
        deciding.iter().copied().filter(counts).collect()
    }

    /// Returns the names of the summaries that show the result of a suite.
    fn list_summaries_of(&self, suite: &Suite) -> BTreeSet<String> {
        let common = suite.needs_common_summary.then(|| SUMMARY.to_owned());
        let names = common.into_iter().chain([name_summary_of(&suite.event)]);
        names.map(|name| self.name_of(Some(&name))).collect()
    }

    /// Returns the common summary of a commit for which no suite needs one anymore.
    fn summarize_merged(&self) -> Verdict {
        match &self.list_merged_suites()[..] {
            [] if self.main_branch.is_some() => Verdict::skipped(NOT_NEEDED),
            [] => Verdict::new(CommitState::Cancelled, "No checks were selected for this commit"),
            merged => summarize_suites(merged),
        }
    }

    /// Returns the suites of the approved pull requests to the main branch.
    pub(crate) fn list_merged_suites(&self) -> Vec<&Suite> {
        let is_merged = |suite: &&Suite| {
            suite.event.is_proposal() && suite.is_admitted && suite.event.other_target().is_none()
        };
        self.suites.iter().filter(is_merged).collect()
    }

    pub(crate) fn is_summary(&self, name: &str) -> bool {
        let rest = name.strip_prefix(&self.name_of(Some(SUMMARY)));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(" ("))
    }

    /// Returns whether a status is a summary that its target may require. Only a result makes it green.
    pub(crate) fn may_permit_merge(&self, name: &str) -> bool {
        self.is_summary(name) && !self.optional_summaries.contains(name)
    }
}

/// Combines the results of suites. The result is green only if all needed checks are known and green.
pub(crate) fn summarize_suites(suites: &[&Suite]) -> Verdict {
    let checks = || {
        let all = suites
            .iter()
            .flat_map(|suite| suite.checks.iter().map(move |(name, check)| (*suite, name, check)));
        all.filter(|(suite, name, _)| !suite.is_excused(name, suites))
    };
    let unsuccessful = checks().filter(|(.., check)| !check.verdict.is_green());
    let unsuccessful = unsuccessful.map(|(suite, name, check)| {
        let name = match suites {
            [_] => name.clone(),
            _ => format!("{name} ({})", suite.event.describe_source()),
        };
        let text = match check.verdict.state {
            CommitState::Failed => format!("{name} has failed"),
            CommitState::Cancelled => format!("{name} was cancelled"),
            _ => return Verdict::new(CommitState::Running, IN_PROGRESS),
        };
        Verdict { text, ..check.verdict.clone() }
    });
    let obstacles = suites.iter().filter_map(|suite| suite.find_obstacle());
    if let Some(worst) = obstacles.chain(unsuccessful).min_by_key(Verdict::rank) {
        return worst;
    }
    // The path filters of a push see only its own commits, and can miss other changes of the branch.
    let is_sufficient = |suite: &Suite| {
        suite.event.is_proposal() || suite.targets_main || !suite.reads.changed_files
    };
    if !checks().any(|(suite, ..)| is_sufficient(suite)) {
        return Verdict::new(
            CommitState::Held,
            "Not checked, because no PipelineRun matches this pull request",
        );
    }
    let skipped = checks().filter(|(.., check)| check.verdict.is_skipped).count();
    let text = match (checks().count() - skipped, skipped) {
        (passed, 0) => format!("{passed} passed"),
        (passed, _) => format!("{passed} passed, {skipped} skipped by path filters"),
    };
    Verdict::new(CommitState::Succeeded, &text)
}

impl Suite {
    /// Returns the reason why the suite has not passed even if all its checks have.
    fn find_obstacle(&self) -> Option<Verdict> {
        let (state, text) = match &self.coverage {
            Coverage::Unapproved(verdict) | Coverage::Failed(verdict) => {
                return Some(verdict.clone());
            }
            _ if self.is_complete() => return None,
            Coverage::Suppressed if self.checks.is_empty() && !self.event.is_proposal() => {
                return None;
            }
            Coverage::Suppressed => (
                CommitState::Held,
                "Not checked, because the commit message contains [skip ci]; comment /test",
            ),
            Coverage::Complete => {
                (CommitState::Held, "Waiting until the draft is ready for review")
            }
            Coverage::Partial if !self.event.is_proposal() && !self.targets_main => return None,
            Coverage::Partial if self.is_current => (CommitState::Running, IN_PROGRESS),
            Coverage::Partial => (CommitState::Cancelled, "Replaced before all checks had started"),
        };
        Some(Verdict::new(state, text))
    }
}
