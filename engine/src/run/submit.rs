//! Creates runs from submissions. This includes the checks that Tekton makes before it creates the
//! first TaskRun. If a check fails, the run ends immediately and counts as rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenon_tekton::budget::Budget;
use tenon_tekton::graph::Graph;
use tenon_tekton::hosts::narrow_hosts;
use tenon_tekton::k8s::ObjectMeta;
use tenon_tekton::matrix;
use tenon_tekton::pipelinerun::ResolvedTask;
use tenon_tekton::rejection::Rejection;
use tenon_tekton::v1::{Pipeline, PipelineRun, Task, TaskRef, TaskRun, WorkspaceBinding};

use super::child_pipelines::ReferencedObjects;
use super::resolve::{resolve, resolve_pipeline, resolve_task};
use super::waiting::{GROUP_FULL, budget_while_waiting, clear_status, is_pending};
use super::{Run, RunInputs};
use crate::admission::Admission;
use crate::claims::{RunClaims, claims_of_parents, private_claim_names};
use crate::command::{CancelMode, RunObject, Submission};
use crate::deadline_queue::DeadlineQueue;
use crate::event::{Kind, Status, pipeline_name};
use crate::event_buffer::{EventBuffer, EventHeader, non_empty};
use crate::outcome::RunOutcome;
use crate::pipeline::{ConditionStatus, PipelineState, TaskCounters};
use crate::policy::RunPolicy;
use crate::resolved::{ResolvedReference, task_run_reference};
use crate::taskrun::TaskRunState;
use crate::work::StopReason;
use crate::{Rules, RunId, Time, TraceContext};

pub(crate) type Tasks = BTreeMap<String, Task>;

impl Run {
    /// Creates a run from a submission and starts it, unless it has to wait. `ceiling` is the size
    /// that other runs leave for it.
    pub(crate) fn submit(
        now: Time,
        log: &mut EventBuffer,
        mut submission: Submission,
        admission: Admission,
        ceiling: Option<usize>,
    ) -> Run {
        let trace = TraceContext::of(submission.run_id, &submission.run);
        let header = EventHeader::new(submission.run_id, trace);
        let is_held = submission.can_be_released && is_pending(&submission.run)
            || submission.to_resolve && submission.run.requested_status().is_empty();
        let group_full = match admission {
            _ if is_held => None,
            Admission::Waits(message) => Some(message),
            Admission::Begins => return Run::begin(now, log, header, submission, None, ceiling),
            Admission::WaitsAsText(wait, group_full) => {
                let mut run = Run::new_held(now, submission, Budget::with_ceiling(ceiling));
                run.wait_as_text(now, log, wait, group_full);
                return run;
            }
            Admission::Refused(message) => {
                let refusal = Rejection::new(GROUP_FULL, message);
                return Run::begin(now, log, header, submission, Some(refusal), ceiling);
            }
        };
        match budget_while_waiting(&submission, ceiling) {
            Ok(budget) => {
                let mut run = Run::new_held(now, submission, budget);
                run.held_by_group = group_full;
                run.push_queued_event(now, log);
                run
            }
            Err(exceeded) => {
                // Otherwise, the error would be about the status.
                if is_pending(&submission.run) {
                    clear_status(&mut submission.run);
                }
                Run::begin(now, log, header, submission, Some(exceeded.into()), ceiling)
            }
        }
    }

