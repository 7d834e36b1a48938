//! Carries the checks that have not passed to the later pushes of their branch.
//!
//! A path filter skips a run because its files are those of the previous push. The result of that push
//! therefore still applies. Unless it is green, the new commit shows the same run, and follows its reruns.

use std::collections::{BTreeMap, BTreeSet};

use tenon_forge::{Event, EventKind};

use crate::processed_commits::MAX_OVERTAKEN_PUSHES;
use crate::selection::Selection;
use crate::state::{Check, CommitChecks, Head};
use crate::store::{Store, read_commit, update_commit};

/// The maximum number of later commits that follow the reruns of one commit. The newest ones do.
const MAX_CARRYING_COMMITS: usize = 20;

/// The checks of a branch that have not passed for the commit with which a push is compared.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnpassedChecks {
    base: String,
    /// The checks by their names. `None` if the latest result is uncertain, or has no run.
    checks: BTreeMap<String, Option<Check>>,
}

/// Returns the unpassed checks that precede a push. `head` is the stored state of its branch.
pub(crate) async fn find_unpassed_checks<S: Store>(
    store: &S,
    event: &Event,
    head: Option<&Head>,
) -> Result<UnpassedChecks, S::Error> {
    if event.kind != EventKind::Push
        || event.is_proposal()
        || event.target_branch.starts_with("refs/tags/")
    {
        return Ok(UnpassedChecks::default());
    }
    let base_of = |push: &Event| push.processed.as_ref().unwrap_or(&push.before).clone();
    let mut unpassed = UnpassedChecks { base: base_of(event), checks: BTreeMap::new() };
    // A comment may have started newer runs for a commit with `[skip ci]`.
    let mut is_latest = head.is_none_or(|head| head.untested_since.is_none());
    let (mut commit, mut seen) = (unpassed.base.clone(), BTreeSet::new());
    for _ in 0..=MAX_OVERTAKEN_PUSHES {
        if commit.bytes().all(|byte| byte == b'0') {
            break;
        }
        let (checks, _) = read_commit(store, &commit).await?;
        let suite = checks.suite_of(event);
        let Some(suite) = suite.filter(|suite| store.repository().accepts(&suite.registration))
        else {
            break;
        };
        for (name, check) in &suite.checks {
            if seen.insert(name.clone()) && !check.verdict.is_green() {
                let mut check = check.clone();
                if check.carried_from.is_empty() {
                    check.carried_from.clone_from(&commit);
                }
                let can_carry = is_latest && !check.runs.is_empty();
                unpassed.checks.insert(name.clone(), can_carry.then_some(check));
            }
        }
        // A push that has never been the head may have been processed before its predecessor.
        let is_base_of_head = |head: &Head| {
            head.event.commit == event.commit
                || *head.untested_since.as_ref().unwrap_or(&head.event.commit) == commit
        };
        if head.is_some_and(is_base_of_head) {
            break;
        }
        (commit, is_latest) = (base_of(&suite.event), false);
    }
    Ok(unpassed)
}

impl Selection {
    /// Returns the earlier commit whose unpassed checks this push can take over, if there is one.
    /// They only apply if the changed files of the push were determined against that commit.
    pub fn find_carried_base(&self) -> Option<&str> {
        self.unpassed.checks.values().any(Option::is_some).then_some(self.unpassed.base.as_str())
    }

    /// Adds the unpassed checks of the PipelineRuns that only path filters keep from starting. Returns
    /// those that must start instead. All of them must if the files were not compared with the base.
    pub fn carry_checks(&mut self, filtered: &[String], has_base: bool) -> BTreeSet<String> {
        let mut starting = BTreeSet::new();
        if self.event.is_proposal() || !self.event.selects_all() {
            return starting;
        }
        for name in filtered {
            let known = self.earlier.get(name).filter(|check| !check.runs.is_empty());
            match (known, self.unpassed.checks.get(name)) {
                (Some(known), _) if self.event.anew => {
                    starting.extend((!known.verdict.is_green()).then(|| name.clone()));
                }
                (Some(known), _) if known.carried_from.is_empty() => {}
                (_, Some(Some(check))) if has_base && !self.event.anew => {
                    let check =
                        Check { delivery: self.delivery.clone(), keep: None, ..check.clone() };
                    self.checks.insert(name.clone(), check);
                    self.has_matches = true;
                }
                (_, Some(_)) => _ = starting.insert(name.clone()),
                (_, None) => {}
            }
        }
        starting
    }
}

/// Lists the commit of a selection in the records from which it carries checks.
pub(crate) async fn register_carried_checks<S: Store>(
    store: &S,
    selection: &Selection,
) -> Result<(), S::Error> {
    let commit = &selection.event.commit;
    let origins = selection.checks.values().map(|check| &check.carried_from);
    let origins: BTreeSet<&String> =
        origins.filter(|origin| !origin.is_empty() && *origin != commit).collect();
    for origin in origins {
        let register = |checks: &mut CommitChecks| {
            // A record without suites was pruned.
            if !checks.suites.is_empty() && !checks.carried_to.contains(commit) {
                checks.carried_to.push(commit.clone());
                let surplus = checks.carried_to.len().saturating_sub(MAX_CARRYING_COMMITS);
                checks.carried_to.drain(..surplus);
            }
        };
        update_commit(store, origin, register).await?;
    }
    Ok(())
}

/// Copies the current runs and results of a commit to the commits that carry its checks.
pub(crate) async fn update_carried_checks<S: Store>(
    store: &S,
    origin: &CommitChecks,
) -> Result<(), S::Error> {
    let update = |checks: &mut CommitChecks| {
        for suite in &mut checks.suites {
            let Some(source) = origin.suite_of(&suite.event) else { continue };
            for (name, check) in &mut suite.checks {
                if check.carried_from == origin.commit
                    && let Some(own) = source.checks.get(name)
                    && own.carried_from.is_empty()
                    && !own.runs.is_empty()
                {
                    check.runs.clone_from(&own.runs);
                    check.verdict.clone_from(&own.verdict);
                }
            }
        }
    };
    for commit in origin.carried_to.iter().rev() {
        update_commit(store, commit, &update).await?;
    }
    Ok(())
}
