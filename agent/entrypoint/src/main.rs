//! The program that Tenon adds to each container. It has these subcommands:
//!
//! - `run SPEC` runs a step or sidecar and records its output.
//! - `shell` runs an interactive command in the environment of a step.
//! - `pause` keeps a container running. `pin` first checks the mounts of the container.
//! - `launch` creates a container from namespaces, without a container engine. `enter` runs a
//!   command in it. `sandbox` creates the namespaces that several containers share.
//! - `purge` deletes the content of directories in which steps of another user worked.
//! - `lend` gives steps of other users access to a directory. `take-back` makes the user the owner
//!   of the new files. `share` makes a claim usable for another backend. `take-directories` lets
//!   the user change the entries of some directories.
//! - `cache` records and restores the owners and times of files in cached directories.
//! - `fs-group` gives the files of a volume to a group.
//! - `resolve` tests whether a host name can be resolved.
//! - `kill-all` kills all processes of its own container, and `kill-container` those of another.
//! - `relay`, `ask` and `connect` act for an agent that shares neither files nor a network with the
//!   Docker daemon.
//!
//! The program usually is process 1 of its container. It is a static program and needs no files of
//! the image. It waits for events instead of polling where possible, and never discards output.

#![allow(unsafe_code, reason = "the entrypoint forks, handles signals and creates namespaces")]

mod cached_files;
mod copy_claim;
mod launcher;
mod lend;
mod pause;
mod purge;
mod relay_server;
mod resolve;
mod resource_limits;
mod run;
mod sys;
mod tty;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use tenon_entrypoint::{container_processes, pinned};

/// The name of the PID namespace in which the processes of the host run. Its number is a constant
/// of the kernel.
const HOST_PID_NAMESPACE: &str = "pid:[4026531836]";

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    let subcommand = arguments.next().unwrap_or_default();
    if subcommand == "run" || subcommand == "shell" {
        sys::clear_ambient_capabilities();
    }
    match (subcommand.to_str(), arguments.next(), arguments.next()) {
        (Some("run"), Some(spec), None) => run::run(spec.as_ref()),
        (Some("shell"), Some(spec), Some(input)) => {
            run::shell(spec.as_ref(), &input.to_string_lossy(), arguments.next().as_deref())
        }
        (Some("pause"), None, None) => pause::pause(None),
        (Some("pause"), Some(seconds), None) => match seconds.to_string_lossy().parse() {
            Ok(seconds) => pause::pause(Some(Duration::from_secs(seconds))),
            Err(_) => usage(),
        },
        (Some("pin"), Some(first), second) => {
            pin([first].into_iter().chain(second).chain(arguments))
        }
        (Some("launch"), sandbox, None) => launcher::launch(sandbox.as_deref()),
        (Some("sandbox"), None, None) => launcher::sandbox(),
        (Some("relay"), None, None) => relay_server::relay(),
        (Some("ask"), Some(host), Some(port)) => {
            relay_server::ask(&host.to_string_lossy(), &port.to_string_lossy())
        }
        (Some("connect"), Some(host), Some(port)) => {
            relay_server::connect(&host.to_string_lossy(), &port.to_string_lossy())
        }
        (Some("enter"), Some(keeper), Some(program)) => {
            launcher::enter(&keeper, program, arguments)
        }
        (Some("purge"), Some(first), second) => {
            purge::purge([first].into_iter().chain(second).chain(arguments))
        }
        (Some("lend"), Some(directory), Some(note)) => {
            lend::lend(directory.as_ref(), note.as_ref())
        }
        (Some("take-back"), Some(directory), Some(note)) => {
            lend::take_back(directory.as_ref(), note.as_ref())
        }
        (Some("open-private"), Some(directory), Some(note)) => {
            lend::open_private(directory.as_ref(), note.as_ref())
        }
        (Some("close-private"), Some(directory), Some(note)) => {
            lend::close_private(directory.as_ref(), note.as_ref())
        }
        (Some("take-directories"), Some(directory), Some(note)) => {
            lend::take_directories(directory.as_ref(), note.as_ref())
        }
        (Some("cache"), Some(directory), Some(job)) => {
            cached_files::run(directory.as_ref(), job.as_ref())
        }
        (Some("share"), Some(directory), Some(note)) => {
            lend::share(directory.as_ref(), note.as_ref())
        }
        (Some("fs-group"), Some(group), Some(directory)) => match group.to_string_lossy().parse() {
            Ok(group) => fs_group(directory.as_ref(), group, arguments.any(|it| it == "read-only")),
            Err(_) => usage(),
        },
        (Some("resolve"), Some(name), None) => resolve::resolve(&name.to_string_lossy()),
        (Some("kill-all"), None, None) => kill_all(),
        (Some("kill-container"), Some(id), None) => kill_container(&id.to_string_lossy()),
        _ => usage(),
    }
}

fn usage() -> ExitCode {
    eprintln!(
        "usage: tenon-entrypoint run SPEC | shell SPEC INPUT [COLUMNSxROWS] | pause [SECONDS] | \
         pin PATH... | launch [PID:START] | sandbox | enter PID:START COMMAND... | purge DIR... | \
         lend DIR NOTE | take-back DIR NOTE | fs-group GID DIR [read-only] | kill-all | relay | \
         ask HOST PORT | connect HOST PORT | share DIR NOTE | resolve NAME | \
         open-private DIR NOTE | close-private DIR NOTE | \
         take-directories DIR NOTE | cache DIR JOB | kill-container ID"
    );
    ExitCode::from(2)
}

/// Checks the mounts of this container (see [`pinned`]), prints the result as one line, and then
/// keeps the mounts alive.
fn pin(paths: impl Iterator<Item = OsString>) -> ExitCode {
    let check = |(number, path): (usize, OsString)| {
        let (mounted, root) = (pinned::pinned_path(number), pinned::root_path(number));
        pinned::check(mounted.as_ref(), root.as_ref(), path.as_ref())
    };
    match paths.enumerate().try_for_each(check) {
        Ok(()) => {
            println!("{}", pinned::CONFIRMED);
            pause::pause(None)
        }
        Err(error) => {
            println!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn fs_group(directory: &Path, group: u32, read_only: bool) -> ExitCode {
    match tenon_entrypoint::fs_group::give_to_group(directory, group, read_only) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{}: {error}", directory.display());
            ExitCode::FAILURE
        }
    }
}

/// Kills every process in the container except the current process and PID 1. Only its parent can
/// kill PID 1.
fn kill_all() -> ExitCode {
    // Outside of a container, this would kill all processes of the machine.
    let own = std::fs::read_link("/proc/self/ns/pid");
    if own.is_ok_and(|own| own.as_os_str() == HOST_PID_NAMESPACE) {
        eprintln!("tenon-entrypoint: kill-all can only be used in a container");
        return ExitCode::FAILURE;
    }
    // SAFETY: kill does not access memory.
    match unsafe { libc::kill(-1, libc::SIGKILL) } {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}

/// Kills every process of a container. `id` must be the full container ID, not its short form.
fn kill_container(id: &str) -> ExitCode {
    const ID_LENGTH: usize = 64;
    // A short ID could also match the cgroup of an unrelated process.
    if id.len() != ID_LENGTH {
        return usage();
    }
    let inside =
        container_processes::all().filter(|&pid| container_processes::is_inside(pid, &[id]));
    for pid in inside.filter_map(|pid| i32::try_from(pid).ok()) {
        // SAFETY: kill does not access memory.
        unsafe { libc::kill(pid, libc::SIGKILL) };
    }
    ExitCode::SUCCESS
}
