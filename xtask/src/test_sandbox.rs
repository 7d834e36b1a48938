//! Separates the system tests from the network, the firewall and the Docker daemon of the machine.
//!
//! The tests get a network namespace without an external route, and a `/run` without the sockets of
//! container engines. A Docker daemon in there has the usual socket, but none of the user's images.

use std::path::Path;
use std::process::Command;

use crate::command::{Result, command, read_output};

/// The script that sets up the new namespaces, relative to the root of the repository.
const SET_UP_SCRIPT: &str = "xtask/src/test_sandbox.sh";

/// Fails unless this program runs as root. `reason` says why the task needs it.
pub fn require_root(reason: &str) -> Result {
    if rustix::process::geteuid().is_root() {
        return Ok(());
    }
    Err(format!(
        "this task needs root, because {reason}; start a shell with \
         `sudo -E env \"PATH=$PATH\" bash`, and repeat the command there"
    ))
}

/// Moves the calling thread to the sandbox. Its later threads and processes start there too. This
/// cannot be undone.
pub fn enter() -> Result {
    unshare(libc::CLONE_NEWNS | libc::CLONE_NEWNET)?;
    read_output(command("sh", [SET_UP_SCRIPT])).map(drop)
}

/// Moves the calling thread to new mount or network namespaces. Other flags have no effect.
#[expect(unsafe_code, reason = "`unshare` has no safe equivalent")]
pub fn unshare(flags: libc::c_int) -> Result {
    // SAFETY: these flags do not affect the memory or the file descriptors of the process.
    if unsafe { libc::unshare(flags & (libc::CLONE_NEWNS | libc::CLONE_NEWNET)) } == 0 {
        return Ok(());
    }
    let error = std::io::Error::last_os_error();
    Err(format!(
        "cannot create the namespaces of the system tests: {error}; in a container, they need \
         the option --privileged"
    ))
}

/// Creates a command that runs a program in new PID and mount namespaces. All its processes and
/// mounts disappear when the program or the calling thread ends.
pub fn command_in_pid_namespace(program: &Path) -> Command {
    let mut wrapper = command("setpriv", ["--pdeathsig", "KILL", "--"]);
    wrapper.args(["unshare", "--pid", "--mount-proc", "--kill-child", "--"]);
    // The final `exit` keeps the shell as the first process, which reaps orphaned processes.
    wrapper.args(["sh", "-c", "\"$@\"; exit", "sh"]).arg(program);
    wrapper
}
