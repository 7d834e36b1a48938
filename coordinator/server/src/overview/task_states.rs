//! Computes the state of each task of a run from the run's events.

use serde::Serialize;
use serde_json::Value;
use tenon_engine::{Event, Kind};
use tenon_proto::control::v1::{Run, TaskExplanation};

use super::{AttemptView, CacheView, DirectoryCacheView, StepView, TaskRunView, TaskView};

/// The kinds of events that change the state of a task.
pub const STATE_EVENT_KINDS: [&str; 14] = [
    "run-queued",
    "run-start",
    "run-end",
    "task-queued",
    "task-message",
    "task-start",
    "task-retry",
    "task-lost",
    "task-end",
    "task-skip",
    "step-start",
    "step-end",
    "sidecar-start",
    "sidecar-end",
];

/// The state of the tasks of a run, computed from the events that were read so far.
#[derive(Default)]
pub struct TaskStates {
    pub tasks: Vec<TaskView>,
    /// The reason why the run has not started yet. Empty after the start.
    pub held: String,
    end: Option<Event>,
}

impl TaskStates {
    /// Creates the initial state of a run, in which none of the tasks has started.
    pub fn new(tasks: Vec<TaskView>) -> TaskStates {
        TaskStates { tasks, ..TaskStates::default() }
    }

    /// Updates the state of the tasks with the next event.
    pub fn apply(&mut self, event: &Event) {
        match event.kind {
            Kind::RunQueued => return self.held = text(&event.reason),
            Kind::RunStart => return self.held.clear(),
            Kind::RunEnd => return self.end = Some(event.clone()),
            _ => {}
        }
        let (task, task_run) = (self.task(&text(&event.task)), text(&event.task_run));
        if let Some(earlier) = event.kept_from().filter(|_| task_run.is_empty()) {
            task.reused_from = Some(earlier.to_string());
        }
        if event.kind == Kind::TaskSkip && task_run.is_empty() {
            let stated =
                event.display_name.as_ref().and_then(|name| name.strip_prefix("Skipped: "));
            task.status = status_name(event);
            task.why = stated.map_or_else(|| text(&event.reason), str::to_owned);
            return;
        }
        let run = find_task_run(task, &task_run);
        if let Some(matrix) = event.matrix.as_ref().filter(|_| run.params.is_empty()) {
            run.params =
                matrix.params.iter().map(|(name, it)| (name.clone(), to_json(it))).collect();
        }
        if let Some(name) = event.display_name.as_ref().filter(|name| !name.is_empty()) {
            run.display_name.clone_from(name);
        }
        if let Some(warning) = event.warning_lines().pop() {
            if !run.warnings.contains(&warning) {
                run.warnings.push(warning);
            }
            return;
        }
        match event.kind {
            Kind::TaskQueued | Kind::TaskMessage => run.why = text(&event.message),
            Kind::TaskStart => {
                (run.status, run.why) = ("running".to_owned(), String::new());
                find_attempt(run, event);
            }
            Kind::TaskSkip if event.kept_from().is_some() => {
                (run.status, run.why) = (status_name(event), text(&event.message));
            }
            Kind::TaskSkip => (run.status, run.why) = (status_name(event), text(&event.reason)),
            Kind::TaskRetry | Kind::TaskLost | Kind::TaskEnd => {
                let is_over = event.kind == Kind::TaskEnd;
                let is_lost = event.kind == Kind::TaskLost;
                let status = if is_lost { "lost".to_owned() } else { status_name(event) };
                run.status = if is_over { status.clone() } else { "waiting".to_owned() };
                run.why = text(&event.message);
                let attempt = find_attempt(run, event);
                (attempt.status, attempt.ended_at, attempt.message) =
                    (status, event.time.to_string(), text(&event.message));
                attempt.cache = CacheView::from_event(event);
                attempt.directory_caches = DirectoryCacheView::from_event(event);
                attempt.directory_caches_saved_ms = event.directory_caches_saved_ms;
                attempt.hosts.clone_from(&event.hosts);
            }
            _ => update_step(find_attempt(run, event), event),
        }
    }

