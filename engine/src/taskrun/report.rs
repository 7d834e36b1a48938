//! Converts reports from agents to events.
//!
//! Reports can arrive in a wrong order or twice. Events always have the documented order (invariant
//! 6): the start of a step, its output, its end.

use super::{AttemptChange, AttemptPhase, Context, SidecarEnd, TaskRunState};
use crate::cluster_run::Observation;
use crate::event::{Kind, Output, Status};
use crate::report::{Ending, Report, StepEnd};
use crate::usage::ResourceUsage;
use crate::{AttemptId, Time};

/// The maximum length of a step's display name in bytes, in the events that repeat it for its output.
const MAX_OUTPUT_DISPLAY_NAME_BYTES: usize = 256;

/// The message in the `task-start` event of an attempt that ended before any agent received it.
const NEVER_STARTED: &str = "the task never started";

impl TaskRunState {
    /// Returns whether reports with this ID are still accepted. Reports about earlier attempts, or
    /// from an agent that has since been replaced, are ignored.
    pub(crate) fn accepts_reports_of(&self, id: &AttemptId) -> bool {
        self.attempt.number == id.attempt
            && self.attempt.placement == id.placement
            && matches!(self.attempt.phase, AttemptPhase::Placed | AttemptPhase::Running)
    }

    /// Applies a report from the agent that currently runs the attempt.
    pub(crate) fn report(&mut self, ctx: &mut Context<'_>, report: Report) -> AttemptChange {
        let Some(report) = self.align_with_tekton(ctx, report) else { return AttemptChange::None };
        let has_started = !matches!(report, Report::Ended { .. } | Report::Warning { .. });
        if self.attempt.phase == AttemptPhase::Placed && has_started {
            self.started(ctx, report.time());
        }
        match report {
            Report::Started { .. } | Report::DirectoryCachesSaved { .. } => AttemptChange::None,
            Report::Observed { observation, .. } => {
                if let Observation::Verdict(verdict) = *observation {
                    self.record_tekton_verdict(ctx, verdict);
                }
                AttemptChange::None
            }
            Report::ArtifactsSaved { time, artifacts, duration_ms } => {
                self.record_unsaved_artifact(&artifacts);
                if let Some(duration_ms) = duration_ms {
                    self.record_upload(time, duration_ms.into(), &artifacts);
                }
                AttemptChange::None
            }
            Report::StepStarted { time, step } => {
                if let Some(index) = self.step_index(&step) {
                    self.step_started(ctx, index, time);
                }
                AttemptChange::None
            }
            Report::Output { time, container, sidecar, lines, chunk } => {
                let output = Output { lines, chunk };
                if sidecar {
                    self.sidecar_output(ctx, &container, time, output);
                } else {
                    self.step_output(ctx, &container, time, output);
                }
                AttemptChange::None
            }
            Report::StepEnded { time, end } => {
                if let Some(index) = self.step_index(&end.step) {
                    self.step_ended(ctx, index, time, end);
                }
                AttemptChange::None
            }
            Report::SidecarStarted { time, sidecar } => {
                if let Some(index) = self.sidecar_index(&sidecar) {
                    self.sidecar_started(ctx, index, time);
                }
                AttemptChange::None
            }
            Report::SidecarEnded {
                time,
                sidecar,
                exit_code,
                stopped,
                oom_killed,
                image_id,
                image_fingerprint,
                container_id,
                usage,
            } => {
                if let Some(index) = self.sidecar_index(&sidecar) {
                    let end = SidecarEnd {
                        time,
                        exit_code,
                        stopped,
                        oom_killed,
                        image_id,
                        image_fingerprint,
                        container_id,
                    };
                    self.sidecar_ended(ctx, index, end, usage);
                }
                AttemptChange::None
            }
            Report::Prepared { prepared, .. } => {
                self.attempt.prepared = Some(prepared);
                AttemptChange::None
            }
            Report::Warning { time, message } => {
                self.record_warning(ctx, time, message);
                AttemptChange::None
            }
            Report::Hosts { hosts, .. } => {
                self.attempt.hosts = Some(hosts);
                AttemptChange::None
            }
            Report::Tested { tests, .. } => {
                self.attempt.tests = Some(tests);
                AttemptChange::None
            }
            Report::Ended { time, outcome, workspaces, directory_caches, inputs: _ } => {
                self.attempt.directory_caches = directory_caches;
                self.attempt.workspaces = workspaces;
                self.attempt_ended(ctx, time, outcome)
            }
        }
    }

    fn step_index(&self, name: &str) -> Option<usize> {
        self.attempt.steps.iter().position(|step| step.name == name)
    }

    fn sidecar_index(&self, name: &str) -> Option<usize> {
        let sidecars = &self.attempt.sidecars;
        sidecars.iter().position(|sidecar| sidecar.name == name)
    }

