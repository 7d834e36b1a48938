//! The command `launch`. It creates a container without a container engine: it creates the
//! namespaces and the root file system, and then executes the entrypoint as process 1 of a PID
//! namespace.
//!
//! This requires two processes. The outer process waits for the inner one, forwards signals, and
//! kills the inner process on request. If the container must not outlive the agent, the outer
//! process also kills it when its standard input is closed, which happens when the agent ends.
//! Otherwise, it writes the exit code to a file for a later agent.
//!
//! When the inner process ends, the kernel kills all processes of the container and removes its
//! mounts. If the outer process is killed, the inner one is killed as well.

mod attributes;
mod control_groups;
mod detached;
mod enter;
mod host_ports;
mod identity;
mod image_root;
mod image_volumes;
mod inherited;
mod interfaces;
mod kernel_files;
mod mounts;
mod namespaces;
mod sandbox;
mod sealed;
mod shifted_files;
mod subgroups;
mod task_users;
mod unprivileged_host;

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::process::CommandExt;
use std::process::ExitCode;

use tenon_entrypoint::{DecodeError, ImageLaunch, KILL_SIGNAL, Launch, OOM_SCORE_ADJUSTMENT};

use control_groups::ControlGroups;
pub use enter::enter;
use shifted_files::ExposedDirectories;
use unprivileged_host::UnprivilegedHost;

use crate::sys::{self, Exit, PollEntry, Signals};

/// The exit code of the launcher if it cannot create the container. The reason is printed to
/// standard error.
const EXIT_LAUNCH_FAILED: u8 = 125;

/// Creates the container described on standard input, waits for it to exit, and returns its exit
/// code. `sandbox` identifies the process whose namespaces the container joins.
pub fn launch(sandbox: Option<&OsStr>) -> ExitCode {
    exit_code(try_launch(sandbox))
}

/// Creates the namespaces shared by a task's containers, and keeps them alive until this process is
/// stopped.
pub fn sandbox() -> ExitCode {
    exit_code(sandbox::run())
}

fn exit_code(result: Result<u8, String>) -> ExitCode {
    match result {
        Ok(code) => ExitCode::from(code),
        Err(why) => {
            eprintln!("{why}");
            ExitCode::from(EXIT_LAUNCH_FAILED)
        }
    }
}

fn try_launch(sandbox: Option<&OsStr>) -> Result<u8, String> {
    sealed::restart_from_copy().map_err(|e| format!("cannot run the launcher from memory: {e}"))?;
    let mut input = start_session();
    let launch = read_request(&mut input, Launch::decode)?;
    let signals = Signals::take_over().map_err(|e| format!("cannot take over signals: {e}"))?;
    // Open the file now, because its path may refer to another file in the new mount namespace.
    let mut exit_code = launch.outlives.as_deref().map(create_exit_code_file).transpose()?;
    let _image_locks = launch.image.as_ref().map(lock_image).transpose()?;
    let control_groups = launch.image.as_ref().map(ControlGroups::create).transpose()?;
    let joined = sandbox.map_or(Ok(0), |id| namespaces::join_sandbox(&id.to_string_lossy()));
    let joined = joined.map_err(|e| format!("cannot join the namespaces of the task: {e}"))?;
    let exposed = ExposedDirectories::open(&launch);
    if launch.user_namespace {
        namespaces::enter_user(0, 0)?;
    }
    let host = UnprivilegedHost::create(&launch)?;
    namespaces::create(libc::CLONE_NEWPID)?;
    let Some(child) = fork()? else {
        // Only the outer process must notice that the agent closes its end.
        drop((input, exposed));
        let why = become_container(&launch, control_groups.as_ref(), host.as_ref(), joined);
        // The outer process removes the control groups.
        std::mem::forget(control_groups);
        return Err(why);
    };
    let code = supervise(child, exit_code.is_none().then_some(&input), &signals);
    if let Err(error) = exposed.remove_privileges() {
        // The agent may have ended, and `eprintln` would then panic.
        let _ = writeln!(io::stderr(), "cannot remove the setuid bits of new files: {error}");
    }
    launch.image.iter().for_each(subgroups::remove);
    drop(control_groups);
    launch.image.iter().for_each(image_root::remove_work_directory);
    if let Some(file) = &mut exit_code {
        // If the file remains empty, the agent assumes that the container was killed.
        let _ = file.write_all(code.to_string().as_bytes());
    }
    Ok(code)
}

/// Detaches this process into a new session, and returns its standard input. This shields the
/// container from Ctrl-C in the agent's terminal and from the end of the agent's session.
fn start_session() -> File {
    // SAFETY: setsid does not access memory, and no other code of this program uses descriptor 0.
    unsafe {
        libc::setsid();
        File::from(OwnedFd::from_raw_fd(0))
    }
}

/// Creates a child process. Returns its ID in the parent, and `None` in the child.
fn fork() -> Result<Option<i32>, String> {
    // SAFETY: this process has only one thread, so the child process can run any code.
    match unsafe { libc::fork() } {
        -1 => Err(format!("fork: {}", io::Error::last_os_error())),
        0 => Ok(None),
        child => Ok(Some(child)),
    }
}

/// Prevents the deletion of an image until the returned files are closed.
fn lock_image(image: &ImageLaunch) -> Result<Vec<File>, String> {
    let lock = |path: &String| {
        let locked = File::open(path).and_then(|file| file.lock_shared().map(|()| file));
        locked.map_err(|e| format!("cannot lock the image with {path}: {e}"))
    };
    image.lock_files.iter().map(lock).collect()
}

