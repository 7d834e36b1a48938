//! Child PipelineRuns, which Tekton creates for tasks that refer to a Pipeline.
//!
//! A run contains its own PipelineRun and all child PipelineRuns. They share the lists of TaskRuns
//! and CustomRuns, the queue and the events. Each PipelineRun has a number, its *level*: 0 is the
//! run's own PipelineRun, and the children are numbered from 1 in the order of their creation.
//!
//! [`Run::with_selected`] temporarily moves the state of another PipelineRun into the fields of
//! [`Run`]. The same code can thus process all PipelineRuns.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenon_tekton::budget::LIMIT_EXCEEDED;
use tenon_tekton::pipelinerun::display_name;
use tenon_tekton::rejection::Rejection;
use tenon_tekton::taskrun::{
    ChildInput, build_pipeline_run, ignored_resources_warning, merge_pod_templates,
    requested_isolation,
};
use tenon_tekton::v1::{Pipeline, PipelineRun, PipelineTask, Task, WorkspaceBinding};

use super::Run;
use super::resolve::{resolve, resolve_pipeline};
use super::submit::{label_with_pipeline, new_pipeline_state};
use crate::command::CancelMode;
use crate::event::{Event, Kind, Status};
use crate::event_buffer::{EventBuffer, non_empty};
use crate::outcome::RunOutcome;
use crate::pipeline::{Child, ConditionStatus, PipelineState, TaskPosition};
use crate::resolved::MAX_PIPELINE_DEPTH;
use crate::taskrun::TaskRunOutcomeKind;
use crate::work::StopReason;
use crate::{Time, codes};

/// Tekton's label with the name of the Pipeline that a PipelineRun executes.
const PIPELINE: &str = "tekton.dev/pipeline";

/// The Tasks and Pipelines that a run retains after it starts, so that its child PipelineRuns can
/// reference them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ReferencedObjects {
    tasks: BTreeMap<String, Task>,
    pipelines: BTreeMap<String, Pipeline>,
}

impl ReferencedObjects {
    /// Returns the Tasks and Pipelines that the run must keep for its child PipelineRuns. `None` if
    /// no task refers to a Pipeline.
    pub(super) fn of(
        state: &PipelineState,
        (tasks, pipelines): (&BTreeMap<String, Task>, &BTreeMap<String, Pipeline>),
    ) -> Option<Box<ReferencedObjects>> {
        let is_needed = state.tasks.iter().any(|state| is_pipeline(&state.task));
        is_needed.then(|| {
            Box::new(ReferencedObjects { tasks: tasks.clone(), pipelines: pipelines.clone() })
        })
    }
}

/// Returns whether a PipelineTask refers to a Pipeline instead of a Task.
pub(crate) fn is_pipeline(task: &PipelineTask) -> bool {
    task.pipeline_ref.is_some() || task.pipeline_spec.is_some()
}

/// The saved state of a PipelineRun, set aside while another PipelineRun of the same run is being
/// processed. See [`Run::with_selected`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct UnselectedPipelineRun {
    pub(crate) pipeline: Option<PipelineState>,
    /// The Pipeline name and PipelineRun name to use in events. Events about a child PipelineRun
    /// use the top-level run's names.
    names: (Option<String>, Option<String>),
    /// The prefix for the names of the PipelineRun's tasks in events. It consists of the names of
    /// the parent tasks, each followed by `/`.
    path: String,
    pub(crate) start: Time,
    pub(crate) ended_at: Option<Time>,
}

/// A PipelineRun that was created for a task that refers to a Pipeline.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct ChildPipelineRun {
    /// The task that created this PipelineRun, as `(parent level, task index)`. Level 0 is the
    /// top-level PipelineRun.
    pub(crate) parent: (usize, usize),
    /// The saved state of the child PipelineRun. `None` while [`Run::with_selected`] has swapped
    /// the state into [`Run`].
    pub(crate) place: Option<UnselectedPipelineRun>,
    /// The reason why the child PipelineRun was stopped early. `None` if it was not stopped.
    stopping: Option<StopReason>,
    pub(crate) end: Option<(TaskRunOutcomeKind, String)>,
}

impl ChildPipelineRun {
    pub(crate) fn pipeline(&self) -> Option<&PipelineState> {
        self.place.as_ref()?.pipeline.as_ref()
    }
}

