//! Runs a step: waits for the previous steps, runs the command, writes the results, and starts the
//! next step. [`Outcome`] contains the rules for the result.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tenon_entrypoint::frame::{Ended, Ending, Frame};
use tenon_entrypoint::step_files::NOT_A_FILE;
use tenon_entrypoint::{Spec, When, WhenOperator, signal};

use super::Context;
use super::artifacts;
use super::breakpoint;
use super::command::{self, Command};
use super::credentials;
use super::gate::{self, Gate, directory_of};
use super::outcome::{CommandResult, Outcome};
use super::record::{RETRY_INTERVAL, Record, is_disk_full};
use super::results::Results;
use super::substitute::{StepResults, mentions_step_results};
use super::supervise::{self, Limits};
use super::usage;
use crate::sys::{self, Exit};

/// A sample start time in Tekton's format. It is a placeholder for calculating the size of the
/// termination message, so only its length matters.
const STARTED_AT: &str = "2006-01-02T15:04:05.000Z";
/// The error message for a step that the user chose to fail at a breakpoint, before its command
/// ran.
const BREAKPOINT_FAIL_MESSAGE: &str =
    "Skipping execute step script because before step breakpoint fail-continue";
/// Maximum time for which an ended step waits for free disk space to write its results.
const FULL_DISK_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs a step in this container, and returns the exit code of the container.
pub fn run(mut spec: Spec, context: &mut Context) -> i32 {
    if context.is_stopped {
        return stopped(&spec, context);
    }
    let mut env = Command::environment(&spec);
    let mut warnings = Vec::new();
    if let Err(why) = prepare(&spec) {
        return fail(&spec, context, sys::now_ms(), &why);
    }
    if !spec.credentials.is_empty() {
        warnings = credentials::install(&spec, &env);
    }

    let gate = gate::wait_for_all(&spec.wait_files, &context.signals);
    let mut started_ms = sys::now_ms();
    match gate {
        Ok(Gate::Open) => {}
        Ok(Gate::Failed) if spec.breaks_on_failure => {}
        Ok(Gate::Failed) if spec.runs_after_failure => {
            context.follows_failure = true;
            env.insert("TENON_JOB_FAILED".into(), "true".into());
        }
        Ok(Gate::Failed) => {
            return never_ran(
                &spec,
                context,
                Ending::Skipped,
                1,
                "Skipping step because a previous step failed",
            );
        }
        Ok(Gate::Stopped) => return stopped(&spec, context),
        Err(why) => return fail(&spec, context, started_ms, &why),
    }
    if spec.breaks_before {
        context.record.begin(started_ms);
        let decision = breakpoint::before(&spec, context);
        started_ms = sys::now_ms();
        match decision {
            Ok(Gate::Open) => {}
            Ok(Gate::Failed) => {
                let mut message = BREAKPOINT_FAIL_MESSAGE.to_owned();
                context.record.log(&message);
                let outcome = Outcome::from_result(CommandResult::NotStarted, spec.on_error);
                return finish(&spec, context, outcome, started_ms, &mut message);
            }
            Ok(Gate::Stopped) => return stopped(&spec, context),
            Err(why) => return fail(&spec, context, started_ms, &why),
        }
    }
    if spec.no_network
        && let Err(error) = sys::leave_network()
    {
        let why = format!(
            "cannot isolate the hermetic step from the network; use the Docker backend: {}",
            sys::describe_error(&error)
        );
        return fail(&spec, context, started_ms, &why);
    }
    if spec.timeout_nanos < 0 {
        return fail(&spec, context, started_ms, "negative timeout specified");
    }

    let mut when = std::mem::take(&mut spec.when);
    let mut argv = std::mem::take(&mut spec.argv);
    let has_variables = env.values().any(|value| mentions_step_results(value))
        || argv.iter().any(|argument| mentions_step_results(argument.as_ref()))
        || !when.is_empty()
        || spec.script_has_artifacts;
    if has_variables {
        let results =
            StepResults { steps_dir: spec.steps_dir.as_ref(), is_confined: spec.is_native };
        if let Err(why) = results.apply(&mut env, &mut when, &mut argv) {
            warnings.push(format!("Error while substituting step results: {why}"));
        }
        if let Err(why) = replace_artifacts(&spec, &results, &mut env, &mut argv) {
            warnings.push(format!("Error while substituting step artifacts: {why}"));
        }
    }
    let is_refused = warnings.iter().any(|warning| warning.ends_with(NOT_A_FILE));
    let texts = when.iter().flat_map(|it| it.values.iter().chain([&it.input, &it.cel]));
    let has_references = texts.map(AsRef::as_ref).any(mentions_step_results);
    if is_refused && has_references {
        // These conditions lack their values, so they must not skip the step.
        when.clear();
    }
    match evaluate_when(&when) {
        Ok(true) => {}
        Ok(false) => {
            let message = "Step was skipped due to when expressions were evaluated to false.";
            return never_ran(&spec, context, Ending::Skipped, 0, message);
        }
        Err(why) => return fail(&spec, context, started_ms, &why),
    }

    context.record.begin(started_ms);
    for warning in warnings {
        context.record.log(&warning);
    }
    let mut was_stopped = false;
    let (result, message) = if is_refused {
        (CommandResult::Ended(Exit::Code(1)), None)
    } else {
        run_command(&Command { argv, env }, &spec, context, &mut was_stopped)
    };
    let mut message = message.unwrap_or_default();
    if !message.is_empty() {
        context.record.log(&message);
    }
    // As in Tekton, the exit code does not show the signal.
    if let (CommandResult::Ended(Exit::Signal(number)), false) = (result, was_stopped) {
        message = format!("killed by {}", signal::describe(number));
    }
    let mut outcome = Outcome::from_result(result, spec.on_error);
    context.is_stopped |= was_stopped;
    let is_skipped = spec.skip_file.as_ref().is_some_and(|file| std::fs::remove_file(file).is_ok());
    if is_skipped && outcome.ending == Ending::Completed {
        outcome.ending = Ending::Skipped;
    }
    let has_failed = outcome.shown_exit_code != 0
        && !matches!(result, CommandResult::TimedOut | CommandResult::Cancelled);
    if spec.breaks_on_failure && has_failed && !was_stopped {
        match breakpoint::after_failure(&spec, context, outcome.shown_exit_code) {
            Ok(decided) => outcome = decided,
            Err(why) => return fail(&spec, context, started_ms, &why),
        }
        message.clear();
    }
    finish(&spec, context, outcome, started_ms, &mut message)
}

