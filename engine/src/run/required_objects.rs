//! The check before a task starts: it gets the claims and the ServiceAccount that it names, or it
//! ends without running. All runs with the current rules pass it, however they were started.
//!
//! The check needs the shared claims and the parent run, which a run cannot see. The engine therefore
//! makes it at the end of each command, for the attempts that have begun to wait for an agent.

use tenon_tekton::names::claim_name;
use tenon_tekton::pod::Pod;

use super::Run;
use crate::claims::{RunClaims, claim_key};
use crate::event_buffer::EventBuffer;
use crate::shared::SharedClaims;
use crate::taskrun::{AttemptPhase, Context, TaskRunOutcome, TaskRunOutcomeKind};
use crate::wording::{describe_missing_claim, describe_missing_service_account};
use crate::{AttemptId, CLAIM_SCOPE, Engine, Rules, RunId, Time, codes};

/// Tekton's reason for a TaskRun whose Pod is refused.
const REFUSED_REASON: &str = "PodCreationFailed";

/// Returns whether a ServiceAccount exists in each namespace, without being created.
pub fn is_default_account(name: &str) -> bool {
    ["", "default"].contains(&name)
}

/// The reason why a task cannot get a claim.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ClaimProblem {
    Missing,
    /// The run's files define the claim, but its namespace has the maximum number of claims.
    NamespaceFull,
    /// The main branch of this repository has reserved the claim, and the task can write to it.
    Reserved(String),
    /// The run may only use a copy, but the claim has no snapshot.
    NotCopyable,
    /// The snapshot is lost. Contains the agent that may still have the files.
    Lost(Option<String>),
    /// The claim belongs to a parent run that has not lent it.
    OfParent,
}

impl ClaimProblem {
    fn outcome(&self, name: &str, namespace: &str) -> TaskRunOutcome {
        let (code, text) = match self {
            ClaimProblem::Missing => {
                (codes::CLAIM_MISSING, describe_missing_claim(name, namespace))
            }
            ClaimProblem::NamespaceFull => (
                codes::CLAIM_MISSING,
                format!(
                    "cannot create claim {name}, because the namespace {namespace} has too many: \
                     remove some with `tenon claims remove --unused-for`, or bind a volumeClaimTemplate"
                ),
            ),
            ClaimProblem::Reserved(repository) => (
                codes::CLAIM_RESERVED,
                format!(
                    "this run may not write to claim {name}, because the main branch of {repository} \
                     uses it: declare the workspace or volume as readOnly, or add the annotation \
                     `{CLAIM_SCOPE}: namespace` to the PipelineRuns of that branch and run them"
                ),
            ),
            ClaimProblem::NotCopyable => (
                codes::CLAIM_NO_SNAPSHOT,
                format!(
                    "this run may only use a copy of claim {name}, but there is no snapshot to copy: \
                     enable them with `tenon claims create {name} -n {namespace} --snapshots task-end` \
                     and run a task that writes to the claim, or bind a volumeClaimTemplate"
                ),
            ),
            ClaimProblem::Lost(home) => {
                let of_agent =
                    home.as_ref().map(|home| format!("let a task save the copy on agent {home}, "));
                let message = format!(
                    "the files of claim {name} are lost: {}restore the cluster's files, or give them up \
                     with `tenon claims remove {name} -n {namespace}` and create the claim again",
                    of_agent.unwrap_or_default()
                );
                let (kind, reason) = (TaskRunOutcomeKind::Infra, codes::CLAIM_LOST.to_owned());
                return TaskRunOutcome { kind, reason, message };
            }
            ClaimProblem::OfParent => (
                codes::CLAIM_OF_PARENT,
                format!(
                    "claim {name} belongs to the run that has started this one, and only a task of \
                     that run can pass its files on: repeat the outer run instead"
                ),
            ),
        };
        refusal(code, &text)
    }
}

fn refusal(code: &str, text: &str) -> TaskRunOutcome {
    let (reason, message) = (REFUSED_REASON.to_owned(), format!("{text} [{code}]"));
    TaskRunOutcome { kind: TaskRunOutcomeKind::Failed, reason, message }
}

impl Run {
    /// Returns whether the engine checks the run's attempts. Kubernetes checks those of delegated runs.
    pub(crate) fn requires_objects(&self) -> bool {
        self.header.rules() == Rules::Current && !self.materials.delegated
    }

    /// Returns the ServiceAccount of a TaskRun if it neither exists nor has a connection.
    pub(super) fn find_missing_account(&self, index: usize) -> Option<&str> {
        let name = self.task_runs[index].object.spec.service_account_name.as_str();
        (!is_default_account(name) && !self.materials.service_accounts.contains_key(name))
            .then_some(name)
    }

    /// Returns whether a TaskRun gets this claim from the template in the flag
    /// `default-task-run-workspace-binding`.
    pub(crate) fn is_default_claim(&self, index: usize, name: &str) -> bool {
        let binding = self.materials.flags.defaults.default_task_run_workspace_binding.as_ref();
        let task_run = &self.task_runs[index];
        binding.and_then(|binding| binding.volume_claim_template.as_ref()).is_some_and(|template| {
            let mut declared = task_run.resolved.spec.workspaces.iter();
            let uid = &task_run.object.metadata.uid;
            declared.any(|workspace| claim_name(template, &workspace.name, uid) == name)
        })
    }