impl Run {
    /// Temporarily makes the PipelineRun `level` the current one, and calls `work`. Level 0 is the
    /// top-level PipelineRun; higher levels are child PipelineRuns.
    pub(crate) fn with_selected<T>(&mut self, level: usize, work: impl FnOnce(&mut Run) -> T) -> T {
        let before = self.level;
        if before == level {
            return work(self);
        }
        self.select_level(level);
        let done = work(self);
        self.select_level(before);
        done
    }

    fn select_level(&mut self, level: usize) {
        let next = match level {
            0 => self.outermost.take().map(|place| *place),
            level => self.inner[level - 1].place.take(),
        };
        let next = next.unwrap_or_default();
        let header = &mut self.header;
        let before = UnselectedPipelineRun {
            pipeline: std::mem::replace(&mut self.pipeline, next.pipeline),
            names: (
                std::mem::replace(&mut header.pipeline, next.names.0),
                std::mem::replace(&mut header.pipeline_run, next.names.1),
            ),
            path: std::mem::replace(&mut self.path, next.path),
            start: std::mem::replace(&mut self.start, next.start),
            ended_at: std::mem::replace(&mut self.ended_at, next.ended_at),
        };
        match self.level {
            0 => self.outermost = Some(Box::new(before)),
            level => self.inner[level - 1].place = Some(before),
        }
        self.level = level;
    }

    /// Returns the state of the run's own PipelineRun (level 0) or of a child PipelineRun. Must not
    /// be called within [`Run::with_selected`], which moves these states.
    pub(crate) fn pipeline_at_level(&self, level: usize) -> Option<&PipelineState> {
        match level {
            0 => self.pipeline.as_ref(),
            level => self.inner.get(level - 1)?.pipeline(),
        }
    }

    /// Returns the prefix for the task names of a PipelineRun in events. Must not be called within
    /// [`Run::with_selected`], which moves this prefix.
    pub(crate) fn path_at_level(&self, level: usize) -> &str {
        match level {
            0 => &self.path,
            level => self.inner[level - 1].place.as_ref().map_or("", |place| &place.path),
        }
    }

    /// Schedules the tasks of all PipelineRuns until nothing changes any more.
    pub(super) fn advance_pipelines(&mut self, now: Time, log: &mut EventBuffer) {
        loop {
            self.advance_pipeline(now, log);
            let (known, mut level, mut has_ended) = (self.inner.len(), 1, false);
            while level <= self.inner.len() && !self.is_over() {
                if self.inner[level - 1].end.is_none() {
                    self.with_selected(level, |run| run.advance_pipeline(now, log));
                    has_ended |= self.inner[level - 1].end.is_some();
                }
                level += 1;
            }
            if self.is_over() || (!has_ended && known == self.inner.len()) {
                return;
            }
        }
    }

    /// Returns the levels (identifying numbers) of all unfinished child PipelineRuns.
    pub(super) fn active_child_levels(&self) -> Vec<usize> {
        let inner = self.inner.iter().enumerate();
        inner.filter(|(_, run)| run.end.is_none()).map(|(index, _)| index + 1).collect()
    }

    /// Returns the indexes of the child PipelineRuns that the current PipelineRun has created,
    /// except for those of `finally` tasks.
    pub(crate) fn child_pipeline_indexes(&self) -> Vec<usize> {
        let dag = self.pipeline.iter().flat_map(|pipeline| pipeline.dag());
        let children = dag.flat_map(|state| &state.children);
        let inner = children.filter_map(|child| match child {
            Child::Pipeline(index) => Some(*index),
            _ => None,
        });
        inner.collect()
    }

