//! Separates the errors of native steps that the machine has caused from those of the task.
//!
//! A native step reports the cause with its exit code. The agent then ends the attempt as an
//! infrastructure failure, so that it can start again elsewhere.

use tenon_entrypoint::frame::{Ended, Ending};
use tenon_steps::Error;
use tenon_tekton::pod::NATIVE_PROGRAM;

use crate::codes;
use crate::failure::Failure;
use crate::pod::ContainerPlan;

/// The exit code of a native step that has failed because of its task.
const EXIT_FAILED: u8 = 1;
/// The exit code if a program of the machine is missing or cannot run (`EX_UNAVAILABLE`).
const EXIT_MACHINE: u8 = 69;
/// The exit code if a disk is full (`EX_IOERR`).
const EXIT_DISK_FULL: u8 = 74;
/// The exit code of the dynamic loader if a library is missing.
const EXIT_LOADER: u8 = 127;

/// The errors of the operating system for a full disk.
const DISK_FULL_ERRORS: [&str; 3] =
    ["No space left on device", "Disk quota exceeded", "Quota exceeded (os error"];
/// The errors of Git and the operating system for a damaged disk or installation.
const MACHINE_ERRORS: [&str; 7] = [
    "Input/output error",
    "error while loading shared libraries",
    "is not a git command",
    "nable to find remote helper",
    "cannot run ssh",
    "ssh: not found",
    "ssh: command not found",
];
/// The codes of errors that quote the operating system or Git. Others can quote the task or a server.
const QUOTING_CODES: [&str; 5] = [
    codes::STEP_ARCHIVE,
    codes::STEP_FILE,
    codes::STEP_GIT,
    codes::STEP_RESULT,
    codes::STEP_UNREACHABLE,
];

/// Returns the exit code of a native step that has ended with this error.
pub(super) fn exit_code(error: &Error) -> u8 {
    // Git marks the messages of a server with this prefix.
    let is_local = QUOTING_CODES.contains(&error.code) && !error.message.contains("remote: ");
    let mentions =
        |texts: &[&str]| is_local && texts.iter().any(|text| error.message.contains(text));
    if mentions(&DISK_FULL_ERRORS) {
        EXIT_DISK_FULL
    } else if [codes::STEP_PROGRAM, codes::STEP_UNKNOWN].contains(&error.code)
        || mentions(&MACHINE_ERRORS)
    {
        EXIT_MACHINE
    } else {
        EXIT_FAILED
    }
}

/// Returns whether the machine has caused an error.
pub(super) fn is_of_machine(error: &Error) -> bool {
    exit_code(error) != EXIT_FAILED
}

/// Returns the failure of the attempt if the machine has made a native step fail. `last_line` is
/// the end of the step's output.
pub(crate) fn find_failure(
    plan: &ContainerPlan,
    ended: &Ended,
    last_line: &str,
) -> Option<Failure> {
    if !plan.is_native() || !matches!(ended.ending, Ending::Error | Ending::Continued) {
        return None;
    }
    let cannot_start = ended.message.contains(&format!("fork/exec {NATIVE_PROGRAM}: "))
        && !ended.message.contains("argument list too long");
    // The task itself has chosen the size of such a volume.
    let has_limited_volume = plan.binds.iter().any(|bind| bind.size_limit.is_some());
    let reason = match u8::try_from(ended.exit_code) {
        Ok(EXIT_DISK_FULL) if !has_limited_volume => codes::INFRA_DISK_FULL,
        Ok(EXIT_MACHINE | EXIT_LOADER) => codes::INFRA_NATIVE_STEP,
        _ if cannot_start => codes::INFRA_NATIVE_STEP,
        _ => return None,
    };
    let message =
        format!("the native step {:?} cannot run on this machine: {last_line}", plan.name);
    Some(Failure::Infra { reason, message })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_of_the_machine_get_special_exit_codes() {
        for (code, message, expected) in [
            (codes::STEP_PROGRAM, "cannot run git", EXIT_MACHINE),
            (codes::STEP_UNREACHABLE, "git: 'remote-https' is not a git command", EXIT_MACHINE),
            (codes::STEP_UNREACHABLE, "write error: No space left on device", EXIT_DISK_FULL),
            (codes::STEP_FILE, "a.txt: No space left on device (os error 28)", EXIT_DISK_FULL),
            (codes::STEP_UNREACHABLE, "remote: No space left on device", EXIT_FAILED),
            (codes::STEP_FAIL, "No space left on device", EXIT_FAILED),
            (codes::STEP_FILE, "a.txt: Read-only file system (os error 30)", EXIT_FAILED),
            (codes::STEP_MISSING, "couldn't find remote ref", EXIT_FAILED),
        ] {
            assert_eq!(exit_code(&Error::new(code, message)), expected, "{message}");
        }
    }
}
