//! Keeps the events of an attempt on Kubernetes independent of the agents that read it. The events
//! have Tekton's times, and another agent continues where the previous one has stopped.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::Time;
use crate::cluster_run::{LogCursor, Observation};
use crate::preparation::Preparation;
use crate::report::Report;
use crate::taskrun::{
    AttemptPhase, Context, MAX_REPLACEMENTS, REPLACEMENT_BACKOFF_MS, TaskRunState,
};

/// The resolution of the times in Tekton's objects, in milliseconds.
const RESOLUTION_MS: i64 = 1_000;

/// The largest difference between the clocks of Tenon and Kubernetes without a warning.
const MAX_SKEW_MS: i64 = 5_000;

/// How far agents have read the current attempt.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Reading {
    /// The latest time of the attempt and its steps. Before the start, the end of the preceding work.
    latest: Time,
    /// The attempt's `completionTime`.
    completion: Option<Time>,
    /// The number of agents that have failed since the last new output.
    failures: u32,
    /// Whether the current agent omits the output that is already known.
    uses_cursors: bool,
    /// Whether Tekton's times are impossible by the coordinator's clock.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_skewed: bool,
    /// The known output, by `step-NAME` and `sidecar-NAME`.
    cursors: BTreeMap<String, LogCursor>,
}

impl Reading {
    /// Returns the time of the next start or end of a step. Steps run one after the other.
    fn advance(&mut self, time: Time) -> Time {
        self.latest = self.latest.max(time);
        self.latest
    }

    fn count_output(&mut self, container: String, time: Time, lines: u32) {
        let first = LogCursor { first: Some(time), ..LogCursor::default() };
        let cursor = self.cursors.entry(container).or_insert(first);
        if time > cursor.last {
            (cursor.last, self.failures) = (time, 0);
        }
        cursor.lines = cursor.lines.saturating_add(lines.into());
        cursor.first = cursor.first.filter(|_| self.uses_cursors);
    }
}

impl TaskRunState {
    fn reading(&self) -> Option<&Reading> {
        self.followed.as_ref()?.reading.as_ref()
    }

    fn reading_mut(&mut self) -> Option<&mut Reading> {
        self.followed.as_mut()?.reading.as_mut()
    }

    /// Returns whether the events have Tekton's times, and do not show a change of the agent.
    pub(in crate::taskrun) fn has_tekton_times(&self) -> bool {
        self.reading().is_some()
    }

    /// Prepares to read the next attempt, which Tekton cannot have started before `earliest`.
    pub(crate) fn begin_reading(&mut self, earliest: Time) {
        let Some(followed) = &mut self.followed else { return };
        let previous = followed.reading.as_ref().map(|reading| (reading.latest, reading.is_skewed));
        let (latest, is_skewed) = previous.unwrap_or((earliest, false));
        followed.reading = Some(Reading { latest, is_skewed, ..Reading::default() });
    }

    /// Returns whether the clock of the Kubernetes cluster is known to differ from Tenon's.
    pub(crate) fn has_skewed_clock(&self) -> bool {
        self.reading().is_some_and(|reading| reading.is_skewed)
    }

    /// Returns the output that earlier agents have reported, by container.
    pub(crate) fn log_cursors(&self) -> BTreeMap<String, LogCursor> {
        self.reading().map(|reading| reading.cursors.clone()).unwrap_or_default()
    }