    /// Starts the child PipelineRun of a task that refers to a Pipeline. If the Pipeline is
    /// invalid, the child PipelineRun ends immediately.
    pub(crate) fn start_child_pipeline(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        index: usize,
        name: &str,
        workspaces: &[WorkspaceBinding],
    ) -> Result<(), Rejection> {
        let Some(pipeline) = &self.pipeline else { return Ok(()) };
        self.check_depth()?;
        let task = &pipeline.tasks[index].task;
        let input = ChildInput {
            run: &pipeline.object,
            workspaces,
            task,
            resolved: None,
            name,
            combination: None,
            is_finally: index >= pipeline.dag_len,
            flags: &self.materials.flags,
            budget: &self.materials.budget,
        };
        let mut object = build_pipeline_run(&input)?;
        input.narrow_hosts(&mut object.metadata)?;
        let budget = &self.materials.budget;
        budget.charge(&display_name(task, &object.spec.params, budget))?;
        if let Some(isolation) =
            requested_isolation(&pipeline.object, &task.name, &object.spec.params, budget)?
        {
            let template = &mut object.spec.task_run_template.pod_template;
            *template = merge_pod_templates(Some(isolation), template.take());
        }
        object.metadata.uid = self.id().object_uid("PipelineRun", name);
        object.metadata.creation_timestamp = Some(now.to_seconds_string());
        object.metadata.generation = 1;
        object.metadata.labels.remove(PIPELINE);
        label_with_pipeline(&mut object);
        let path = format!("{}{}/", self.path, task.name);
        let mut event = self.child_event(index, name, Kind::TaskStart, now);
        event.message = Some("started as a child PipelineRun".to_owned());
        log.push(&mut self.header, event);
        let warning = ignored_resources_warning(&pipeline.object, &task.name);
        if let Some(warning) = warning {
            let mut event = self.child_event(index, name, Kind::TaskMessage, now);
            event.message = Some(warning.to_owned());
            log.push(&mut self.header, event);
        }
        let mut state = new_pipeline_state(object);
        let mut found = self.resolve_child_pipeline(&mut state);
        if found.is_ok() {
            let budget = &self.materials.budget;
            found = TaskPosition::charge_prefixes(&state, &path, budget).map_err(Rejection::from);
        }
        if let Err(why) = found {
            if why.reason == "CreateRunFailed" {
                return Err(why);
            }
            self.materials.charge_message(&why.message)?;
            state.forget_tasks();
            state.fatal = Some((why.reason.to_owned(), why.message));
        }
        let place = UnselectedPipelineRun {
            pipeline: Some(state),
            names: (self.header.pipeline.clone(), self.header.pipeline_run.clone()),
            path,
            start: now,
            ended_at: None,
        };
        let parent = (self.level, index);
        self.inner.push(ChildPipelineRun { parent, place: Some(place), stopping: None, end: None });
        self.add_child(index, Child::Pipeline(self.inner.len() - 1));
        Ok(())
    }

    fn resolve_child_pipeline(&self, state: &mut PipelineState) -> Result<(), Rejection> {
        let materials = &self.materials;
        let nothing = ReferencedObjects::default();
        let library = materials.library.as_deref().unwrap_or(&nothing);
        let (name, referenced) = resolve_pipeline(
            &mut state.object,
            &library.pipelines,
            &materials.resolved,
            &materials.budget,
        )?;
        self.correct_main_branch_label(&mut state.object.metadata);
        if referenced.is_some() {
            self.check_cycle(&name)?;
        }
        let embedded = state.object.spec.pipeline_spec.take();
        let spec = referenced.or(embedded.as_ref());
        let found = match spec {
            Some(spec) => {
                let objects = (&library.tasks, &library.pipelines);
                resolve(state, &name, spec, objects, materials, None)
            }
            None => Ok(()),
        };
        if state.spec.is_none() {
            state.spec = spec.and_then(|spec| materials.budget.copy(spec).ok());
        }
        state.object.spec.pipeline_spec = embedded;
        found
    }

    /// Returns an error if a child of the current PipelineRun would be nested too deeply.
    fn check_depth(&self) -> Result<(), Rejection> {
        let parent = |level: &usize| Some(self.inner.get(level.checked_sub(1)?)?.parent.0);
        if std::iter::successors(Some(self.level), parent).count() <= MAX_PIPELINE_DEPTH {
            return Ok(());
        }
        let message = format!(
            "Pipelines in Pipelines exceed the limit of {MAX_PIPELINE_DEPTH} levels: move the innermost tasks to an outer Pipeline"
        );
        Err(Rejection::new(LIMIT_EXCEEDED, message))
    }

    /// Returns an error if a child PipelineRun would execute one of its ancestor Pipelines, which
    /// would recurse forever.
    fn check_cycle(&self, name: &str) -> Result<(), Rejection> {
        let mut visited: Vec<&str> = Vec::new();
        let mut level = self.level;
        loop {
            let pipeline = match level == self.level {
                true => self.pipeline.as_ref(),
                false if level == 0 => self.outermost.as_ref().and_then(|it| it.pipeline.as_ref()),
                false => self.inner[level - 1].pipeline(),
            };
            let labels = pipeline.map(|pipeline| &pipeline.object.metadata.labels);
            let ancestor =
                labels.and_then(|labels| labels.get(PIPELINE)).map_or("", String::as_str);
            if ancestor == name {
                let visited = visited.join(" ");
                let message = format!(
                    "detected cycle in pipeline-in-pipeline: pipeline {name:?} is already running in ancestor chain [{visited}]"
                );
                return Err(Rejection::new("CreateRunFailed", message));
            }
            visited.push(ancestor);
            if level == 0 {
                return Ok(());
            }
            level = self.inner[level - 1].parent.0;
        }
    }

