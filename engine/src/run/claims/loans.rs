//! Lends the claims of a run to the nested runs that its tasks start.
//!
//! A claim with a home stays one directory. The lender and each borrower have a record of it, and the
//! engine copies each change to the other records. With separate workspaces, the nested run starts
//! with the layers that its task depends on, and its own layers become those of this task.

use std::collections::BTreeSet;

use crate::claims::{Claim, PARENT_CUSTOM_RUN, RunClaims, Writer, claim_key};
use crate::custom::CustomRunState;
use crate::event_buffer::EventBuffer;
use crate::report::{Transfer, WorkspaceUse, truncate};
use crate::run::Run;
use crate::{Engine, RunId, Time};

/// Stands for the tasks of all other runs among the users of a claim.
const OTHER_RUNS: usize = u32::MAX as usize;
/// The maximum length of a nested task's name in the history of a claim, in bytes.
const MAX_WRITER_NAME_BYTES: usize = 512;

/// Returns the names of the claims that a custom task binds.
fn bound_claims(state: &CustomRunState) -> impl Iterator<Item = &str> {
    let bindings = state.object.spec.workspaces.iter();
    bindings.filter_map(|binding| Some(&*binding.persistent_volume_claim.as_ref()?.claim_name))
}

impl Run {
    /// Returns the index of the CustomRun that has started the run `nested`.
    fn find_starter(&self, nested: &Run) -> Option<usize> {
        let name = nested.pipeline.as_ref()?.object.metadata.annotations.get(PARENT_CUSTOM_RUN)?;
        self.custom_runs.iter().position(|state| state.name() == name)
    }

    /// Returns a claim for the nested run of a CustomRun, or `None` if it is not the run's own.
    fn claim_to_lend(&self, starter: usize, name: &str) -> Option<Claim> {
        let is_own = !self.header.has_local_claim(name)
            && !self.read_only_copies.contains_key(name)
            && !self.missing_claims.contains(name);
        let claim = self.claims.get(&self.header.namespace, name).filter(|_| is_own)?;
        let mut lent = Claim::default();
        if let Some(history) = &claim.history {
            let state = &self.custom_runs[starter];
            let preceding = self.tasks_before(Some((state.level, state.pipeline_task)));
            lent.history = Some(Box::new(history.for_nested_run(|writer| {
                super::merges::is_among(&preceding, &writer.task)
                    || (writer.run == self.id() && writer.task_run == state.name())
            })));
            lent.lender = Some(self.id());
        } else {
            lent.lender = claim.lender.or(Some(self.id()));
        }
        Some(lent)
    }

    /// Adds the layers of a nested run that has ended to the history of a claim.
    fn adopt_layers(&mut self, starter: usize, name: &str, returned: &Claim) {
        let state = &self.custom_runs[starter];
        let Some(pipeline) = self.pipeline_at_level(state.level) else { return };
        let own_name = &pipeline.tasks[state.pipeline_task].task.name;
        let task = format!("{}{own_name}", self.path_at_level(state.level));
        let (run, task_run) = (self.id(), state.name().to_owned());
        let history = self.claims.history_mut(&self.header.namespace, name);
        let Some((history, nested)) = history.zip(returned.history.as_ref()) else { return };
        // If this exceeds the budget, the run ends.
        let _ = self.materials.budget.charge(nested);
        history.adopt_layers(nested, |writer| {
            let mut name = format!("{task}/{}", writer.name);
            truncate(&mut name, MAX_WRITER_NAME_BYTES);
            Writer { run, task: task.clone(), task_run: task_run.clone(), name }
        });
    }

    /// Describes the snapshots in which a nested run has left the claims of its CustomRun.
    pub(crate) fn describe_lent_claims(&self, starter: usize) -> Vec<WorkspaceUse> {
        let names: BTreeSet<&str> = bound_claims(&self.custom_runs[starter]).collect();
        let described = names.into_iter().filter_map(|name| {
            let claim = self.claims.get(&self.header.namespace, name)?;
            let snapshot = claim.snapshot().filter(|_| !claim.is_separate())?.to_owned();
            let bytes = claim.bytes.unwrap_or_default();
            let saved = Some(Transfer { snapshot, bytes, ..Transfer::default() });
            Some(WorkspaceUse { claim: name.to_owned(), saved, ..WorkspaceUse::default() })
        });
        described.collect()
    }
}

impl Engine {
    /// Returns the files of the claims of the run that has started a run on a cluster.
    pub(crate) fn claims_of_parent(&self, id: RunId) -> Option<RunClaims> {
        let parent = self.runs.get(&id)?.materials.origin.as_ref()?.parent()?;
        Some(self.runs.get(&parent)?.claims.only_files())
    }