/// Creates the file that will hold the container's exit code. Used for containers that can outlive
/// the agent.
fn create_exit_code_file(path: &str) -> Result<File, String> {
    File::create(path).map_err(|e| format!("cannot write {path}: {e}"))
}

/// Reads a length-prefixed request from the agent.
fn read_request<T>(
    input: &mut File,
    decode: fn(&[u8]) -> Result<T, DecodeError>,
) -> Result<T, String> {
    let fail = |e: io::Error| format!("cannot read the description of the container: {e}");
    let mut length = [0; 4];
    input.read_exact(&mut length).map_err(fail)?;
    let mut bytes = Vec::new();
    let length = u64::from(u32::from_le_bytes(length));
    input.take(length).read_to_end(&mut bytes).map_err(fail)?;
    decode(&bytes).map_err(|e| format!("cannot read the description of the container: {e}"))
}

/// Isolates the current process by switching to the container's namespaces, root file system and
/// user. `joined` has the `CLONE_*` flags of the namespaces that it shares with its sandbox.
fn isolate(
    launch: &Launch,
    control_groups: Option<&ControlGroups<'_>>,
    host: Option<&UnprivilegedHost<'_>>,
    joined: libc::c_int,
) -> Result<(), String> {
    // The user of the step must be able to enter the directories that are created for mounts.
    // SAFETY: umask does not access memory.
    unsafe { libc::umask(0o022) };
    identity::end_with_parent()?;
    control_groups.map_or(Ok(()), ControlGroups::join)?;
    // This is optional, because /proc is read-only in some containers.
    let _ = std::fs::write("/proc/self/oom_score_adj", OOM_SCORE_ADJUSTMENT.to_string());
    namespaces::create(libc::CLONE_NEWNS | libc::CLONE_NEWUTS | (libc::CLONE_NEWIPC & !joined))?;
    namespaces::set_host_name(&launch.hostname)?;
    if let Some(image) = &launch.image {
        close_inherited_files();
        if image.no_network {
            namespaces::create_network()?;
        }
        subgroups::create_and_join(image)
            .map_err(|e| format!("cannot create a control group: {e}"))?;
        namespaces::create(libc::CLONE_NEWCGROUP)?;
        let task_users = task_users::open(image)?;
        image_root::make(launch, image, task_users.as_ref())?;
        task_users.as_ref().map_or(Ok(()), task_users::enter)?;
        let ids = (launch.uid.unwrap_or(0), launch.gid.unwrap_or(0));
        if image.maps_user && ids != (0, 0) {
            namespaces::enter_user(ids.0, ids.1)?;
        }
    } else {
        if let Some(host) = host {
            close_inherited_files();
            host.enter()?;
        } else {
            mounts::make(launch)?;
            mounts::check_can_create(&launch.cwd, &launch.mounts)?;
            mounts::enter(&launch.cwd)?;
        }
        mounts::seal(&launch.sealed)?;
    }
    identity::become_user(launch)
}

/// Keeps file descriptors inherited from the agent's parent from leaking into the container.
/// Descriptor 3 stays open if it is a pipe, because it carries the input of an interactive shell.
fn close_inherited_files() {
    let is_pipe = std::fs::metadata("/proc/self/fd/3").is_ok_and(|it| it.file_type().is_fifo());
    let first: libc::c_uint = if is_pipe { 4 } else { 3 };
    // SAFETY: close_range does not access memory, and closes the files only at the next execve.
    unsafe { libc::syscall(libc::SYS_close_range, first, u32::MAX, libc::CLOSE_RANGE_CLOEXEC) };
}

/// Turns the current process into the container's init process. Never returns on success. On
/// failure, returns the error message.
fn become_container(
    launch: &Launch,
    control_groups: Option<&ControlGroups<'_>>,
    host: Option<&UnprivilegedHost<'_>>,
    joined: libc::c_int,
) -> String {
    if let Err(why) = isolate(launch, control_groups, host, joined) {
        return why;
    }
    let Some((program, arguments)) = launch.argv.split_first() else {
        return "the description contains no command".to_owned();
    };
    // Signals remain blocked. The entrypoint therefore receives signals that arrive before it has
    // started.
    let error = std::process::Command::new(program)
        .args(arguments)
        .env_clear()
        .envs(launch.env.iter().map(|(name, value)| (name, value)))
        .exec();
    format!("cannot execute {program}: {error}")
}

/// Waits until the container has ended, and returns its exit code. Kills the container if the agent
/// closes the pipe `agent`.
fn supervise(child: i32, mut agent: Option<&File>, signals: &Signals) -> u8 {
    loop {
        let mut waited =
            [PollEntry::new(signals.fd()), PollEntry::optional(agent.map(AsRawFd::as_raw_fd))];
        sys::wait(&mut waited, None);
        if waited[1].is_ready() {
            agent = None;
            sys::signal_process(child, libc::SIGKILL);
        }
        while let Some(signal) = signals.next() {
            if signal != libc::SIGCHLD {
                let signal = if signal == KILL_SIGNAL { libc::SIGKILL } else { signal };
                sys::signal_process(child, signal);
                continue;
            }
            while let Some((pid, exit)) = sys::reap() {
                if pid == child {
                    return match exit {
                        Exit::Code(code) => u8::try_from(code & 0xff).unwrap_or(EXIT_LAUNCH_FAILED),
                        Exit::Signal(signal) => {
                            u8::try_from(128 + signal).unwrap_or(EXIT_LAUNCH_FAILED)
                        }
                    };
                }
            }
        }
    }
}
