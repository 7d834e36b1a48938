//! Derives the summary statuses of a commit, which branch protection can require.
//!
//! A forge attaches statuses to commits, and a commit can be merged into several branches. Each target
//! therefore has a summary with a name of its own. That of the main branch is the *common* summary, whose
//! name contains no branch. A pull request only gets other summaries if its target requires them.

use std::collections::{BTreeMap, BTreeSet};

use tenon_forge::{CommitState, Event};

use crate::state::{CommitChecks, Coverage, Place, Suite, Verdict};
use crate::statuses::NOT_NEEDED;
use crate::store::{Store, read_commit};

/// The last part of the common summary's name. No PipelineRun can have this name.
pub const SUMMARY: &str = "all checks";

/// The description of a pending summary. It has no count, because each change costs a request.
pub(crate) const IN_PROGRESS: &str = "Waiting for the checks of this commit";

/// The maximum number of characters of a branch in the name of a summary. Forges limit the name.
const MAX_BRANCH_CHARS: usize = 100;

/// Returns the value of [`Suite::other_summaries`] for a pull request or merge group. `is_required` says
/// whether the rule of its target matches the name of a status.
pub async fn find_other_summaries<S: Store>(
    store: &S,
    event: &Event,
    is_required: impl Fn(&str) -> bool,
) -> Result<BTreeSet<String>, S::Error> {
    let start = store.repository().commit_status_name(Some(""));
    let is_required = |name: &str| is_required(&format!("{start}{name}"));
    let own = name_summary_of(event);
    // A wildcard also matches the summary of an earlier target, which would block the merge.
    let (checks, _) = read_commit(store, &event.commit).await?;
    let shown = checks.shown.values().filter(|shown| checks.is_summary(&shown.name));
    let mut names: BTreeSet<String> =
        shown.filter_map(|shown| shown.name.strip_prefix(&start)).map(str::to_owned).collect();
    if !is_required(&own) {
        names.insert(SUMMARY.to_owned());
        names.extend(event.merge_target().map(name_summary_for));
    }
    names.retain(|name| *name != own && is_required(name));
    Ok(names)
}

/// Returns the branch whose own summary has this last part of a name.
pub fn find_branch_of_summary<'a>(name: &'a str, main_branch: &'a str) -> &'a str {
    let named = || name.strip_prefix(SUMMARY)?.strip_prefix(" (")?.strip_suffix(')');
    named().unwrap_or(main_branch)
}

/// Returns the last part of the name of the summary for an event's target.
pub fn name_summary_of(event: &Event) -> String {
    event.other_target().map_or_else(|| SUMMARY.to_owned(), name_summary_for)
}

fn name_summary_for(branch: &str) -> String {
    if branch.chars().count() <= MAX_BRANCH_CHARS {
        return format!("{SUMMARY} ({branch})");
    }
    let hash = tenon_forge::hash(branch.as_bytes());
    format!("{SUMMARY} ({branch:.MAX_BRANCH_CHARS$} {hash:.16})")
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
        // An event cannot change the result for another target. The common summary is the exception,
        // because only the forge knows which targets require it.
        let mut pending = BTreeSet::new();
        for event in waiting {
            let is_affected = |suite: &&&Suite| {
                !event.is_proposal() || suite.event.target_branch == event.target_branch
            };
            let affected = deciding.iter().filter(is_affected);
            pending.extend(affected.flat_map(|suite| self.list_summaries_of(suite)));
            pending.insert(common.clone());
            // The name of a merge group's summary is unknown until its main branch is.
            if event.number.is_some() || event.is_proposal() && !event.main_branch.is_empty() {
                let name = self.name_of(Some(&name_summary_of(event)));
                places.entry(name.clone()).or_default().push(Place::of(event));
                pending.insert(name);
            }
        }
        if (places.is_empty() || self.main_branch.is_some()) && self.has_shown(&common) {
            places.entry(common).or_default();
        }
        let add_verdict = |(name, places): (String, Vec<Place>)| {
            let verdict = if pending.contains(&name) {
                Verdict::new(CommitState::Running, IN_PROGRESS)
            } else if places.is_empty() {
                self.summarize_merged()
            } else {
                let suites = self.select_for_summary(deciding, &name);
                let verdict = summarize_suites(&suites);
                let refusal = verdict.is_green().then(|| self.refuse_borrowed(&name, &suites));
                refusal.flatten().unwrap_or(verdict)
            };
            (name, (places, verdict))
        };
        places.into_iter().map(add_verdict).collect()
    }

    /// Returns the verdict of a summary that would be green only because of the checks for another
    /// target, although its own branch relies on it.
    fn refuse_borrowed(&self, name: &str, suites: &[&Suite]) -> Option<Verdict> {
        let short_name = name.strip_prefix(&self.name_of(Some("")))?;
        let (borrowers, owners): (Vec<&Suite>, Vec<&Suite>) =
            suites.iter().copied().partition(|suite| suite.reserved_summaries.contains(short_name));
        let event = &borrowers.first()?.event;
        let branch = find_branch_of_summary(short_name, &event.main_branch);
        let is_merged = self.main_branch.as_deref() == Some(branch);
        let has_passed = owners.iter().any(|suite| suite.event.is_proposal())
            && summarize_suites(&owners).is_green();
        if is_merged || has_passed {
            return None;
        }
        let target = event.other_target().unwrap_or(&event.main_branch);
        // One rule for the main branch is easier to change than those of all other branches.
        let changed = if short_name == SUMMARY { branch } else { target };
        let text = format!(
            "Passed only for {target}, but {branch} requires this status too; let {changed} require \"{}\", then comment /test",
            name_summary_for(changed)
        );
        Some(Verdict::new(CommitState::Held, &text))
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
    pub(crate) fn list_summaries_of(&self, suite: &Suite) -> BTreeSet<String> {
        let names = suite.other_summaries.iter().cloned().chain([name_summary_of(&suite.event)]);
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
    if !checks().any(|(suite, ..)| suite.is_sufficient_for(suites)) {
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
    /// Returns whether the checks of this suite can make the summary of `suites` green. Other checks
    /// can only keep it from turning green.
    fn is_sufficient_for(&self, suites: &[&Suite]) -> bool {
        if self.event.is_proposal() {
            return !self.lacks_matches;
        }
        let mut proposals = suites.iter().filter(|suite| suite.event.is_proposal()).peekable();
        let is_source = |suite: &&Suite| suite.event.source_branch == self.event.target_branch;
        let is_relevant = proposals.peek().is_none()
            || !self.lacks_matches && (self.targets_main || proposals.any(is_source));
        // The path filters of a push see only its own commits, and can miss other changes of the branch.
        is_relevant && (self.targets_main || !self.reads.changed_files)
    }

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