    /// Creates an event about a child PipelineRun. For users, it looks like an event about a
    /// TaskRun of the parent PipelineRun.
    fn child_event(&self, index: usize, name: &str, kind: Kind, time: Time) -> Event {
        let task = self.pipeline.as_ref().map(|pipeline| &pipeline.tasks[index].task);
        let mut event = self.header.event(kind, time);
        event.task = task.map(|task| format!("{}{}", self.path, task.name));
        event.display_name = task.and_then(|task| non_empty(&task.display_name));
        event.task_run = Some(name.to_owned());
        event.attempt = Some(1);
        event.span_id = Some(self.header.run.task_span_id(name));
        self.add_position(index, &mut event);
        event
    }

    /// Ends the child PipelineRun that is being processed, and reports its outcome to the task that
    /// created it.
    pub(crate) fn end_child_pipeline(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        outcome: &RunOutcome,
    ) {
        let index = self.level - 1;
        self.ended_at = Some(now);
        let (start, name) = (self.start, self.pipeline.as_ref().map(|it| it.name().to_owned()));
        let inner = &mut self.inner[index];
        let kind = match (outcome.status, inner.stopping) {
            (Status::Succeeded, _) => TaskRunOutcomeKind::Succeeded,
            (Status::Cancelled, Some(StopReason::PipelineTimeout)) => {
                TaskRunOutcomeKind::CancelledByTimeout
            }
            (Status::Cancelled, _) => TaskRunOutcomeKind::Cancelled,
            (Status::Timeout, _) => TaskRunOutcomeKind::TimedOut,
            (Status::InfraFailed, _) => TaskRunOutcomeKind::Infra,
            _ => TaskRunOutcomeKind::Failed,
        };
        inner.end = Some((kind, outcome.reason.clone()));
        let (level, task) = inner.parent;
        self.with_selected(level, |run| {
            let name = name.unwrap_or_default();
            let mut event = run.child_event(task, &name, Kind::TaskEnd, now);
            event.status = Some(kind.event_status());
            event.reason = non_empty(&outcome.reason);
            event.message = non_empty(&outcome.message);
            event.duration_ms = Some((now.0 - start.0).max(0));
            event.task_duration_ms = event.duration_ms;
            log.push(&mut run.header, event);
            run.child_ended(Child::Pipeline(index));
        });
    }

    /// Stops a child PipelineRun because its parent is being stopped. The child uses the same
    /// cancel mode.
    pub(crate) fn stop_child_pipeline(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        index: usize,
        why: StopReason,
    ) {
        let mode = self.pipeline.as_ref().and_then(|pipeline| pipeline.cancel);
        let mode = match (why, mode) {
            (StopReason::Cancelled, Some(mode)) => mode,
            _ => CancelMode::Cancelled,
        };
        let inner = &mut self.inner[index];
        if inner.end.is_none() {
            inner.stopping.get_or_insert(why);
            self.with_selected(index + 1, |run| run.cancel_pipeline(now, log, mode));
        }
    }

    /// Ends all child PipelineRuns as infrastructure failures, because no coordinator will continue
    /// the run. The innermost ones come first.
    pub(super) fn abandon_child_pipelines(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        message: &str,
    ) {
        self.abandon_custom_runs(now, log, message);
        for level in self.active_child_levels().into_iter().rev() {
            self.with_selected(level, |run| {
                if let Some(pipeline) = &mut run.pipeline {
                    let reason = codes::INFRA_ABANDONED.to_owned();
                    pipeline.end = Some((ConditionStatus::False, reason, message.to_owned()));
                }
                run.push_skip_events(now, log, Some(codes::INFRA_ABANDONED));
                run.end_pipeline(now, log, false);
            });
        }
    }

    /// Returns the child PipelineRuns with their current status.
    pub(super) fn child_pipeline_runs(&self) -> impl Iterator<Item = PipelineRun> + '_ {
        let places = self.inner.iter().filter_map(|run| run.place.as_ref());
        places.filter_map(|place| {
            let pipeline = place.pipeline.as_ref()?;
            Some(self.pipeline_run_with_status(pipeline, place.start, place.ended_at))
        })
    }
}
