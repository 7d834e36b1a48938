//! Collects the names of the tasks and steps of a run, to check whether the names that the user has
//! given with `--task` and `--step` exist.

use std::collections::BTreeSet;

use serde::Deserialize;
use tenon_engine::Kind;
use tenon_intake::did_you_mean;
use tenon_process::exit::{Exit, Failure};

/// The kinds of events that are needed to know the names and the state of all tasks of a run.
pub const TASK_EVENT_KINDS: [Kind; 10] = [
    Kind::TaskQueued,
    Kind::TaskStart,
    Kind::TaskRetry,
    Kind::TaskLost,
    Kind::TaskMessage,
    Kind::TaskEnd,
    Kind::TaskSkip,
    Kind::StepStart,
    Kind::StepEnd,
    Kind::SidecarStart,
];

/// The names of all tasks and steps that occur in the events of a run.
#[derive(Default)]
pub struct TaskNames {
    seen: BTreeSet<StepNames>,
}

#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "camelCase")]
struct StepNames {
    #[serde(default)]
    task: String,
    #[serde(default)]
    task_run: String,
    #[serde(default)]
    step: String,
}

impl TaskNames {
    /// Records the task and step names of an event. `line` is the event as JSON; its other fields
    /// are ignored.
    pub fn add_event(&mut self, line: &[u8]) {
        self.seen.extend(serde_json::from_slice::<StepNames>(line));
    }

    /// Fails if the run has no task or step with the name that the user has given.
    pub fn check_selection(
        &self,
        run: &str,
        task: Option<&str>,
        step: Option<&str>,
    ) -> Result<(), Failure> {
        let of_task = |place: &&StepNames| {
            task.is_none_or(|task| place.task == task || place.task_run == task)
        };
        if let Some(task) = task
            && !self.seen.iter().any(|place| of_task(&place))
        {
            let known = self.seen.iter().map(|place| place.task.as_str());
            return Err(missing_name(
                &format!("run {run} has no task \"{task}\""),
                task,
                "tasks",
                known,
            ));
        }
        if let Some(step) = step
            && !self.seen.iter().filter(of_task).any(|place| place.step == step)
        {
            let known = self.seen.iter().filter(of_task).map(|place| place.step.as_str());
            let message = format!("run {run} has not started a step \"{step}\"");
            return Err(missing_name(&message, step, "steps", known));
        }
        Ok(())
    }
}

fn missing_name<'a>(
    message: &str,
    name: &str,
    what: &str,
    known: impl Iterator<Item = &'a str>,
) -> Failure {
    let known: BTreeSet<&str> = known.filter(|name| !name.is_empty()).collect();
    let known: Vec<&str> = known.into_iter().collect();
    let failure = Failure::new(Exit::Usage, message);
    match (did_you_mean(name, &known), known.is_empty()) {
        (Some(help), _) => failure.hint(help),
        (None, true) => failure.hint(format!("the run has no {what} yet")),
        (None, false) => failure.hint(format!("its {what}: {}", known.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_tasks_and_steps_are_rejected_with_a_hint() {
        let mut names = TaskNames::default();
        names.add_event(
            br#"{"kind":"step-start","task":"build","taskRun":"r-build","step":"compile"}"#,
        );
        names.add_event(br#"{"kind":"step-start","task":"test","taskRun":"r-test","step":"unit"}"#);
        for (task, step, hint) in [
            (Some("deploy"), None, Some("its tasks: build, test")),
            (Some("buil"), None, Some("did you mean \"build\"?")),
            (Some("build"), Some("unit"), Some("its steps: compile")),
            (None, Some("units"), Some("did you mean \"unit\"?")),
            (Some("r-test"), Some("unit"), None),
            (None, None, None),
        ] {
            let told =
                names.check_selection("r", task, step).err().and_then(|failure| failure.hint);
            assert_eq!(told.as_deref(), hint, "{task:?} {step:?}");
        }
    }
}