    /// Records that the agent has started the attempt, and creates the `task-start` event.
    fn started(&mut self, ctx: &mut Context<'_>, time: Time) {
        self.attempt.phase = AttemptPhase::Running;
        self.attempt.agent_start = Some(time);
        if !self.is_compared() {
            self.push_task_start(ctx, time);
        }
    }

    /// Creates the `task-start` event, unless this attempt already has one. Each `task-retry` and
    /// `task-end` event must follow a `task-start` event, even if the attempt never ran.
    pub(super) fn push_task_start(&mut self, ctx: &mut Context<'_>, time: Time) {
        if self.attempt.announced {
            return;
        }
        self.attempt.announced = true;
        let mut event = self.task_event(ctx, Kind::TaskStart, time);
        event.description = self.description.clone();
        if self.has_used_cache() {
            event.cache = self.cached().cloned();
        } else if self.attempt.agent.is_none() {
            event.message = Some(NEVER_STARTED.to_owned());
        }
        ctx.log.push(ctx.header, event);
        self.push_notes_about_claims(ctx, time);
    }

    fn step_event(
        &self,
        ctx: &Context<'_>,
        kind: Kind,
        time: Time,
        index: usize,
    ) -> crate::event::Event {
        let step = &self.attempt.steps[index];
        let mut event = self.event(ctx.header, kind, time);
        event.step = Some(step.name.clone());
        let limit = if kind == Kind::StepLog { MAX_OUTPUT_DISPLAY_NAME_BYTES } else { usize::MAX };
        let name = step.display_name.as_ref();
        event.display_name = name.map(|name| name[..name.floor_char_boundary(limit)].to_owned());
        event.span_id = Some(step.span_id.clone());
        event
    }

    fn step_started(&mut self, ctx: &mut Context<'_>, index: usize, time: Time) {
        let step = &mut self.attempt.steps[index];
        if step.started.is_some() || step.end.is_some() {
            return;
        }
        step.started = Some(time);
        let event = self.step_event(ctx, Kind::StepStart, time, index);
        ctx.log.push(ctx.header, event);
    }

    fn step_output(&mut self, ctx: &mut Context<'_>, name: &str, time: Time, output: Output) {
        let Some(index) = self.step_index(name) else {
            return;
        };
        if output.lines == 0 || self.attempt.steps[index].end.is_some() {
            return;
        }
        self.step_started(ctx, index, time);
        let mut event = self.step_event(ctx, Kind::StepLog, time, index);
        event.output = Some(output);
        ctx.log.push(ctx.header, event);
    }

    fn step_ended(&mut self, ctx: &mut Context<'_>, index: usize, time: Time, mut end: StepEnd) {
        if self.attempt.steps[index].end.is_some() {
            return;
        }
        super::results::charge_step_end(&mut end, ctx);
        let failed = matches!(
            end.ending,
            Ending::Error | Ending::OomKilled | Ending::TimeoutExceeded | Ending::Cancelled
        );
        // For the other endings, the exit code is a placeholder that only Tekton's status needs.
        let has_exit_code = match end.ending {
            Ending::Completed | Ending::Continued => true,
            Ending::Error | Ending::OomKilled => end.exit_code != 0,
            Ending::Skipped | Ending::TimeoutExceeded | Ending::Cancelled => false,
        };
        if failed && end.exit_code == 0 {
            end.exit_code = 1;
        }
        // Skipped steps have never started, and neither have steps that were cancelled while they
        // waited.
        let never_began = end.ending == Ending::Skipped
            || (end.ending == Ending::Cancelled && end.started_at.is_none());
        if !never_began {
            let began = end.started_at.unwrap_or(time);
            self.step_started(ctx, index, began);
        }
        let status = match end.ending {
            Ending::Completed => Status::Succeeded,
            Ending::Error | Ending::OomKilled | Ending::Continued => Status::Failed,
            Ending::Skipped => Status::Skipped,
            Ending::TimeoutExceeded => Status::Timeout,
            Ending::Cancelled => self.stopped_status(),
        };
        let step = &mut self.attempt.steps[index];
        let began = end.started_at.or(step.started).unwrap_or(time);
        let has_begun = step.started.is_some();
        let mut event = self.step_event(ctx, Kind::StepEnd, time, index);
        event.status = Some(status);
        event.reason = Some(end.ending.as_str().to_owned());
        event.message = crate::event_buffer::non_empty(&end.message);
        event.exit_code = has_exit_code.then_some(end.exit_code);
        event.duration_ms = has_begun.then(|| (time.0 - began.0).max(0));
        event.usage = end.usage.and_then(ResourceUsage::known);
        event.image_id = crate::event_buffer::non_empty(&end.image_id);
        self.attempt.steps[index].end = Some((time, end));
        ctx.log.push(ctx.header, event);
    }

