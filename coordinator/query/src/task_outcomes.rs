//! Computes the status, duration and waiting time of each task of a run from the run's events.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use sha2::{Digest, Sha256};
use tenon_engine::{Event, Kind};
use tenon_reporter::pretty::{label, value_text};

/// The kinds of events that [`task_outcomes`] needs.
pub const TASK_EVENT_KINDS: [&str; 3] = ["task-start", "task-end", "task-skip"];

/// Maximum length of [`TaskOutcome::label`] in bytes. A comparison of runs repeats this text for
/// each step and result of the task.
const MAX_LABEL_BYTES: usize = 256;

/// The outcome of a task, or of one combination of a task with a matrix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskOutcome {
    /// The name of the task in the pipeline.
    pub task: String,
    /// The name of the task with the params of its matrix combination, such as `test(os=linux)`.
    pub label: String,
    /// The name of the TaskRun. Empty if the task was skipped.
    pub task_run: String,
    /// The status from the task's last event, or `running` if the task has not ended.
    pub status: String,
    /// The time from the start of the first attempt to the end of the last one, in milliseconds.
    pub duration_ms: Option<i64>,
    /// The period in which the task waited for its first agent, in milliseconds since the Unix
    /// epoch.
    pub waiting: Range<i64>,
    /// The results of the task by name. Arrays and objects are JSON text.
    pub results: BTreeMap<String, String>,
}

/// Returns the outcomes of a run's tasks, in the order in which the tasks started or were skipped.
pub fn task_outcomes(events: &[Event]) -> Vec<TaskOutcome> {
    let mut collector = OutcomeCollector::default();
    events.iter().for_each(|event| collector.add(event));
    collector.finish()
}

/// A task, its TaskRun, and the number of its matrix combination.
type TaskKey = (Option<String>, Option<String>, Option<u32>);

/// Computes the outcomes of a run's tasks from one event at a time, so that the caller does not need
/// to keep all events in memory.
#[derive(Default)]
pub struct OutcomeCollector {
    outcomes: Vec<TaskOutcome>,
    /// The position in `outcomes` and the time of the first event, for each task.
    first_events: HashMap<TaskKey, (usize, i64)>,
}

impl OutcomeCollector {
    /// Adds the next event of the run.
    pub fn add(&mut self, event: &Event) {
        if !matches!(event.kind, Kind::TaskStart | Kind::TaskEnd | Kind::TaskSkip) {
            return;
        }
        let combination = event.matrix.as_ref().map(|cell| cell.index);
        let key = (event.task.clone(), event.task_run.clone(), combination);
        let (position, started) = *self.first_events.entry(key).or_insert_with(|| {
            self.outcomes.push(TaskOutcome::running(event));
            (self.outcomes.len() - 1, event.time.0)
        });
        if event.kind != Kind::TaskStart {
            self.outcomes[position].finish(event, started);
        }
    }

    /// Returns the outcomes of all tasks.
    pub fn finish(self) -> Vec<TaskOutcome> {
        self.outcomes
    }
}

impl TaskOutcome {
    fn running(event: &Event) -> TaskOutcome {
        // The events of an inline TaskRun contain the generated name of the run as the task name.
        let task = match event.pipeline_run {
            Some(_) => event.task.as_deref(),
            None => event.pipeline_name(),
        };
        let task = task.unwrap_or_default();
        TaskOutcome {
            task: task.to_owned(),
            label: shorten(label(task, event.matrix.as_ref(), usize::MAX)),
            task_run: event.task_run.clone().unwrap_or_default(),
            status: "running".to_owned(),
            ..TaskOutcome::default()
        }
    }

    fn finish(&mut self, event: &Event, started: i64) {
        self.status = event.status.as_ref().map(value_text).unwrap_or_default();
        if event.kind == Kind::TaskSkip {
            return;
        }
        let ended = event.time.0;
        self.duration_ms = Some((ended - started).max(0));
        let ready = event.task_duration_ms.map_or(started, |total| ended - total);
        self.waiting = ready.min(started)..started;
        let results = event.results.iter().flatten();
        self.results = results.map(|(name, value)| (name.clone(), value_text(value))).collect();
    }
}

/// Replaces the end of a long label with a hash, so that it still identifies its task in all runs.
fn shorten(label: String) -> String {
    if label.len() <= MAX_LABEL_BYTES {
        return label;
    }
    let hash =
        Sha256::digest(&label).iter().take(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte));
    let suffix = format!("…{hash:016x})");
    format!("{}{suffix}", &label[..label.floor_char_boundary(MAX_LABEL_BYTES - suffix.len())])
}

/// Returns how long at least one of the tasks was waiting for an agent, in milliseconds.
pub fn total_wait_ms(tasks: &[TaskOutcome]) -> i64 {
    let mut periods: Vec<&Range<i64>> = tasks.iter().map(|task| &task.waiting).collect();
    periods.sort_unstable_by_key(|period| period.start);
    let (mut total, mut counted_until) = (0, i64::MIN);
    for period in periods {
        total += (period.end - period.start.max(counted_until)).max(0);
        counted_until = counted_until.max(period.end);
    }
    total
}

#[cfg(test)]
mod tests {
    use tenon_engine::Time;
    use tenon_engine::event::Status;

    use super::*;

    fn event(kind: Kind, task: &str, time: i64) -> Event {
        Event {
            pipeline_run: Some("ci".to_owned()),
            task: Some(task.to_owned()),
            task_run: Some(format!("ci-{task}")),
            ..Event::new(kind, Time(time))
        }
    }

    fn end(task: &str, time: i64, task_duration_ms: i64) -> Event {
        Event {
            status: Some(Status::Succeeded),
            task_duration_ms: Some(task_duration_ms),
            ..event(Kind::TaskEnd, task, time)
        }
    }

    #[test]
    fn the_duration_includes_retries_but_not_the_wait_for_the_first_agent() {
        let start = |time| event(Kind::TaskStart, "unit", time);
        let outcomes = task_outcomes(&[start(30), start(50), end("unit", 100, 90)]);
        let [unit] = &outcomes[..] else { panic!("{outcomes:?}") };
        assert_eq!((unit.status.as_str(), unit.duration_ms), ("succeeded", Some(70)));
        assert_eq!(unit.waiting, 10..30);
    }

    #[test]
    fn long_labels_are_shortened_and_stay_distinct() {
        let [one, other] = [1, 2].map(|end| shorten(format!("t(p={}{end})", "é".repeat(1000))));
        assert!(one.len() <= MAX_LABEL_BYTES && one.starts_with("t(p=é"), "{one}");
        assert_ne!(one, other);
    }

    #[test]
    fn overlapping_waits_are_counted_once() {
        let outcomes = task_outcomes(&[
            event(Kind::TaskStart, "a", 10),
            event(Kind::TaskStart, "b", 30),
            end("a", 40, 40),
            end("b", 50, 50),
            event(Kind::TaskStart, "c", 55),
            end("c", 60, 10),
        ]);
        assert_eq!(total_wait_ms(&outcomes), 35);
    }

    #[test]
    fn the_task_of_an_inline_task_run_has_the_same_name_in_each_run() {
        let name = Some("lint-x7k2p".to_owned());
        let start =
            Event { task: name.clone(), task_run: name, ..Event::new(Kind::TaskStart, Time(0)) };
        assert_eq!(task_outcomes(&[start])[0].label, "lint");
    }
}