    /// Starts a new run, or a run that has waited until now.
    pub(super) fn begin(
        now: Time,
        log: &mut EventBuffer,
        mut header: EventHeader,
        submission: Submission,
        refusal: Option<Rejection>,
        ceiling: Option<usize>,
    ) -> Run {
        header.describe(&submission, now);
        if let Some(description) = &mut header.description {
            description.queued_ms = Some((now.0 - description.accepted.0).max(0));
            // A run can end before its remote Pipeline is known.
            let name = || pipeline_name(None, submission.run.name()).to_owned();
            description.pipeline_name.get_or_insert_with(name);
        }
        let policy = RunPolicy::of(&submission);
        let unconvertible = submission.find_conversion_rejection();
        let Submission {
            run_id: _,
            run,
            tasks,
            pipelines,
            step_actions,
            service_accounts,
            flags,
            parallel,
            rerun,
            can_be_released: _,
            resolved,
            to_resolve: _,
            delegated,
            origin,
            materials_size,
            context: _,
            host_limits,
        } = submission;
        let budget = Budget::with_ceiling(ceiling);
        // The results of a rerun count three times, because its tasks store two copies.
        let charged = budget
            .charge_size(ceiling.and(materials_size).unwrap_or(0))
            .and_then(|()| budget.charge(&(&run, &step_actions, &service_accounts, &resolved)))
            .and_then(|()| budget.charge_copies(&rerun, 3));
        let refusal = refusal.or(charged.err().map(Rejection::from));
        let (policy, refusal) = match policy {
            Ok(policy) => (policy, refusal),
            Err(wrong) => (RunPolicy::default(), Some(wrong)),
        };
        let materials = RunInputs {
            run_uid: String::new(),
            step_actions,
            service_accounts,
            flags,
            // Kubernetes clusters do not support a limit of parallel attempts.
            parallel: parallel.filter(|_| !delegated),
            rerun,
            policy,
            resolved,
            delegated,
            library: None,
            verdicts: BTreeMap::new(),
            origin,
            host_limits,
            budget,
        };
        let mut run = match run {
            RunObject::PipelineRun(object) => {
                let known = (&tasks, &pipelines);
                submit_pipeline_run(now, log, header, *object, known, materials, refusal)
            }
            RunObject::TaskRun(object) => {
                submit_task_run(now, log, header, *object, &tasks, materials, refusal)
            }
        };
        if let Some(rejection) = unconvertible {
            run.refuse_delegation(now, log, rejection);
        }
        run
    }

    pub(super) fn new(
        now: Time,
        mut header: EventHeader,
        metadata: &ObjectMeta,
        workspaces: &[WorkspaceBinding],
        mut materials: RunInputs,
    ) -> Run {
        materials.run_uid = metadata.uid.clone();
        header.namespace.clone_from(&metadata.namespace);
        let earlier = materials.rerun.as_ref().and_then(|rerun| rerun.claims.as_ref());
        let mut claims = RunClaims::from_earlier_run(
            earlier.map(|claims| claims.homes.clone()).unwrap_or_default(),
        );
        let uid = earlier.map_or(&metadata.uid, |claims| &claims.uid);
        claims.add_initial_snapshots(&metadata.namespace, uid, workspaces);
        // For a delegated run, Kubernetes creates the claims that start empty.
        if !materials.delegated {
            claims
                .add_private(&metadata.namespace, &private_claim_names(metadata, uid, workspaces));
        }
        let mut awaited_claims = BTreeSet::new();
        if header.rules() == Rules::Current && !materials.delegated {
            let own = private_claim_names(metadata, uid, workspaces);
            awaited_claims = claims_of_parents(metadata, workspaces);
            // Only the rerun of a pull request continues with the earlier copies of shared claims.
            let is_proposal = materials.origin.as_ref().is_some_and(|origin| origin.is_proposal());
            claims.retain(|name| {
                (is_proposal || own.contains(name)) && !awaited_claims.contains(name)
            });
        }
        if materials.policy.is_separate {
            claims.make_separate();
        }
        Run {
            header,
            name: metadata.name.clone(),
            materials,
            pipeline: None,
            inner: Vec::new(),
            level: 0,
            outermost: None,
            path: String::new(),
            task_runs: Vec::new(),
            custom_runs: Vec::new(),
            by_name: BTreeMap::new(),
            queue: std::collections::VecDeque::new(),
            active: std::collections::BTreeSet::new(),
            to_do: std::collections::BTreeSet::new(),
            due: DeadlineQueue::new(),
            agents: std::collections::BTreeSet::new(),
            delegate: None,
            delegation: None,
            claims,
            read_only_copies: BTreeMap::new(),
            awaited_claims,
            awaits_loans: false,
            unchecked: BTreeSet::new(),
            missing_claims: BTreeSet::new(),
            copies: crate::claims::CopyDirectories::default(),
            writers: super::PossibleWriters::default(),
            clock: now,
            moved: Vec::new(),
            acts: Vec::new(),
            memo_acts: Vec::new(),
            held: None,
            held_by_group: None,
            held_as_text: None,
            planned_task_runs: 0,
            interruptions: BTreeMap::new(),
            head_start: None,
            pods: super::PodSizes::default(),
            is_delayed: false,
            unresolved: None,
            start: now,
            outcome: None,
            ended_at: None,
        }
    }
}