    /// Returns the status of steps that were interrupted because the attempt was stopped.
    fn stopped_status(&self) -> Status {
        if let Some(verdict) = self.tekton_verdict().filter(|verdict| !verdict.succeeded) {
            return verdict.kind().event_status();
        }
        match self.attempt.stopping {
            Some(reason) => super::conclude::stopped_verdict_kind(reason).event_status(),
            None => Status::Cancelled,
        }
    }

    /// Emits the missing `step-end` events when an attempt ends before the agent has reported the
    /// end of every step.
    pub(super) fn close_steps(
        &mut self,
        ctx: &mut Context<'_>,
        time: Time,
        status: Status,
        why: &str,
    ) {
        for index in 0..self.attempt.steps.len() {
            let step = &mut self.attempt.steps[index];
            if step.end.is_some() || step.closed {
                continue;
            }
            step.closed = true;
            let started = step.started;
            let duration = started.map_or(0, |started| (time.0 - started.0).max(0));
            let status = if started.is_some() { status } else { Status::NotRun };
            let mut event = self.step_event(ctx, Kind::StepEnd, time, index);
            event.status = Some(status);
            event.reason = crate::event_buffer::non_empty(why);
            event.duration_ms = started.map(|_| duration);
            ctx.log.push(ctx.header, event);
        }
        for index in 0..self.attempt.sidecars.len() {
            self.close_sidecar(ctx, index, time, status, why);
        }
    }

    /// Emits the `sidecar-end` event of a running sidecar whose end the agent has not reported.
    fn close_sidecar(
        &mut self,
        ctx: &mut Context<'_>,
        index: usize,
        time: Time,
        status: Status,
        why: &str,
    ) {
        let sidecar = &mut self.attempt.sidecars[index];
        let Some(began) = sidecar.started.filter(|_| sidecar.end.is_none()) else { return };
        sidecar.end = Some(SidecarEnd {
            time,
            exit_code: 0,
            stopped: true,
            oom_killed: false,
            image_id: String::new(),
            image_fingerprint: String::new(),
            container_id: String::new(),
        });
        let mut event = self.sidecar_event(ctx, Kind::SidecarEnd, time, index);
        event.status = Some(Status::Succeeded);
        let is_interrupted =
            matches!(status, Status::InfraFailed | Status::Timeout | Status::Cancelled);
        if is_interrupted {
            event.status = Some(status);
            event.reason = crate::event_buffer::non_empty(why);
        }
        event.duration_ms = Some((time.0 - began.0).max(0));
        ctx.log.push(ctx.header, event);
    }

    fn sidecar_event(
        &self,
        ctx: &Context<'_>,
        kind: Kind,
        time: Time,
        index: usize,
    ) -> crate::event::Event {
        let sidecar = &self.attempt.sidecars[index];
        let mut event = self.event(ctx.header, kind, time);
        event.step = Some(sidecar.name.clone());
        event.span_id = Some(sidecar.span_id.clone());
        event
    }

    fn sidecar_started(&mut self, ctx: &mut Context<'_>, index: usize, time: Time) {
        let sidecar = &mut self.attempt.sidecars[index];
        if sidecar.started.is_some() || sidecar.end.is_some() {
            return;
        }
        sidecar.started = Some(time);
        let event = self.sidecar_event(ctx, Kind::SidecarStart, time, index);
        ctx.log.push(ctx.header, event);
    }

    fn sidecar_output(&mut self, ctx: &mut Context<'_>, name: &str, time: Time, output: Output) {
        let Some(index) = self.sidecar_index(name) else {
            return;
        };
        if output.lines == 0 || self.attempt.sidecars[index].end.is_some() {
            return;
        }
        self.sidecar_started(ctx, index, time);
        let mut event = self.sidecar_event(ctx, Kind::SidecarLog, time, index);
        event.output = Some(output);
        ctx.log.push(ctx.header, event);
    }

    fn sidecar_ended(
        &mut self,
        ctx: &mut Context<'_>,
        index: usize,
        end: SidecarEnd,
        usage: Option<ResourceUsage>,
    ) {
        if self.attempt.sidecars[index].end.is_some() {
            return;
        }
        let time = end.time;
        self.sidecar_started(ctx, index, time);
        let began = self.attempt.sidecars[index].started.unwrap_or(time);
        let mut event = self.sidecar_event(ctx, Kind::SidecarEnd, time, index);
        let failed = !end.stopped && end.exit_code != 0;
        event.status = Some(if failed { Status::Failed } else { Status::Succeeded });
        event.reason = end.oom_killed.then(|| "OOMKilled".to_owned());
        event.exit_code = Some(end.exit_code);
        event.duration_ms = Some((time.0 - began.0).max(0));
        event.usage = usage.and_then(|usage| self.record_sidecar_usage(usage));
        event.image_id = crate::event_buffer::non_empty(&end.image_id);
        self.attempt.sidecars[index].end = Some(end);
        ctx.log.push(ctx.header, event);
    }
}
