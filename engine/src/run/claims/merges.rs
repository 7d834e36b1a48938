//! The merges of a run with separate workspaces: before each task, and at the end of the run.

use std::collections::BTreeSet;

use tenon_tekton::pod::PRIVATE_PATHS;
use tenon_tekton::taskrun::claims_that_task_run_may_use;

use crate::claims::{Files, MergeId, MergeJob, MergeOutcome, MergedFiles};
use crate::event_buffer::EventBuffer;
use crate::report::{Transfer, WorkspaceUse};
use crate::run::Run;
use crate::taskrun::{AttemptPhase, Context, TaskRunOutcome, TaskRunOutcomeKind};
use crate::{Engine, Rules, RunId, Time, codes};

/// The reason of a task that cannot start because of a conflict.
const CONFLICT_REASON: &str = "WorkspaceConflict";
/// The number of operations to find out whether a task depends on another task or on a layer.
const OPERATIONS_PER_DEPENDENCY: usize = 32;

/// Whether the files that an attempt needs at its start are available yet.
pub(in crate::run) enum StartFiles {
    Ready,
    /// The attempt returns to the queue when the leader has merged its files.
    Merging,
    /// The attempt has ended, because its files cannot be merged.
    Unavailable,
}

impl Run {
    /// Selects the merges with which an attempt starts, when it leaves the queue.
    pub(in crate::run) fn prepare_start_files(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        index: usize,
    ) -> StartFiles {
        if !self.materials.policy.is_separate {
            return StartFiles::Ready;
        }
        if self.task_runs[index].attempt.claims.starts.is_empty() {
            self.select_merges(index);
        }
        let discards_caches = self.header.rules() == Rules::Current;
        let (mut failure, mut notes) = (None, Vec::new());
        for (name, start) in &self.task_runs[index].attempt.claims.starts {
            let history = self.claims.history(&self.header.namespace, name);
            let workspace = self.task_runs[index].workspace_of_claim(name);
            match history.and_then(|history| history.outcome(*start)) {
                Some(outcome) => {
                    failure = failure.or_else(|| failure_of(workspace, outcome));
                    notes.extend(note_about_caches(workspace, outcome, discards_caches));
                }
                None => {
                    self.task_runs[index].attempt.claims.waits_for_merge = true;
                    return StartFiles::Merging;
                }
            }
        }
        let Run { header, materials, task_runs, .. } = self;
        let (task_run, context) =
            (&mut task_runs[index], &mut Context { now, header, log, materials });
        let Some(failure) = failure else {
            task_run.attempt.claims.notes = notes;
            return StartFiles::Ready;
        };
        let change = task_run.fail_before_start(context, failure);
        self.apply_attempt_change(index, change);
        StartFiles::Unavailable
    }

    fn select_merges(&mut self, index: usize) {
        let (run, namespace) = (self.id(), self.header.namespace.clone());
        let task_run = &self.task_runs[index];
        let used = claims_that_task_run_may_use(
            &task_run.object,
            &task_run.resolved.spec,
            &self.materials.flags,
        );
        let separate = self.claims.by_name().filter(|(name, claim)| {
            claim.history.is_some() && used.as_ref().is_none_or(|used| used.contains(name))
        });
        for name in separate.map(|(name, _)| name.to_owned()).collect::<Vec<_>>() {
            let task_run = &self.task_runs[index];
            let known = self
                .claims
                .history(&namespace, &name)
                .and_then(|history| history.start_of(&task_run.task));
            let preceding =
                if known.is_none() { self.tasks_before(self.task_of(index)) } else { [].into() };
            let Some(history) = self.claims.history_mut(&namespace, &name) else { continue };
            let depends_on = |task: &str| is_among(&preceding, task);
            let mut start = known.unwrap_or_else(|| history.start_task(&task_run.task, depends_on));
            if task_run.attempt.number > 1 {
                start = history.start_retry(start, run, task_run.name());
            }
            if known.is_none() || task_run.attempt.number > 1 {
                let count = preceding.len() + history.layer_count();
                // If this exceeds the budget, the run ends.
                let _ = self.materials.budget.charge_operations(count * OPERATIONS_PER_DEPENDENCY);
            }
            self.task_runs[index].attempt.claims.starts.insert(name, start);
        }
    }

