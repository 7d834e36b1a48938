//! Selects the step of a run in whose environment `tenon shell` opens a shell.

use std::fmt;

use tenon_client::Client;
use tenon_common::ended_run::{objects_from_yaml, status_of, task_runs};
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{GetRunObjectsRequest, Run};
use tenon_task::shell::ShellRequest;
use tenon_tekton::Object;
use tenon_tekton::v1::{StepState, TaskRun, TaskRunStatus};

use crate::args::ShellArgs;

/// The label of a TaskRun that contains the name of its task in the Pipeline.
const PIPELINE_TASK_LABEL: &str = "tekton.dev/pipelineTask";

/// The step in whose environment a shell is opened.
pub struct SelectedStep<'a> {
    pub task_run: &'a TaskRun,
    /// The name of the task in its Pipeline.
    pub task: &'a str,
    /// The number of the task attempt that the step belongs to, starting at 1. Each retry is a new
    /// attempt.
    pub attempt: u32,
    pub step: String,
    /// The exit code with which the step has ended. `None` if the step did not run.
    exit_code: Option<i32>,
}

impl<'a> SelectedStep<'a> {
    /// Selects the latest attempt of a running TaskRun that has breakpoints. Returns `None` if it
    /// has no breakpoints.
    ///
    /// The step name may be left empty, because the agent knows which step is paused.
    pub fn at_breakpoint(objects: &'a [Object], args: &ShellArgs) -> Option<SelectedStep<'a>> {
        let task_run = task_runs(objects).next()?;
        task_run.spec.debug.as_ref()?;
        let earlier = task_run.status.as_ref().map_or(0, |status| status.retries_status.len());
        let attempt = u32::try_from(earlier + 1).unwrap_or(u32::MAX);
        let (task, step) = (task_name(task_run), args.step.clone().unwrap_or_default());
        Some(SelectedStep { task_run, task, attempt, step, exit_code: None })
    }

    /// Describes the step for error messages.
    pub fn name(&self) -> String {
        match self.step.as_str() {
            "" => format!("a step of {}", self.task),
            step => format!("step {step} of {}", self.task),
        }
    }

    /// Tells the user which step was selected, if the shell is interactive.
    pub fn print_selection(&self, order: &ShellRequest) {
        if order.terminal.is_some() || order.command.is_empty() {
            terminal::note(&self.to_string());
        }
    }
}

impl fmt::Display for SelectedStep<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "shell with the environment of step {} of {}", self.step, self.task)?;
        match self.exit_code {
            Some(code) => write!(f, ", which ended with exit code {code}"),
            None => write!(f, ", which did not run"),
        }
    }
}

/// Returns a TaskRun's task name in its Pipeline, or its own name if it is a standalone TaskRun.
fn task_name(task_run: &TaskRun) -> &str {
    let metadata = &task_run.metadata;
    metadata.labels.get(PIPELINE_TASK_LABEL).unwrap_or(&metadata.name)
}

/// Returns the exit code of a step, or `None` if it did not run.
fn step_exit_code(step: &StepState) -> Option<i32> {
    let terminated = step.terminated.as_ref()?;
    let ran = !terminated.container_id.is_empty() && step.termination_reason != "Skipped";
    ran.then_some(terminated.exit_code)
}

/// Returns the step that caused a task attempt to fail, or `None` if the attempt did not fail.
fn find_failed_step(status: &TaskRunStatus) -> Option<&StepState> {
    let counts = |step: &&StepState| {
        let is_other = matches!(&*step.termination_reason, "Continued" | "TaskRunCancelled");
        step_exit_code(step).is_some_and(|code| code != 0) && !is_other
    };
    let has_failed = status.conditions.first().is_some_and(|it| it.status == "False");
    status.steps.iter().find(counts).filter(|_| has_failed)
}

/// Returns the last step that ran in a task attempt, or `None` if no step ran.
fn find_last_step(status: &TaskRunStatus) -> Option<&StepState> {
    status.steps.iter().rfind(|step| step_exit_code(step).is_some())
}