    /// Returns the state of a task, adding the task if it is unknown. Unknown tasks occur because
    /// events also cover nested Pipelines.
    fn task(&mut self, name: &str) -> &mut TaskView {
        let known = self.tasks.iter().position(|task| task.name == name);
        let index = known.unwrap_or_else(|| {
            self.tasks.push(TaskView { name: name.to_owned(), ..TaskView::default() });
            self.tasks.len() - 1
        });
        &mut self.tasks[index]
    }

    /// Adds the engine's explanations of what the unfinished tasks are doing or waiting for.
    pub fn add_explanations(&mut self, told: &[TaskExplanation]) {
        for told in told.iter().filter(|told| told.state != "ended") {
            let task = self.task(&told.task);
            if told.task_run.is_empty() {
                if task.status.is_empty() {
                    task.why.clone_from(&told.why);
                }
                continue;
            }
            let run = find_task_run(task, &told.task_run);
            if ["waiting", "running"].contains(&run.status.as_str()) {
                run.why.clone_from(&told.why);
            }
        }
    }

    /// Updates a run's summary with its final status, in case the run ended after the summary was
    /// read.
    pub fn finish_run(&mut self, mut run: Run) -> Run {
        if let Some(end) = self.end.take()
            && run.ended_at.is_none()
        {
            (run.status, run.reason, run.message) =
                (status_name(&end), text(&end.reason), text(&end.message));
            run.ended_at = Some(end.time.to_string());
            run.duration_ms = Some(end.duration_ms.unwrap_or_default());
        }
        run
    }
}

/// Returns the text in a field of an event, or an empty text if the field is missing.
fn text(field: &Option<String>) -> String {
    field.clone().unwrap_or_default()
}

fn to_json(value: &impl Serialize) -> Value {
    serde_json::to_value(value).unwrap_or_default()
}

/// Returns the status of an event as it is written in the event stream, for example `not-run`.
fn status_name(event: &Event) -> String {
    to_json(&event.status).as_str().unwrap_or_default().to_owned()
}

fn find_task_run<'a>(task: &'a mut TaskView, name: &str) -> &'a mut TaskRunView {
    let known = task.runs.iter().position(|run| run.name == name);
    let index = known.unwrap_or_else(|| {
        let (name, status) = (name.to_owned(), "waiting".to_owned());
        task.runs.push(TaskRunView { name, status, ..TaskRunView::default() });
        task.runs.len() - 1
    });
    &mut task.runs[index]
}

fn find_attempt<'a>(run: &'a mut TaskRunView, event: &Event) -> &'a mut AttemptView {
    let placement = event.placement.unwrap_or_default();
    // Events of sidecars do not contain the number of the attempt, and belong to the latest one.
    let is_same = |it: &AttemptView| {
        event.attempt.is_none_or(|attempt| (it.attempt, it.placement) == (attempt, placement))
    };
    let known = run.attempts.iter().rposition(is_same);
    let index = known.unwrap_or_else(|| {
        run.attempts.push(AttemptView {
            attempt: event.attempt.unwrap_or(1),
            placement,
            agent: text(&event.agent),
            status: "running".to_owned(),
            started_at: event.time.to_string(),
            ..AttemptView::default()
        });
        run.attempts.len() - 1
    });
    &mut run.attempts[index]
}

