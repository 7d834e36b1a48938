//! Derives the statuses that a commit should have.
//!
//! A forge attaches statuses to commits, but several sources can have the same commit. The suites
//! that *decide* share the usual names, and the worst result wins. Other suites never change these
//! statuses.

use std::collections::BTreeMap;

use tenon_forge::{CommitState, Event, EventKind, Forge};

use crate::state::{CommitChecks, Coverage, Place, ShownStatus, Suite, Verdict};

/// The description of a status that no suite has anymore.
pub(crate) const NOT_NEEDED: &str = "No longer needed";

/// A commit status that the forge should show.
#[derive(Clone, Debug, PartialEq)]
pub struct Status {
    /// Identifies the status among those of its commit.
    pub key: String,
    pub name: String,
    pub place: Place,
    pub verdict: Verdict,
    pub is_summary: bool,
}

/// The contribution of one suite to a status.
#[derive(Clone)]
pub(crate) struct Entry<'a> {
    pub suite: &'a Suite,
    /// The name of the check. `None` for an approval, or for an error of the whole suite.
    pub check: Option<&'a str>,
    pub verdict: Verdict,
}

impl CommitChecks {
    /// Returns the statuses that the commit should have, in the order in which they must be sent:
    /// green ones come last. `waiting` contains the commit's events that are not processed yet.
    /// While checks may be missing, green statuses are left out.
    pub fn derive_statuses(&self, waiting: &[Event]) -> Vec<Status> {
        // A command may have started runs already, but does not make the commit pending by itself.
        let has_command = waiting.iter().any(|event| event.anew && self.can_decide(event));
        let waiting: Vec<&Event> =
            waiting.iter().filter(|event| self.may_add_checks(event)).collect();
        let deciding = self.deciding_suites();
        let mut statuses = BTreeMap::<String, Status>::new();
        let mut add = |name: &str, places: Vec<Place>, verdict: &Verdict| {
            // A status stays up to date on each branch that has it. For a fork, that would mean comments.
            let is_updated = |shown: &&ShownStatus| {
                let has_ended = shown.state.is_some_and(CommitState::is_final);
                shown.name == name && (shown.place.source_project.is_empty() || !has_ended)
            };
            let earlier = self.shown.values().filter(is_updated).map(|shown| shown.place.clone());
            for place in places.into_iter().chain(earlier) {
                let status = self.create_status(name, place, verdict.clone());
                statuses.entry(status.key.clone()).or_insert(status);
            }
        };
        let entries = self.entries_by_name();
        for (name, entries) in &entries {
            let Some(worst) = entries.first() else { continue };
            let is_missing = |suite: &&Suite| {
                suite.awaits_event()
                    && !entries.iter().any(|entry| std::ptr::eq(entry.suite, *suite))
            };
            if !worst.verdict.is_green() || !deciding.iter().any(is_missing) {
                let places = entries.iter().map(|entry| Place::of(&entry.suite.event));
                add(name, places.collect(), &worst.verdict);
            }
        }
        let summaries = self.derive_summaries(&deciding, &waiting);
        for (name, (places, verdict)) in &summaries {
            add(name, places.clone(), verdict);
        }
        // A forge cannot delete a status, and an obsolete one could block a merge forever.
        for (key, shown) in &self.shown {
            if !summaries.contains_key(&shown.name)
                && !entries.contains_key(&shown.name)
                && let Some(verdict) = self.replace_obsolete(shown, &deciding)
            {
                let status = self.create_status(&shown.name, shown.place.clone(), verdict);
                statuses.insert(key.clone(), Status { key: key.clone(), ..status });
            }
        }
        let mut statuses: Vec<Status> = statuses.into_values().collect();
        statuses.retain(|status| waiting.is_empty() && !has_command || !status.verdict.is_green());
        statuses.sort_by_key(|status| {
            let is_green = status.verdict.is_green();
            (is_green, status.is_summary == is_green, status.verdict.rank())
        });
        statuses
    }

    /// Returns the suite whose result a status shows, and the name of the check, if it shows one.
    pub fn find_owner(&self, status_name: &str) -> Option<(&Suite, Option<&str>)> {
        let worst = self.entries_by_name().remove(status_name)?.into_iter().next()?;
        Some((worst.suite, worst.check))
    }