/// Sets the metadata that the API server of Kubernetes would add to a new object, such as the UID.
pub(super) fn add_server_metadata(metadata: &mut ObjectMeta, kind: &str, run: RunId, now: Time) {
    if metadata.namespace.is_empty() {
        metadata.namespace = "default".to_owned();
    }
    if metadata.uid.is_empty() {
        metadata.uid = run.object_uid(kind, &metadata.name);
    }
    if metadata.creation_timestamp.is_none() {
        metadata.creation_timestamp = Some(now.to_seconds_string());
    }
    metadata.generation = metadata.generation.max(1);
    // Only Tekton Chains may set these annotations, so Tekton removes them from new objects.
    let reserved = |key: &String| key.starts_with("chains.tekton.dev/");
    metadata.annotations.retain(|key, _| !reserved(key));
}

fn submit_task_run(
    now: Time,
    log: &mut EventBuffer,
    header: EventHeader,
    mut object: TaskRun,
    tasks: &Tasks,
    materials: RunInputs,
    refusal: Option<Rejection>,
) -> Run {
    let id = header.run;
    add_server_metadata(&mut object.metadata, "TaskRun", id, now);
    object.api_version = "tekton.dev/v1".to_owned();
    object.kind = "TaskRun".to_owned();
    let mut run = Run::new(now, header, &object.metadata, &object.spec.workspaces, materials);
    run.materials.verify(tasks, &BTreeMap::new(), &object.metadata.namespace);
    let minutes = run.materials.flags.default_timeout_minutes;
    let spec_status = object.spec.status.clone();
    let status_message = object.spec.status_message.clone();
    let task = match object.spec.task_ref.as_ref() {
        Some(TaskRef { name, resolver, .. }) if !name.is_empty() && resolver.is_empty() => {
            name.clone()
        }
        _ => object.metadata.name.clone(),
    };
    let budget = &run.materials.budget;
    let (resolved, refusal) =
        match resolve_task_run(&object, tasks, &run.materials.resolved, budget) {
            Ok(resolved) => (resolved, refusal),
            Err(rejection) => (ResolvedTask::default(), Some(refusal.unwrap_or(rejection))),
        };
    let reference = object.spec.task_ref.as_ref().map(|it| task_run_reference(&object, it, budget));
    let refusal = refusal.or(run.materials.check_task(reference.as_ref()).err());
    let refusal =
        managed_by_others("TaskRun", &object.metadata.name, object.spec.managed_by.as_deref())
            .or(refusal);
    let mut refusal = match spec_status.as_str() {
        "TaskRunPending" => {
            Some(pending_rejection("TaskRun", &object.metadata.name, "TaskRunPending"))
        }
        "TaskRunCancelled" => None,
        _ => refusal,
    };
    let budget = &run.materials.budget;
    let narrowed = narrow_hosts(&mut object.metadata.annotations, &resolved.annotations, budget);
    refusal = refusal.or(narrowed.err().map(Rejection::from));
    let mut state = TaskRunState::new(id, object, task, Arc::new(resolved), minutes);
    state.object.spec.status = String::new();
    state.prefer_own_paths(None);
    let description = state.description.clone();
    let index = run.add_task_run(state);
    let mut event = run.run_event(Kind::RunStart, now);
    event.description = description;
    log.push(&mut run.header, event);
    run.push_resolver_events(log);
    if let Some(rejection) = refusal {
        run.task_runs[index].object.spec.status = spec_status;
        run.refuse(now, log, rejection);
    } else if spec_status == "TaskRunCancelled" {
        run.stop(now, log, index, StopReason::Cancelled, &status_message);
    } else if let Err(rejection) = run.check_plan(now, log, index) {
        run.refuse(now, log, rejection);
    } else {
        run.delegate_decisions(now, log);
    }
    run.advance(now, log);
    run
}