    /// Gives a nested run that has just started the claims that its task binds, and continues it.
    pub(crate) fn lend_claims(&mut self, id: RunId, now: Time, log: &mut EventBuffer) {
        if !self.runs.get(&id).is_some_and(|run| run.awaits_loans) {
            return;
        }
        let loans = self.prepare_loans(id).unwrap_or_default();
        for (name, claim) in &loans {
            let Some(lender) = claim.lender else { continue };
            let Some(own) = self.claim_mut(lender, name) else { continue };
            own.borrowers.insert(id);
            if let Some(run) = self.runs.get_mut(&id) {
                run.awaited_claims.remove(name);
                run.materials.policy.is_separate |= claim.is_separate();
                // If this exceeds the budget, the run ends.
                let _ = run.materials.budget.charge(claim);
                run.claims.insert(claim_key(&run.header.namespace, name), claim.clone());
            }
            if !claim.is_separate() {
                self.copy_to_sharers(lender, lender, name);
            }
        }
        self.change(id, now, |run, now| {
            run.awaits_loans = false;
            run.advance(now, log);
        });
    }

    fn prepare_loans(&mut self, id: RunId) -> Option<Vec<(String, Claim)>> {
        let nested = self.runs.get(&id).filter(|run| !run.is_over())?;
        let parent = nested.header.parent_run()?;
        let starter = self.runs.get(&parent)?.find_starter(nested)?;
        let of_grandparent = self.claims_of_parent(parent);
        let run = self.runs.get_mut(&parent).filter(|run| !run.is_over())?;
        self.changed.insert(parent);
        let names: BTreeSet<String> =
            bound_claims(&run.custom_runs[starter]).map(str::to_owned).collect();
        let loans = names.into_iter().filter_map(|name| {
            // All tasks of a pull request share one copy of a shared claim. If there can be none, the
            // nested run gets the same problem.
            if run.is_proposal() && run.requires_objects() {
                self.shared.bind(run, &name, true, of_grandparent.as_ref()).ok()?;
            }
            let claim = run.claim_to_lend(starter, &name)?;
            Some((name, claim))
        });
        Some(loans.collect())
    }

    /// Passes the changes of a run's claims to the runs that share them, and ends the loans of a run
    /// that is over.
    pub(crate) fn update_loans(&mut self, id: RunId) {
        let Some(run) = self.runs.get(&id) else { return };
        let shared = run.claims.by_name().filter_map(|(name, claim)| {
            let as_lender = (!claim.borrowers.is_empty() && !claim.is_separate()).then_some(id);
            Some((name.to_owned(), claim.lender.or(as_lender)?, claim.is_separate()))
        });
        let (shared, is_over) = (shared.collect::<Vec<_>>(), run.is_over());
        for (name, lender, is_separate) in shared {
            let is_borrower =
                self.claim(lender, &name).is_some_and(|claim| claim.borrowers.contains(&id));
            if !is_separate && (is_borrower || lender == id) {
                self.copy_to_sharers(id, lender, &name);
            }
            if is_borrower && is_over {
                self.return_claim(id, lender, &name);
            }
        }
    }

    fn return_claim(&mut self, id: RunId, lender: RunId, name: &str) -> Option<()> {
        self.claim_mut(lender, name)?.borrowers.remove(&id);
        let returned = self.claim(id, name).filter(|claim| claim.is_separate())?.clone();
        let starter = self.runs.get(&lender)?.find_starter(self.runs.get(&id)?)?;
        let run = self.runs.get_mut(&lender).filter(|run| !run.is_over())?;
        run.adopt_layers(starter, name, &returned);
        self.sizes.update(run);
        Some(())
    }

    /// Copies the location of a claim's files from the run `source` to the lender and all borrowers.
    fn copy_to_sharers(&mut self, source: RunId, lender: RunId, name: &str) -> Option<()> {
        let latest = self.claim(source, name)?.clone();
        let mut sharers = self.claim(lender, name)?.borrowers.clone();
        sharers.insert(lender);
        let is_user = |run: &&RunId| {
            let first = self.claim(**run, name).and_then(|claim| claim.users.first());
            first.is_some_and(|user| *user != OTHER_RUNS)
        };
        let users: Vec<RunId> = sharers.iter().filter(is_user).copied().collect();
        for run in sharers {
            let Some(own) = self.claim(run, name) else { continue };
            let mut updated = own.at_location_of(&latest);
            updated.users.remove(&OTHER_RUNS);
            updated.users.extend(users.iter().any(|user| *user != run).then_some(OTHER_RUNS));
            if updated != *own {
                *self.claim_mut(run, name)? = updated;
            }
        }
        // The directory is deleted when the lender ends.
        if !latest.home.is_empty() && !self.runs.get(&lender)?.agents.contains(&latest.home) {
            self.runs.get_mut(&lender)?.agents.insert(latest.home);
            self.changed.insert(lender);
        }
        Some(())
    }

    fn claim(&self, id: RunId, name: &str) -> Option<&Claim> {
        let run = self.runs.get(&id)?;
        run.claims.get(&run.header.namespace, name)
    }

    /// Returns a claim of a run, and marks the run as changed.
    fn claim_mut(&mut self, id: RunId, name: &str) -> Option<&mut Claim> {
        let run = self.runs.get_mut(&id)?;
        self.changed.insert(id);
        run.claims.get_mut(&run.header.namespace, name)
    }
}