/// Selects the step that the user wants, according to the arguments of `tenon shell`.
pub fn select_step<'a>(
    objects: &'a [Object],
    run: &Run,
    args: &ShellArgs,
) -> Result<SelectedStep<'a>, Failure> {
    let task_run = select_task_run(objects, run, args)?;
    let task = task_name(task_run);
    let tries = task_run.status.as_ref().map_or(0, |status| status.retries_status.len()) + 1;
    let attempt = args.attempt.unwrap_or(u32::try_from(tries).unwrap_or(u32::MAX));
    let status = status_of(task_run, attempt).ok_or_else(|| {
        let message = format!("task {task} has no attempt {attempt}, only {tries}");
        Failure::new(Exit::Usage, message)
    })?;
    let Some(last) = find_last_step(status) else {
        let why = status.conditions.first();
        let why = why.map(|end| tenon_engine::wording::describe(&end.reason, &end.message));
        let message =
            format!("task {task} never started a step: {}", why.unwrap_or_default().trim_end());
        return Err(Failure::new(Exit::Usage, message));
    };
    let step = match &args.step {
        None => find_failed_step(status).unwrap_or(last),
        Some(name) => status.steps.iter().find(|step| step.name == *name).ok_or_else(|| {
            let names: Vec<&str> = status.steps.iter().map(|step| &*step.name).collect();
            Failure::new(Exit::Usage, format!("task {task} has no step {name:?}"))
                .hint(format!("its steps are {}", names.join(", ")))
        })?,
    };
    Ok(SelectedStep {
        task_run,
        task,
        attempt,
        step: step.name.clone(),
        exit_code: step_exit_code(step),
    })
}

fn select_task_run<'a>(
    objects: &'a [Object],
    run: &Run,
    args: &ShellArgs,
) -> Result<&'a TaskRun, Failure> {
    let is_meant = |it: &&TaskRun| match &args.task {
        None => true,
        Some(name) => {
            let reference = it.spec.task_ref.as_ref().filter(|_| run.kind == "TaskRun");
            task_name(it) == name
                || it.metadata.name == *name
                || reference.is_some_and(|reference| reference.name == *name)
        }
    };
    let meant: Vec<&TaskRun> = task_runs(objects).filter(is_meant).collect();
    let has = |it: &&&TaskRun, what: fn(&TaskRunStatus) -> Option<&StepState>| {
        it.status.as_ref().is_some_and(|status| what(status).is_some())
    };
    let chosen = meant.iter().find(|it| has(it, find_failed_step));
    let chosen =
        chosen.or_else(|| meant.iter().rfind(|it| has(it, find_last_step))).or(meant.first());
    chosen.copied().ok_or_else(|| {
        let Some(name) = &args.task else {
            let Run { id, reason, message, .. } = run;
            let message = format!("no task of run {id} has started: {reason}: {message}");
            return Failure::new(Exit::Usage, message);
        };
        let mut names: Vec<&str> = task_runs(objects).map(task_name).collect();
        names.dedup();
        Failure::new(Exit::Usage, format!("no task {name:?} has started in run {}", run.id))
            .hint(format!("started tasks: {}", names.join(", ")))
    })
}

/// Returns the command that opens a shell for the first failed step of a run, or `None` if no step
/// has failed. `run` is the ID or name of the run, and `more` contains additional flags for the
/// command.
pub fn shell_command(objects: &[Object], run: &str, more: &str) -> Option<String> {
    let task_run =
        task_runs(objects).find(|it| it.status.as_ref().and_then(find_failed_step).is_some())?;
    let is_row = |it: &&TaskRun| task_name(it) == task_name(task_run);
    let task = match task_runs(objects).filter(is_row).count() {
        1 => task_name(task_run),
        _ => &task_run.metadata.name,
    };
    Some(format!("tenon shell {run} {task}{more}"))
}

/// Returns the command with which the user can open a shell for the failed step of a run. Returns
/// `None` if no step has failed. `more` contains additional flags for the command.
pub async fn find_shell_command(client: &Client, run: &str, more: &str) -> Option<String> {
    // This is only a suggestion, so errors are ignored.
    shell_command(&load_objects(client, run).await.ok()?, run, more)
}

pub async fn load_objects(client: &Client, run: &str) -> Result<Vec<Object>, Failure> {
    let request = GetRunObjectsRequest { id: run.to_owned() };
    let yaml = client.get_run_objects(request).await?.yaml;
    objects_from_yaml(&yaml).map_err(|error| Failure::new(Exit::Internal, error))
}