    /// Returns the suites that decide whether the commit has passed.
    pub fn deciding_suites(&self) -> Vec<&Suite> {
        if self.main_branch.is_some() {
            let decides = |suite: &&Suite| {
                self.can_decide(&suite.event)
                    && (!suite.event.is_proposal() || suite.is_current && suite.is_admitted)
            };
            return self.suites.iter().filter(decides).collect();
        }
        // Anybody can open a pull request for the commit of another one. A closed pull request keeps
        // its result until an open one has the commit, because it can be reopened.
        let standing = |suite: &Suite| (suite.is_current, suite.is_admitted);
        let (mut proposals, mut pushes): (Vec<&Suite>, Vec<&Suite>) =
            self.suites.iter().partition(|suite| suite.event.is_proposal());
        let best = proposals.iter().copied().map(standing).max();
        let owners: Vec<&Suite> =
            proposals.iter().copied().filter(|suite| Some(standing(suite)) == best).collect();
        // The checks for one target must not let an unapproved commit into a more important one.
        let borrows_green = |suite: &Suite| {
            let has_same_origin =
                owners.iter().any(|owner| owner.event.source_url == suite.event.source_url);
            suite.is_current
                && (suite.targets_main || has_same_origin)
                && owners.iter().all(|owner| owner.event.target_branch != suite.event.target_branch)
        };
        proposals.retain(|suite| Some(standing(suite)) == best || borrows_green(suite));
        let has_current = self.suites.iter().any(|suite| standing(suite) == (true, true));
        pushes.retain(|push| {
            let has_branch = |suite: &&Suite| suite.event.source_branch == push.event.source_branch;
            push.is_current || !has_current || proposals.iter().any(has_branch)
        });
        proposals.into_iter().chain(pushes).collect()
    }

    /// On a commit of the main branch, only that branch decides, together with the pull requests
    /// that bring the commit to another branch.
    pub(crate) fn can_decide(&self, event: &Event) -> bool {
        self.main_branch.as_ref().is_none_or(|main| match event.kind {
            EventKind::Push => event.target_branch == *main,
            _ => event.target_branch != *main,
        })
    }

    pub(crate) fn may_add_checks(&self, event: &Event) -> bool {
        let is_news = match self.suite_of(event) {
            Some(suite) => suite.is_admitted && !suite.covers(event),
            None => event.is_own_code(),
        };
        is_news && event.reports_state() && self.can_decide(event)
    }

