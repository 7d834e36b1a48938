//! The command `enter`. It runs a command inside a container that `launch` has created. The agent
//! uses it for probes and hooks. The command has the same user and permissions as process 1 of the
//! container.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};

use tenon_entrypoint::Launch;

use super::{close_inherited_files, identity, namespaces, read_request, sealed, subgroups};

/// Runs a command in an existing container with the current environment, and returns its exit code.
///
/// `launcher` identifies the container's launcher process, in the form `PID:START_TIME`. Standard
/// input must begin with the container's original launch request. The remaining input is passed to
/// the command.
pub fn enter(
    launcher: &OsStr,
    program: OsString,
    arguments: impl Iterator<Item = OsString>,
) -> ExitCode {
    let mut command = Command::new(program);
    command.args(arguments);
    match run_in_container(&launcher.to_string_lossy(), &mut command) {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("cannot run a command in the container: {error}");
            ExitCode::from(126)
        }
    }
}

fn run_in_container(launcher: &str, command: &mut Command) -> io::Result<u8> {
    sealed::restart_from_copy()?;
    // The input is read without a buffer, so that the command receives all following bytes.
    let mut input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let launch = read_request(&mut input, Launch::decode).map_err(io::Error::other)?;
    close_inherited_files();
    if let Some(image) = &launch.image {
        subgroups::join_running(image)?;
        let defaults = launch.env.iter().filter(|(name, _)| std::env::var_os(name).is_none());
        command.envs(defaults.cloned());
    }
    namespaces::join_container(launcher)?;
    std::env::set_current_dir(if launch.image.is_some() { &launch.cwd } else { "/" })?;
    identity::become_user(&launch).map_err(io::Error::other)?;
    // SAFETY: prctl does not access memory here, and this program has only one thread.
    unsafe {
        // Processes of the container must not inspect the command before it was executed.
        libc::prctl(libc::PR_SET_DUMPABLE, 0, 0, 0, 0);
        command.pre_exec(|| identity::end_with_parent().map_err(io::Error::other));
    }
    Ok(command.status()?.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(255))
}