/// Resolves the Task of a standalone TaskRun, which is not part of a PipelineRun.
pub(crate) fn resolve_task_run(
    object: &TaskRun,
    tasks: &Tasks,
    resolved: &BTreeMap<String, ResolvedReference>,
    budget: &Budget,
) -> Result<ResolvedTask, Rejection> {
    let name = &object.metadata.name;
    if let Some(reference) = &object.spec.task_ref {
        let applied = task_run_reference(object, reference, budget);
        budget.check()?;
        return resolve_task(&applied, tasks, resolved).map_err(|why| {
            let message = match reference.resolver.is_empty() {
                true => format!("error when listing tasks for taskRun {name}: {why}"),
                false => why,
            };
            Rejection::new("TaskRunResolutionFailed", message)
        });
    }
    let spec = object.spec.task_spec.clone().ok_or_else(|| {
        let message = format!("taskRun {name} not providing TaskRef or TaskSpec");
        Rejection::new("TaskRunResolutionFailed", message)
    })?;
    Ok(ResolvedTask { spec, ..ResolvedTask::default() })
}

fn submit_pipeline_run(
    now: Time,
    log: &mut EventBuffer,
    header: EventHeader,
    mut object: PipelineRun,
    (tasks, pipelines): (&Tasks, &BTreeMap<String, Pipeline>),
    materials: RunInputs,
    refusal: Option<Rejection>,
) -> Run {
    add_server_metadata(&mut object.metadata, "PipelineRun", header.run, now);
    object.api_version = "tekton.dev/v1".to_owned();
    object.kind = "PipelineRun".to_owned();
    let mut run = Run::new(now, header, &object.metadata, &object.spec.workspaces, materials);
    run.awaits_loans = run.requires_objects()
        && run.header.parent_run().is_some()
        && object.spec.workspaces.iter().any(|binding| binding.persistent_volume_claim.is_some());
    run.materials.verify(tasks, pipelines, &object.metadata.namespace);
    let mode = match object.spec.status.as_str() {
        "Cancelled" => Some(CancelMode::Cancelled),
        "CancelledRunFinally" => Some(CancelMode::CancelledRunFinally),
        "StoppedRunFinally" => Some(CancelMode::StoppedRunFinally),
        _ => None,
    };
    let waits = object.spec.status == "PipelineRunPending";
    let refusal =
        managed_by_others("PipelineRun", &object.metadata.name, object.spec.managed_by.as_deref())
            .or(refusal);
    label_with_pipeline(&mut object);
    let mut state = new_pipeline_state(object);
    state.cancel = mode;
    let mut description = None;
    let RunInputs { resolved, budget, .. } = &run.materials;
    let found = resolve_pipeline(&mut state.object, pipelines, resolved, budget);
    let outcome = match found {
        Ok((name, referenced)) => {
            run.correct_main_branch_label(&mut state.object.metadata);
            let runs = mode != Some(CancelMode::Cancelled) && !waits;
            let embedded = state.object.spec.pipeline_spec.take();
            let spec = referenced.or(embedded.as_ref());
            description = spec.and_then(|spec| non_empty(&spec.description));
            // For an inline Pipeline, `name` is the run's name, which can have a random suffix.
            let described = run.header.description.as_ref().filter(|_| referenced.is_none());
            let stable_name = described.and_then(|it| it.pipeline_name.clone());
            run.header.pipeline = stable_name.or_else(|| Some(name.clone()));
            let outcome = match spec.filter(|_| runs) {
                Some(spec) => {
                    let rerun = run.materials.rerun.as_ref();
                    resolve(&mut state, &name, spec, (tasks, pipelines), &run.materials, rerun)
                }
                None => Ok(()),
            };
            // Tekton does not resolve the Pipeline of a run that is cancelled from the beginning.
            if state.spec.is_none() && mode != Some(CancelMode::Cancelled) {
                state.spec = spec.cloned();
            }
            state.object.spec.pipeline_spec = embedded;
            outcome
        }
        Err(rejection) => Err(rejection),
    };
    let outcome = match waits {
        true => Err(pending_rejection("PipelineRun", &run.name, "PipelineRunPending")),
        false => refusal.map_or(outcome, Err),
    };
    run.materials.library = ReferencedObjects::of(&state, (tasks, pipelines));
    // If this fails, the run ends before its first task.
    let _ = run.materials.budget.charge(&run.materials.library);
    run.header.pipeline_run = Some(run.name.clone());
    run.task_runs.reserve(state.tasks.len());
    let counts = state.tasks.iter().map(|it| it.task.matrix.as_ref().map_or(1, matrix::count));
    run.planned_task_runs = counts.fold(0, usize::saturating_add);
    run.pipeline = Some(state);
    let mut event = run.run_event(Kind::RunStart, now);
    event.description = description;
    log.push(&mut run.header, event);
    run.push_resolver_events(log);
    match outcome {
        Err(rejection) if mode != Some(CancelMode::Cancelled) => run.refuse(now, log, rejection),
        _ => {
            run.delegate_decisions(now, log);
            run.advance(now, log);
        }
    }
    run
}