    /// Returns the contributions to each status except the summary, with the worst result first.
    pub(crate) fn entries_by_name(&self) -> BTreeMap<String, Vec<Entry<'_>>> {
        let deciding = self.deciding_suites();
        let mut by_name = BTreeMap::<String, Vec<Entry<'_>>>::new();
        for suite in &self.suites {
            let source = suite.event.describe_source();
            let checks = suite.checks.iter();
            let checks = checks.map(|(name, check)| (Some(name.as_str()), check.verdict.clone()));
            for (check, verdict) in checks.chain(suite.notice().map(|notice| (None, notice))) {
                let entry = Entry { suite, check, verdict };
                let own = format!("{} ({source})", self.name_of(check));
                let Some(name) = self.choose_name(&entry, own.clone(), &deciding) else { continue };
                if name != own && self.has_shown(&own) {
                    by_name.entry(own).or_default().push(entry.clone());
                }
                by_name.entry(name).or_default().push(entry);
            }
        }
        by_name.values_mut().for_each(|entries| entries.sort_by_key(|entry| entry.verdict.rank()));
        by_name
    }

    /// Returns the name of the status that shows an entry, or `None` if it is not shown. `own` is
    /// the name that includes the source.
    fn choose_name(&self, entry: &Entry<'_>, own: String, deciding: &[&Suite]) -> Option<String> {
        let Entry { suite, check, .. } = *entry;
        let usual = self.name_of(check);
        let has_run = |suite: &Suite| {
            check
                .and_then(|name| suite.checks.get(name))
                .is_some_and(|check| !check.runs.is_empty())
        };
        let decides = deciding.iter().any(|other| std::ptr::eq(*other, suite));
        if self.main_branch.is_none() {
            let is_tag = |suite: &Suite| suite.event.target_branch.starts_with("refs/tags/");
            let owns = |other: &&Suite| {
                has_run(other) && (other.event.is_proposal() || is_tag(suite) && !is_tag(other))
            };
            let gives_way = !suite.event.is_proposal() && deciding.iter().any(owns);
            let is_shown = decides && !check.is_some_and(|name| suite.is_excused(name, deciding));
            return is_shown.then_some(if gives_way { own } else { usual });
        }
        let is_taken = deciding.iter().any(|other| match check {
            Some(name) => other.checks.contains_key(name),
            None => other.notice().is_some(),
        });
        if decides || !suite.event.is_proposal() {
            return Some(if is_taken && !decides { own } else { usual });
        }
        // The main branch already contains this pull request.
        if !is_taken && check.is_some() && self.has_shown(&usual) {
            return Some(usual);
        }
        let is_news = suite.is_current && has_run(suite) && !entry.verdict.is_green();
        (is_news || self.has_shown(&own)).then_some(own)
    }

    /// Returns the replacement for a status that no suite has anymore, or `None` if it can stay.
    fn replace_obsolete(&self, shown: &ShownStatus, deciding: &[&Suite]) -> Option<Verdict> {
        // A branch may require a summary, so only a result may make it green.
        if self.is_summary(&shown.name) {
            let text = "Not finished, because the pull request has another target now";
            let has_ended = shown.state.is_some_and(CommitState::is_final);
            return (!has_ended).then(|| Verdict::new(CommitState::Cancelled, text));
        }
        let is_check = shown.name.contains(" / ");
        if deciding.iter().any(|suite| suite.event.is_proposal() && !suite.is_complete()) {
            let text = "Waiting until it is known whether this check is needed";
            return Some(Verdict::new(CommitState::Held, text));
        }
        let verdict = Verdict { is_skipped: is_check, ..Verdict::skipped(NOT_NEEDED) };
        (shown.state != Some(CommitState::Succeeded)).then_some(verdict)
    }

    pub(crate) fn has_shown(&self, name: &str) -> bool {
        self.shown.values().any(|shown| shown.name == name)
    }

    pub(crate) fn name_of(&self, check: Option<&str>) -> String {
        check.map_or_else(|| self.prefix.clone(), |check| format!("{} / {check}", self.prefix))
    }

    pub(crate) fn key_of(&self, name: &str, place: &Place) -> String {
        match self.forge {
            Some(Forge::GitLab) => format!("{name}\n{}\n{}", place.source_project, place.branch),
            _ => name.to_owned(),
        }
    }

    fn create_status(&self, name: &str, place: Place, verdict: Verdict) -> Status {
        let is_summary = self.is_summary(name);
        Status { key: self.key_of(name, &place), name: name.to_owned(), place, verdict, is_summary }
    }
}

impl Suite {
    /// Returns whether a PipelineRun could not start for a push, but runs for a pull request. Its
    /// trigger may read fields that only pull requests have.
    pub(crate) fn is_excused(&self, name: &str, deciding: &[&Suite]) -> bool {
        let has_run =
            |suite: &&Suite| suite.checks.get(name).is_some_and(|check| !check.runs.is_empty());
        !self.event.is_proposal()
            && !self.targets_main
            && !has_run(&self)
            && deciding.iter().any(|other| other.event.is_proposal() && has_run(other))
    }

    /// Returns the status about the suite as a whole: its approval, or an error.
    pub(crate) fn notice(&self) -> Option<Verdict> {
        if let Coverage::Unapproved(verdict) | Coverage::Failed(verdict) = &self.coverage {
            return Some(verdict.clone());
        }
        let approval = self.approval.as_ref()?;
        Some(if self.checks.is_empty() {
            Verdict::new(CommitState::Held, &format!("{approval}, but no PipelineRun matches"))
        } else {
            Verdict::new(CommitState::Succeeded, approval)
        })
    }
}
