//! Breakpoints, at which a step waits before its command or after a failure until the user decides
//! how to continue.

use std::fs;
use std::path::Path;

use tenon_entrypoint::breakpoint::{BreakpointKind, HELD};
use tenon_entrypoint::{OnError, Spec, WaitFile};

use super::Context;
use super::gate::{self, Gate, directory_of};
use super::outcome::{CommandResult, Outcome};
use crate::sys::{self, Exit};

/// Pauses a step before its command runs, until the user resumes it. Returns whether the step may
/// start.
pub fn before(spec: &Spec, context: &mut Context) -> Result<Gate, String> {
    wait_for_decision(spec, context, BreakpointKind::Before)
}

/// Pauses a step after its command has failed, until the user decides how to continue. Returns the
/// step's outcome. The user's decision overrides the step's configured failure handling.
pub fn after_failure(
    spec: &Spec,
    context: &mut Context,
    exit_code: i32,
) -> Result<Outcome, String> {
    let held = BreakpointKind::Failed(exit_code);
    if wait_for_decision(spec, context, held)? != Gate::Open {
        return Ok(Outcome::from_result(CommandResult::Cancelled, OnError::StopAndFail));
    }
    let file = spec.post_file.as_ref().map(|file| format!("{file}{}", held.suffix()));
    let decision = file.and_then(|file| fs::read_to_string(file).ok()).unwrap_or_default();
    let code = decision.trim().parse().unwrap_or(0);
    context.record.log(&format!("Breakpoint exiting with exit code {code}"));
    let outcome =
        Outcome::from_result(CommandResult::Ended(Exit::Code(code)), OnError::StopAndFail);
    Ok(Outcome { exit_code_file: None, ..outcome })
}

fn wait_for_decision(
    spec: &Spec,
    context: &mut Context,
    held: BreakpointKind,
) -> Result<Gate, String> {
    let Some(post_file) = &spec.post_file else { return Ok(Gate::Open) };
    let description =
        if held == BreakpointKind::Before { "debug before step" } else { "debug onFailure" };
    let [resume, fail] = held.releases();
    context.record.log(&format!(
        "{description} breakpoint has taken effect, waiting for user's decision:\n\
         1) continue, use cmd: /tekton/debug/scripts/{}\n\
         2) fail-continue, use cmd: /tekton/debug/scripts/{}\n\
         `tenon shell RUN` opens a shell where these are",
        resume.command, fail.command
    ));
    let state_file = directory_of(Path::new(post_file)).join(HELD);
    if let Err(error) = fs::write(&state_file, held.to_string()) {
        context.record.log(&format!(
            "cannot write {}: {}",
            state_file.display(),
            sys::describe_error(&error)
        ));
    }
    // A shell creates the file before it writes to it.
    let with_content = held != BreakpointKind::Before;
    let file = WaitFile { path: format!("{post_file}{}", held.suffix()), with_content };
    let gate = gate::wait_for_all(&[file], &context.signals);
    let _ = fs::remove_file(&state_file);
    gate
}