pub(super) fn new_pipeline_state(object: PipelineRun) -> PipelineState {
    PipelineState {
        workspaces: object.spec.workspaces.clone(),
        object,
        spec: None,
        tasks: Vec::new(),
        dag_len: 0,
        graph: Graph::default(),
        order: Vec::new(),
        index: BTreeMap::new(),
        counters: TaskCounters::default(),
        is_delegated: false,
        fail_fast: None,
        cancel: None,
        cancelled_at: None,
        tasks_timed_out: false,
        timed_out: false,
        finally_timed_out: false,
        fatal: None,
        finally_start: None,
        end: None,
        results: Vec::new(),
    }
}

/// Sets Tekton's label with the name of the Pipeline. The TaskRuns of the PipelineRun inherit the
/// label.
pub(super) fn label_with_pipeline(object: &mut PipelineRun) {
    let metadata = &mut object.metadata;
    let referenced = object.spec.pipeline_ref.as_ref().map(|r| match r.resolver.as_str() {
        "" => r.name.clone(),
        _ => String::new(),
    });
    let value = match referenced {
        Some(name) if !name.is_empty() => name,
        None if !metadata.generate_name.is_empty() => {
            tenon_tekton::names::restrict_length(&metadata.generate_name)
        }
        _ => metadata.name.clone(),
    };
    let label = "tekton.dev/pipeline".to_owned();
    metadata.labels.entry(label).or_insert(value);
}

/// Builds the error for a pending run that nobody would be able to start, and that would therefore
/// wait forever.
fn pending_rejection(kind: &str, name: &str, reason: &'static str) -> Rejection {
    let message = format!("{kind} \"{name}\" is pending: remove spec.status to run it");
    Rejection::new(reason, message)
}

/// Returns an error if the run says that another controller manages it. Tekton ignores such runs,
/// so they would never start.
fn managed_by_others(kind: &str, name: &str, manager: Option<&str>) -> Option<Rejection> {
    let manager = manager.filter(|it| !matches!(*it, "" | "tekton.dev/pipeline"))?;
    let message = format!(
        "{kind} \"{name}\" is managed by {manager:?}: remove spec.managedBy to run it here"
    );
    Some(Rejection::new("ManagedByOthers", message))
}

impl Run {
    /// Ends the run with an error before any of its tasks has started.
    fn refuse(&mut self, now: Time, log: &mut EventBuffer, rejection: Rejection) {
        self.queue.clear();
        self.active.clear();
        let reason = rejection.reason.to_owned();
        if let Some(pipeline) = &mut self.pipeline {
            pipeline.end = Some((ConditionStatus::False, reason, rejection.message));
            pipeline.forget_tasks();
            self.end_pipeline(now, log, true);
            return;
        }
        let run = self.id();
        self.task_runs[0].refuse(run, now, &rejection, &self.materials.budget);
        let outcome = RunOutcome {
            status: Status::Failed,
            reason,
            message: rejection.message,
            rejected: true,
            timed_out: false,
        };
        self.end(now, log, outcome, None);
    }
}
