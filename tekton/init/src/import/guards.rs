//! Turns the condition of a job into `when` expressions, so that a job that does not run is shown as
//! skipped.

use std::collections::BTreeSet;

use crate::pipeline::{Task, VARIABLE_MARK, When, param_reference, reserve_name};

/// The result of a task that evaluates a condition. Its value is `true` or `false`.
pub const RESULT: &str = "holds";

/// A condition that is evaluated in each run.
#[derive(Debug)]
pub enum Guard {
    /// The job is skipped for these values of the param `trigger-event`.
    ExceptEvents(Vec<String>),
    /// The job only runs for these values of the param `trigger-target-branch`, and never for a pull
    /// request.
    Targets(Vec<String>),
    /// The job is skipped if the param with this name is `false`. The task then runs instead.
    Param(String, Option<Box<Task>>),
    /// This task evaluates the condition, because Tekton's `when` can only compare texts.
    Computed(Box<Task>),
}

impl Guard {
    /// Adds the condition to a task. Returns the task that must run before it, if there is one.
    pub fn apply(&self, task: &mut Task, used_names: &mut BTreeSet<String>) -> Option<Task> {
        let template = match self {
            Guard::Computed(template) => template,
            Guard::Targets(targets) => {
                let input = param_reference("trigger-target-branch");
                task.when.push(When::In { input, values: targets.clone() });
                return Guard::ExceptEvents(vec!["pull_request".to_owned()])
                    .apply(task, used_names);
            }
            Guard::Param(name, replacement) => {
                let (input, values) = (param_reference(name), vec!["false".to_owned()]);
                task.when.push(When::NotIn { input: input.clone(), values: values.clone() });
                let template = replacement.as_ref().filter(|_| !task.is_disabled)?;
                let name = reserve_name(&format!("{}-skipped", task.name), used_names);
                return Some(Task {
                    run_after: std::mem::replace(&mut task.run_after, vec![name.clone()]),
                    name,
                    when: vec![When::In { input, values }],
                    is_secondary: true,
                    ..Task::clone(template)
                });
            }
            Guard::ExceptEvents(events) => {
                let input = param_reference("trigger-event");
                task.when.push(When::NotIn { input, values: events.clone() });
                return None;
            }
        };
        // Without its result, Tekton would also skip all later tasks, so it has no other conditions.
        let mut evaluation = Task {
            name: reserve_name(&format!("{}-if", task.name), used_names),
            comments: vec![format!("Decides whether {} runs.", task.name)],
            run_after: task.run_after.clone(),
            results: vec![RESULT],
            is_secondary: true,
            ..Task::clone(template)
        };
        if task.is_disabled {
            let values = vec![param_reference("enable[*]")];
            evaluation.when.push(When::In { input: task.name.clone(), values });
        }
        let input = format!("{VARIABLE_MARK}(tasks.{}.results.{RESULT})", evaluation.name);
        task.when.push(When::In { input, values: vec!["true".to_owned()] });
        Some(evaluation)
    }
}