    /// Records the outcome of a merge, and continues the attempts that wait for merges.
    pub(crate) fn complete_merge(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        id: &MergeId,
        outcome: MergeOutcome,
    ) {
        let is_over = self.is_over();
        let history = self.claims.history_mut(&self.header.namespace, &id.claim);
        let Some(history) = history.filter(|_| !is_over) else { return };
        history.complete(id.number, outcome);
        for index in self.active.iter().rev().copied().collect::<Vec<_>>() {
            let attempt = &mut self.task_runs[index].attempt;
            if attempt.phase == AttemptPhase::Queued
                && std::mem::take(&mut attempt.claims.waits_for_merge)
            {
                self.active.remove(&index);
                self.queue.push_front(index);
            }
        }
        self.advance(now, log);
    }

    /// Gives each claim with a history the files of all its layers. Returns false if the run must wait
    /// for the leader's merge.
    pub(crate) fn merge_final_files(&mut self) -> bool {
        let mut is_complete = true;
        for claim in self.claims.values_mut() {
            let Some(history) = &mut claim.history else { continue };
            let merge = history.request_all();
            is_complete &= history.outcome(merge).is_some();
            let snapshot = history.files(merge).and_then(|files| files.snapshot.clone());
            claim.files = snapshot.map_or(Files::None, Files::Saved);
        }
        is_complete
    }

    /// Describes the final files of the claims with a history, for the last event of the run.
    pub(in crate::run) fn describe_final_files(&self) -> Vec<WorkspaceUse> {
        let described = self.claims.by_name().filter_map(|(name, claim)| {
            let saved = match claim.history.as_ref()?.final_outcome()? {
                MergeOutcome::Merged(MergedFiles { snapshot, bytes, .. }) => Some(Transfer {
                    snapshot: snapshot.clone()?,
                    bytes: *bytes,
                    ..Transfer::default()
                }),
                MergeOutcome::Failed(_) => None,
            };
            let message = claim.final_warning();
            Some(WorkspaceUse { claim: name.to_owned(), restored: None, saved, message })
        });
        described.collect()
    }
}

/// Returns whether `tasks` contains a task, or one whose child PipelineRun it belongs to.
pub(super) fn is_among(tasks: &BTreeSet<String>, task: &str) -> bool {
    let outer = task.match_indices('/').map(|(end, _)| &task[..end]);
    outer.chain([task]).any(|task| tasks.contains(task))
}

/// Returns how a task ends that needs a merge with this outcome, or `None` if it can start.
fn failure_of(workspace: &str, outcome: &MergeOutcome) -> Option<TaskRunOutcome> {
    Some(match outcome {
        MergeOutcome::Merged(files) => TaskRunOutcome {
            kind: TaskRunOutcomeKind::Failed,
            reason: CONFLICT_REASON.to_owned(),
            message: format!(
                "cannot merge workspace {workspace}: {}; give each task its own file, order the tasks \
                 with runAfter, or list the path in the annotation {PRIVATE_PATHS} if no later task \
                 needs it [{}]",
                files.conflicts.as_ref()?,
                codes::CLAIM_CONFLICT
            ),
        },
        MergeOutcome::Failed(why) => TaskRunOutcome {
            kind: TaskRunOutcomeKind::Infra,
            reason: codes::INFRA_WORKSPACE_MERGE.to_owned(),
            message: format!(
                "cannot merge workspace {workspace}: {why}; fix this problem and repeat the run with \
                 `tenon runs rerun`"
            ),
        },
    })
}

fn note_about_caches(workspace: &str, outcome: &MergeOutcome, discards: bool) -> Option<String> {
    let MergeOutcome::Merged(files) = outcome else { return None };
    let conflicts = files.cache_conflicts.as_ref()?;
    let effect = if discards { "lacks" } else { "keeps only one change of" };
    Some(format!("workspace {workspace} {effect} some cached files, because {conflicts}"))
}

impl Engine {
    /// Returns the merges of a run that wait for the leader, which must send
    /// [`Command::Merge`](crate::Command::Merge) for each.
    pub fn pending_merges(&self, run: RunId) -> impl Iterator<Item = MergeId> + '_ {
        let state = self
            .runs
            .get(&run)
            .filter(|state| state.materials.policy.is_separate && !state.is_over());
        state.into_iter().flat_map(|state| state.claims.by_name()).flat_map(move |(name, claim)| {
            let numbers = claim.history.iter().flat_map(|history| history.pending());
            numbers.map(move |number| MergeId { run, claim: name.to_owned(), number })
        })
    }

    /// Returns the snapshots of a merge. `None` if it is not pending.
    pub fn merge_job(&self, id: &MergeId) -> Option<MergeJob> {
        let run = self.runs.get(&id.run)?;
        run.claims.history(&run.header.namespace, &id.claim)?.job(id.clone())
    }
}