    /// Binds the claims of a waiting attempt, or returns how it ends instead.
    fn provide_objects(
        &mut self,
        shared: &mut SharedClaims,
        index: usize,
        of_parent: Option<&RunClaims>,
    ) -> Result<(), TaskRunOutcome> {
        // Neither a developer's machine nor a fork is meant to have the credentials of an account.
        let is_fork = self.materials.origin.as_ref().is_some_and(|origin| origin.from_fork);
        if let Some(account) = self.find_missing_account(index)
            && !self.header.is_local()
            && !is_fork
        {
            let text = describe_missing_service_account(account);
            return Err(refusal(codes::SERVICE_ACCOUNT_MISSING, &text));
        }
        let accesses = self.task_runs[index].pod().map(Pod::claims_beside_clean_copies);
        let accesses = accesses.into_iter().flatten();
        let claims: Vec<_> = accesses.map(|(name, access)| (name.to_owned(), access)).collect();
        for (name, access) in claims {
            let key = claim_key(&self.header.namespace, &name);
            if !self.claims.contains(&key) && self.is_default_claim(index, &name) {
                self.claims.add_unused(key);
            }
            let bound = shared.bind(self, &name, access.writes, of_parent);
            bound.map_err(|problem| problem.outcome(&name, &self.header.namespace))?;
        }
        self.find_lost_claim(shared, index, false).map_or(Ok(()), Err)
    }

    /// Returns how a waiting attempt ends if it would find a lost claim empty. Until `is_overdue`, it
    /// waits for an agent that may still have the files.
    fn find_lost_claim(
        &self,
        shared: &SharedClaims,
        index: usize,
        is_overdue: bool,
    ) -> Option<TaskRunOutcome> {
        let (task_run, namespace) = (&self.task_runs[index], &self.header.namespace);
        if task_run.attempt.phase != AttemptPhase::Waiting {
            return None;
        }
        task_run.requirements().claims.iter().find_map(|name| {
            let claim = shared.held(self.id(), namespace, name)?;
            let home = claim.home_of_lost_files().map(str::to_owned);
            (claim.would_start_empty() && (is_overdue || home.is_none()))
                .then(|| ClaimProblem::Lost(home).outcome(name, namespace))
        })
    }
}

impl Engine {
    /// Checks the attempts that have begun to wait for an agent during the current command.
    pub(crate) fn check_waiting_attempts(&mut self, now: Time, log: &mut EventBuffer) {
        while let Some(id) = self.unchecked.pop_first() {
            self.lend_claims(id, now, log);
            let of_parent = self.claims_of_parent(id);
            let Some(run) = self.runs.get_mut(&id) else { continue };
            let mut refused = Vec::new();
            for index in std::mem::take(&mut run.unchecked) {
                if run.task_runs[index].attempt.phase == AttemptPhase::Waiting
                    && let Err(outcome) =
                        run.provide_objects(&mut self.shared, index, of_parent.as_ref())
                {
                    refused.push((index, outcome));
                }
            }
            self.end_waiting_attempts(id, now, log, refused);
        }
    }

    /// Ends an attempt that is about to be placed if no copy of one of its claims is left.
    pub(crate) fn check_before_placement(
        &mut self,
        attempt: &AttemptId,
        now: Time,
        log: &mut EventBuffer,
    ) {
        let run = self.runs.get(&attempt.run).filter(|run| run.requires_objects());
        let refused = run.and_then(|run| {
            let index = *run.by_name.get(&attempt.task_run)?;
            Some((index, run.find_lost_claim(&self.shared, index, false)?))
        });
        self.end_waiting_attempts(attempt.run, now, log, Vec::from_iter(refused));
    }

    /// Ends the attempts that still wait for a lost claim when a timeout expires. They would otherwise
    /// count as too slow, although the cluster is at fault.
    pub(crate) fn end_waits_for_lost_claims(
        &mut self,
        id: RunId,
        now: Time,
        log: &mut EventBuffer,
    ) {
        let Some(run) = self.runs.get(&id).filter(|run| run.requires_objects()) else { return };
        let has_expired = |deadline: Option<Time>| deadline.is_some_and(|time| time <= now);
        let is_run_overdue = has_expired(run.pipeline_deadline());
        let overdue = run.to_do.iter().copied().filter(|index| {
            is_run_overdue || has_expired(run.task_runs[*index].timeout_deadline())
        });
        let refused = overdue
            .filter_map(|index| Some((index, run.find_lost_claim(&self.shared, index, true)?)))
            .collect();
        self.end_waiting_attempts(id, now, log, refused);
    }

    pub(super) fn end_waiting_attempts(
        &mut self,
        id: RunId,
        now: Time,
        log: &mut EventBuffer,
        refused: Vec<(usize, TaskRunOutcome)>,
    ) {
        if refused.is_empty() {
            return;
        }
        // Retries and later tasks can be refused too, so the work of one command needs a limit.
        let is_busy = self.work.is_exhausted();
        self.change(id, now, |run, now| {
            for (index, outcome) in refused {
                let Run { header, materials, task_runs, .. } = &mut *run;
                let mut context = Context { now, header, log, materials };
                let change = task_runs[index].conclude(&mut context, now, outcome);
                run.apply_attempt_change(index, change);
            }
            if is_busy {
                run.is_delayed = true;
            } else {
                run.advance(now, log);
            }
        });
    }
}