fn run_command(
    command: &Command,
    spec: &Spec,
    context: &mut Context,
    was_stopped: &mut bool,
) -> (CommandResult, Option<String>) {
    let not_started =
        |why: &str| (CommandResult::NotStarted, Some(format!("Error executing command: {why}")));
    if let Err(why) = command::prepare_process(spec) {
        return not_started(&why);
    }
    if command.argv.is_empty() {
        return (CommandResult::Ended(Exit::Code(0)), None);
    }
    let limits = Limits {
        timeout: u64::try_from(spec.timeout_nanos)
            .ok()
            .filter(|&n| n > 0)
            .map(Duration::from_nanos),
        cancel_file: spec.cancel_file.as_deref().map(Path::new),
    };
    let finished = supervise::run(command, spec, &limits, context);
    *was_stopped = finished.as_ref().is_ok_and(|finished| finished.was_stopped);
    match finished {
        Err(why) => not_started(&why),
        Ok(finished) if finished.cancelled => (CommandResult::Cancelled, None),
        Ok(finished) if finished.timed_out => (CommandResult::TimedOut, None),
        Ok(finished) => match finished.copy_error {
            Some(why) if finished.exit == Exit::Code(0) => not_started(&why),
            _ => (CommandResult::Ended(finished.exit), command.explain_exit(finished.exit)),
        },
    }
}

