//! Divides the time of one TaskRun into activities.

use tenon_engine::event::Status;
use tenon_engine::report::{Transfer, WorkspaceUse};
use tenon_engine::{Event, Kind, Time};

use super::{Activity, Mark};
use crate::pretty::label;

/// The activities of a TaskRun, from its first wait to its end.
#[derive(Default)]
pub(super) struct TaskTimeline {
    /// The name of the task in the Pipeline.
    pub name: String,
    /// The name with the params of the matrix combination.
    pub label: String,
    pub after: Vec<String>,
    pub is_finally: bool,
    /// The activities of the attempts that have ended. Empty for a skipped task.
    pub marks: Vec<Mark>,
    /// The steps of the current attempt.
    steps: Vec<Mark>,
    last_step_end: Option<Time>,
}

impl TaskTimeline {
    pub fn start(&self) -> Option<Time> {
        self.marks.first().map(|mark| mark.time)
    }

    pub fn end(&self) -> Option<Time> {
        self.marks.last().map(|mark| mark.time)
    }

    pub fn add_event(&mut self, event: &Event) {
        match event.kind {
            Kind::StepStart => self.start_step(event),
            Kind::StepEnd if event.status != Some(Status::NotRun) && !self.steps.is_empty() => {
                self.last_step_end = Some(event.time);
            }
            Kind::TaskRetry | Kind::TaskLost => self.end_attempt(event, Activity::TaskQueue),
            Kind::TaskEnd => {
                self.end_attempt(event, Activity::Scheduling);
                let waited = event.task_duration_ms.map(|millis| event.time.plus_millis(-millis));
                if let Some(queued) = waited.filter(|queued| Some(*queued) < self.start()) {
                    self.marks.insert(0, Mark::new(queued, Activity::TaskQueue));
                }
                self.identify(event);
            }
            Kind::TaskSkip => self.identify(event),
            _ => {}
        }
    }

    fn identify(&mut self, event: &Event) {
        self.name = event.task.clone().unwrap_or_default();
        self.label = label(&self.name, event.matrix.as_ref(), usize::MAX);
        self.after.clone_from(&event.after);
        self.is_finally = event.finally;
    }

    fn start_step(&mut self, event: &Event) {
        // Only the steps of custom tasks are not placed on an agent.
        let activity =
            if event.placement.is_some() { Activity::Step } else { Activity::CustomTask };
        let time = self.last_step_end.take().unwrap_or(event.time);
        self.steps.push(Mark { time, activity, name: event.step.clone() });
    }

    /// Adds the activities of the attempt that `event` ends, followed by `next`.
    fn end_attempt(&mut self, event: &Event, next: Activity) {
        let start = event.time.plus_millis(-event.duration_ms.unwrap_or(0));
        let mut marks = vec![Mark::new(start, Activity::Preparation)];
        for pull in event.prepared.iter().flat_map(|prepared| &prepared.pulls) {
            let time = start.plus_millis(pull.after_ms);
            marks.push(Mark {
                time,
                activity: Activity::ImagePull,
                name: Some(pull.image.clone()),
            });
            marks.push(Mark::new(time.plus_millis(pull.duration_ms), Activity::Preparation));
        }
        // Events have only the durations of transfers, so these are placed next to the steps.
        let first_step = self.steps.first().map_or(event.time, |step| step.time);
        let restore_ms = sum_transfers(event, |workspace| workspace.restored.as_ref());
        marks.push(Mark::new(first_step.plus_millis(-restore_ms), Activity::WorkspaceRestore));
        marks.append(&mut self.steps);
        if let Some(steps_end) = self.last_step_end.take() {
            let upload_ms = event.artifact_upload.as_ref().map_or(0, |upload| upload.duration_ms);
            let save_ms = sum_transfers(event, |workspace| workspace.saved.as_ref());
            let uploaded = steps_end.plus_millis(upload_ms);
            marks.push(Mark::new(steps_end, Activity::ArtifactUpload));
            marks.push(Mark::new(uploaded, Activity::WorkspaceSave));
            marks.push(Mark::new(uploaded.plus_millis(save_ms), Activity::Completion));
        }
        marks.push(Mark::new(event.time, next));
        let within_attempt =
            |mark: Mark| Mark { time: mark.time.max(start).min(event.time), ..mark };
        self.marks.extend(marks.into_iter().map(within_attempt));
    }
}

/// Returns the total duration of the selected transfers of an attempt, in milliseconds.
fn sum_transfers(event: &Event, select: fn(&WorkspaceUse) -> Option<&Transfer>) -> i64 {
    let durations = event.workspaces.iter().filter_map(select).map(|transfer| transfer.duration_ms);
    durations.fold(0, i64::saturating_add).max(0)
}