fn update_step(attempt: &mut AttemptView, event: &Event) {
    let (name, time) = (text(&event.step), event.time.to_string());
    let known = attempt.steps.iter().position(|step| step.name == name);
    let index = known.unwrap_or_else(|| {
        attempt.steps.push(StepView { name, ..StepView::default() });
        attempt.steps.len() - 1
    });
    let step = &mut attempt.steps[index];
    step.sidecar = matches!(event.kind, Kind::SidecarStart | Kind::SidecarEnd);
    if matches!(event.kind, Kind::StepStart | Kind::SidecarStart) {
        (step.status, step.started_at) = ("running".to_owned(), time);
    } else {
        (step.status, step.ended_at, step.exit_code) = (status_name(event), time, event.exit_code);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(kind: &str, more: &str) -> Event {
        let time = "2023-11-14T22:13:20.000Z";
        let line = format!("{{\"kind\":\"{kind}\",\"time\":\"{time}\",\"seq\":1,{more}}}");
        serde_json::from_str(&line).unwrap()
    }

    #[test]
    fn events_are_converted_to_tasks_attempts_and_steps() {
        let of = |task: &str, attempt: u32, placement: u32| {
            format!(
                "\"task\":\"{task}\",\"taskRun\":\"r-{task}\",\"attempt\":{attempt},\"placement\":{placement}"
            )
        };
        let events = [
            event("task-queued", &format!("{},\"message\":\"no agent\"", of("unit", 1, 1))),
            event("task-start", &format!("{},\"agent\":\"a1\"", of("unit", 1, 1))),
            event("step-start", &format!("{},\"step\":\"test\"", of("unit", 1, 1))),
            event("task-lost", &format!("{},\"message\":\"gone\"", of("unit", 1, 1))),
            event(
                "step-start",
                &format!("{},\"step\":\"test\",\"agent\":\"a2\"", of("unit", 1, 2)),
            ),
            event(
                "step-end",
                &format!(
                    "{},\"step\":\"test\",\"status\":\"failed\",\"exitCode\":101",
                    of("unit", 1, 2)
                ),
            ),
            event("task-retry", &format!("{},\"status\":\"failed\"", of("unit", 1, 2))),
            event("task-start", &format!("{},\"agent\":\"a1\"", of("unit", 2, 1))),
            event("task-end", &format!("{},\"status\":\"succeeded\"", of("unit", 2, 1))),
            event("task-skip", "\"task\":\"deploy\",\"status\":\"skipped\",\"reason\":\"when\""),
            event("run-end", "\"status\":\"succeeded\",\"durationMs\":7"),
        ];
        let declared = TaskView { name: "deploy".to_owned(), ..TaskView::default() };
        let mut states = TaskStates::new(vec![declared]);
        events.iter().for_each(|event| states.apply(event));

        let run = states.finish_run(Run::default());
        assert_eq!((run.status.as_str(), run.duration_ms), ("succeeded", Some(7)));
        let [deploy, unit] = &states.tasks[..] else { panic!("{:?}", states.tasks) };
        assert_eq!((deploy.status.as_str(), deploy.why.as_str()), ("skipped", "when"));
        assert_eq!(unit.runs[0].status, "succeeded");
        let attempts = unit.runs[0].attempts.iter();
        let attempts: Vec<_> = attempts
            .map(|it| (it.attempt, it.placement, it.agent.as_str(), it.status.as_str()))
            .collect();
        let want = [(1, 1, "a1", "lost"), (1, 2, "a2", "failed"), (2, 1, "a1", "succeeded")];
        assert_eq!(attempts, want);
        let step = &unit.runs[0].attempts[1].steps[0];
        assert_eq!((step.status.as_str(), step.exit_code), ("failed", Some(101)));
    }

    #[test]
    fn a_reused_task_names_the_run_in_which_it_succeeded() {
        let earlier = "01HF7YAT00000000000000000A";
        let kept = r#""task":"build","status":"skipped","reason":"rerun/kept""#;
        let mut states = TaskStates::default();
        states.apply(&event(
            "task-skip",
            &format!(r#"{kept},"message":"succeeded in run {earlier}""#),
        ));
        assert_eq!(states.tasks[0].reused_from.as_deref(), Some(earlier));
    }

    #[test]
    fn each_warning_is_listed_once() {
        let warning = r#""task":"a","taskRun":"r-a","reason":"agent/warning","message":"lost""#;
        let mut states = TaskStates::default();
        states.apply(&event("task-message", warning));
        states.apply(&event("task-message", warning));
        assert_eq!(states.tasks[0].runs[0].warnings, ["lost"]);
        assert_eq!(states.tasks[0].runs[0].why, "");
    }

    #[test]
    fn waiting_tasks_have_an_explanation() {
        let mut states = TaskStates::default();
        let told = |task: &str, run: &str, why: &str| TaskExplanation {
            task: task.to_owned(),
            task_run: run.to_owned(),
            state: "waiting".to_owned(),
            why: why.to_owned(),
            ..TaskExplanation::default()
        };
        states.add_explanations(&[
            told("fit", "r-fit", "1 lacks label gpu=true"),
            told("next", "", "waits for fit"),
        ]);
        assert_eq!(states.tasks[0].runs[0].why, "1 lacks label gpu=true");
        assert_eq!(states.tasks[0].runs[0].status, "waiting");
        assert_eq!(states.tasks[1].why, "waits for fit");
    }
}