/// Replaces references to artifacts of earlier steps in the environment, the command and the script
/// of a step.
fn replace_artifacts(
    spec: &Spec,
    steps: &StepResults<'_>,
    env: &mut BTreeMap<OsString, OsString>,
    argv: &mut [String],
) -> Result<(), String> {
    for value in env.values_mut() {
        if let Some(text) = value.to_str().filter(|text| artifacts::has_references(text)) {
            *value = artifacts::replace_references(text, steps)?.into();
        }
    }
    for argument in argv.iter_mut().filter(|argument| artifacts::has_references(argument)) {
        *argument = artifacts::replace_references(argument, steps)?;
    }
    if let (true, Some(script), Some(own)) =
        (spec.script_has_artifacts, argv.first_mut(), &spec.metadata_dir)
    {
        *script = artifacts::fill_script(script, steps, &Path::new(own).join("script"))?;
    }
    Ok(())
}

/// Returns whether all `when` expressions of a step are true, so that the step runs.
fn evaluate_when(when: &[When]) -> Result<bool, String> {
    for when in when {
        if !when.cel.is_empty() {
            if !tenon_expression::is_true(&when.cel).map_err(|error| error.to_string())? {
                return Ok(false);
            }
            continue;
        }
        let found = when.values.contains(&when.input);
        if found != (when.operator == WhenOperator::In) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn prepare(spec: &Spec) -> Result<(), String> {
    let Some(metadata) = spec.metadata_dir.as_deref() else {
        return Ok(());
    };
    for name in ["results", "artifacts"] {
        let path = Path::new(metadata).join(name);
        DirBuilder::new()
            .recursive(true)
            .mode(0o777)
            .create(&path)
            .map_err(|e| format!("mkdir {}: {}", path.display(), sys::describe_error(&e)))?;
    }
    Ok(())
}

/// Ends a step that cannot run because of an error. The exit code is 1, and the setting `onError`
/// does not apply.
fn fail(spec: &Spec, context: &mut Context, started_ms: i64, why: &str) -> i32 {
    let mut message = format!("Error executing command: {why}");
    context.record.begin(started_ms);
    context.record.log(&message);
    finish(
        spec,
        context,
        Outcome::from_result(CommandResult::NotStarted, spec.on_error),
        started_ms,
        &mut message,
    )
}

fn stopped(spec: &Spec, context: &mut Context) -> i32 {
    context.is_stopped = true;
    let message = "Stopped before it began";
    never_ran(spec, context, Ending::Cancelled, 128 + libc::SIGTERM, message)
}

/// Finishes a step whose command never started. No results are written. The reason is stored only
/// in the final frame of the record file.
fn never_ran(spec: &Spec, context: &mut Context, ending: Ending, exit_code: i32, why: &str) -> i32 {
    let runs_next_steps = exit_code == 0;
    if context.outputs.is_some() && !context.has_later_steps {
        // The processes of earlier steps must not change the files that the agent now collects.
        usage::end_children();
    }
    let now = sys::now_ms();
    let ended = Ended {
        exit_code,
        ending,
        started_ms: now,
        message: why.to_owned(),
        external_stop_ms: context.find_external_stop_ms(spec),
        ..Ended::default()
    };
    if runs_next_steps {
        write_exit_code(spec, "0", &context.record).unwrap_or_else(|why| context.record.log(&why));
    }
    context.record.write(&Frame::Ended { time_ms: now, ended });
    write_post_file(spec, runs_next_steps, context)
        .unwrap_or_else(|why| eprintln!("tenon-entrypoint: {why}"));
    exit_code
}

/// Ends a step: writes its exit code and its results, and then creates the file that lets the next
/// step start.
fn finish(
    spec: &Spec,
    context: &mut Context,
    outcome: Outcome,
    started_ms: i64,
    message: &mut String,
) -> i32 {
    let Outcome {
        mut ending,
        runs_next_steps,
        exit_code_file,
        mut shown_exit_code,
        mut container_exit_code,
    } = outcome;
    let mut set_error = |why: String, record: &mut super::Record| {
        record.log(&why);
        if !matches!(ending, Ending::TimeoutExceeded | Ending::Cancelled) {
            ending = Ending::Error;
        }
        shown_exit_code = 1;
        container_exit_code = 1;
        *message = why;
    };
    if let Some(code) = &exit_code_file
        && let Err(why) = write_exit_code(spec, code, &context.record)
    {
        set_error(why, &mut context.record);
    }
    let mut internal = vec![("StartedAt", STARTED_AT)];
    match outcome.ending {
        Ending::TimeoutExceeded => internal.push(("Reason", "TimeoutExceeded")),
        Ending::Cancelled => internal.push(("Reason", "Cancelled")),
        Ending::Continued => {
            internal.push(("ExitCode", exit_code_file.as_deref().unwrap_or_default()));
        }
        _ => {}
    }
    let (results, failure) = Results::read(spec, &internal);
    if let Some(failure) = failure {
        set_error(failure.message(), &mut context.record);
    }
    let ended = Ended {
        exit_code: shown_exit_code,
        ending,
        started_ms,
        task_results: results.task,
        step_results: results.step,
        step_artifacts: results.step_artifacts,
        task_artifacts: results.task_artifacts,
        message: std::mem::take(message),
        usage: usage::step_usage(spec.own_cgroup, context),
        oom_killed: usage::has_new_oom_kill(spec.own_cgroup, context),
        external_stop_ms: context.find_external_stop_ms(spec),
    };
    // The next step must not build on unfinished work, even if the command has exited with 0.
    let runs_next_steps = runs_next_steps && ended.external_stop_ms.is_none();
    context.record.write(&Frame::Ended { time_ms: sys::now_ms(), ended });
    if let Err(why) = write_post_file(spec, runs_next_steps, context) {
        eprintln!("tenon-entrypoint: {why}");
        return 1;
    }
    container_exit_code
}

fn write_exit_code(spec: &Spec, code: &str, record: &Record) -> Result<(), String> {
    match &spec.metadata_dir {
        Some(directory) => write_file(&Path::new(directory).join("exitCode"), code, record),
        None => Ok(()),
    }
}

fn write_post_file(spec: &Spec, runs_next_steps: bool, context: &Context) -> Result<(), String> {
    let record = &context.record;
    let runs_next_steps = runs_next_steps && !context.follows_failure;
    match &spec.post_file {
        Some(file) if runs_next_steps => write_file(Path::new(file), "", record),
        Some(file) => write_file(&PathBuf::from(format!("{file}.err")), "", record),
        None => Ok(()),
    }
}

/// Writes one of the files that record how the step finished. If the disk is full, waits for free
/// space. The wait has a timeout, because a finished step can no longer be cancelled.
fn write_file(path: &Path, contents: &str, record: &Record) -> Result<(), String> {
    let until = Instant::now() + FULL_DISK_TIMEOUT;
    let write = || -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o777).create(directory_of(path))?;
        File::create(path)?.write_all(contents.as_bytes())
    };
    loop {
        match write() {
            Ok(()) => return Ok(()),
            Err(error) if is_disk_full(&error) && Instant::now() < until => {
                record.touch();
                sys::sleep(RETRY_INTERVAL);
            }
            Err(error) => {
                return Err(format!(
                    "Creating {:?}: {}",
                    path.display(),
                    sys::describe_error(&error)
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn when(input: &str, operator: WhenOperator, values: &[&str]) -> When {
        When {
            input: input.into(),
            operator,
            values: values.iter().map(ToString::to_string).collect(),
            cel: String::new(),
        }
    }

    #[test]
    fn all_when_expressions_must_be_true() {
        use WhenOperator::{In, NotIn};
        let cases: &[(&[When], bool)] = &[
            (&[], true),
            (&[when("a", In, &["a", "b"])], true),
            (&[when("a", In, &["b"])], false),
            (&[when("a", In, &[])], false),
            (&[when("a", NotIn, &["b"])], true),
            (&[when("a", NotIn, &["a"])], false),
            (&[when("a", In, &["a"]), when("a", NotIn, &["a"])], false),
        ];
        for (when, want) in cases {
            assert_eq!(evaluate_when(when), Ok(*want), "{when:?}");
        }
        let cel = |text: &str| [When { cel: text.into(), ..When::default() }];
        assert_eq!(evaluate_when(&cel("'a' == 'a'")), Ok(true));
        assert_eq!(evaluate_when(&cel("'a' == 'b'")), Ok(false));
        assert!(evaluate_when(&cel("a")).unwrap_err().contains("undeclared reference"));
    }
}