    /// Starts the attempt at Tekton's time, and fits the times of a report into the attempt. Returns
    /// `None` if the report only describes the agent's own work.
    pub(in crate::taskrun) fn align_with_tekton(
        &mut self,
        ctx: &mut Context<'_>,
        mut report: Report,
    ) -> Option<Report> {
        if !self.has_tekton_times()
            || matches!(report, Report::Ended { .. } | Report::Warning { .. })
        {
            return Some(report);
        }
        self.attempt.phase = AttemptPhase::Running;
        let time = report.time();
        match &report {
            Report::Started { .. } => {
                self.attempt.agent_start.get_or_insert(time);
                return None;
            }
            Report::Prepared { .. } => return None,
            Report::Observed { observation, .. } if **observation == Observation::Created => {
                self.reading_mut()?.uses_cursors = true;
                self.start_at(ctx, time);
            }
            // The report of Tekton's start time is missing.
            _ => self.start_at(ctx, self.attempt.agent_start.unwrap_or(time).min(time)),
        }
        let attempt = &mut self.attempt;
        let start = attempt.agent_start.unwrap_or(time);
        let reading = self.followed.as_mut()?.reading.as_mut()?;
        match &mut report {
            Report::StepStarted { time, .. } => {
                *time = reading.advance(*time);
                let duration_ms = time.0 - start.0;
                let is_first = attempt.steps.iter().all(|step| step.started.is_none());
                if is_first && duration_ms >= RESOLUTION_MS {
                    attempt.prepared = Some(Preparation { duration_ms, pulls: Vec::new() }.into());
                }
            }
            Report::StepEnded { time, end } => {
                end.started_at = end.started_at.map(|started| reading.advance(started));
                *time = reading.advance(*time);
            }
            Report::SidecarStarted { time, .. } => *time = start.max(*time),
            // Tekton stops sidecars after it has completed the TaskRun.
            Report::SidecarEnded { time, .. } => {
                let end = reading.completion.map_or(*time, |end| end.max(reading.latest));
                *time = end.min(*time).max(start);
            }
            Report::Output { container, sidecar: true, lines, .. }
                if attempt.sidecars.iter().any(|sidecar| sidecar.name == *container) =>
            {
                reading.count_output(format!("sidecar-{container}"), time, *lines);
            }
            Report::Output { container, sidecar: false, lines, .. }
                if attempt.steps.iter().any(|step| step.name == *container) =>
            {
                reading.count_output(format!("step-{container}"), time, *lines);
            }
            Report::Observed { observation, .. }
                if matches!(**observation, Observation::Verdict(_)) =>
            {
                reading.completion.get_or_insert(time);
            }
            _ => {}
        }
        Some(report)
    }

    /// Emits `task-start`, unless the attempt has already started.
    fn start_at(&mut self, ctx: &mut Context<'_>, time: Time) {
        let has_started = self.attempt.announced;
        let Some(reading) = self.reading_mut().filter(|_| !has_started) else { return };
        // Tekton omits the milliseconds, so its time can seem to lie before the preceding work.
        let is_rounded = (0..RESOLUTION_MS).contains(&(reading.latest.0 - time.0));
        let start = if is_rounded { reading.latest } else { time };
        let skew_ms = (reading.latest.0 - time.0).max(time.0 - ctx.now.0);
        let is_new_skew = skew_ms > MAX_SKEW_MS && !std::mem::replace(&mut reading.is_skewed, true);
        reading.latest = start;
        (self.attempt.start, self.attempt.agent_start) = (Some(start), Some(start));
        if self.attempt.number == 1 {
            self.begun = Some(start);
        }
        self.push_task_start(ctx, start);
        if is_new_skew {
            let warning = format!(
                "warning: the clocks of Kubernetes and Tenon differ by at least {} s, so the times of \
                 tasks do not fit those of the run; synchronise the clocks",
                skew_ms / 1000
            );
            self.record_warning(ctx, ctx.now, warning);
        }
    }

    /// Returns the time at which Tekton has ended the attempt, or `None` if it is unknown.
    pub(super) fn finish_reading(&mut self) -> Option<Time> {
        let reading = self.reading_mut()?;
        reading.cursors.clear();
        let completion = reading.completion?;
        Some(reading.advance(completion))
    }

    /// Lets another agent continue to read the attempt. Returns `false` if the run is too old for
    /// this, or if too many agents have failed.
    pub(super) fn hand_over_reading(&mut self, ctx: &mut Context<'_>, why: &str) -> bool {
        let reading = self.reading_mut();
        let Some(reading) = reading.filter(|reading| reading.failures < MAX_REPLACEMENTS) else {
            return false;
        };
        let pause = REPLACEMENT_BACKOFF_MS.get(reading.failures as usize).copied();
        reading.failures += 1;
        reading.uses_cursors = false;
        let warning = format!(
            "warning: the task continues on Kubernetes, and the next agent will read the rest: {why}"
        );
        self.record_warning(ctx, ctx.now, warning);
        let attempt = &mut self.attempt;
        attempt.phase = AttemptPhase::Waiting;
        attempt.placement += 1;
        attempt.not_before = pause.map(|pause| ctx.now.plus_millis(pause));
        Arc::make_mut(&mut attempt.requirements).lost_on.extend(attempt.agent.take());
        true
    }
}
