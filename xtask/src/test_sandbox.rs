//! Separates the system tests from the network, the firewall and the Docker daemon of the machine.
//!
//! The tests get a network namespace without an external route, and a `/run` without the sockets of
//! container engines. A Docker daemon in there has the usual socket, but none of the user's images.

use crate::command::{Result, command, read_output};

/// The script that sets up the new namespaces, relative to the root of the repository.
const SET_UP_SCRIPT: &str = "xtask/src/test_sandbox.sh";

/// Moves the calling thread to the sandbox. Its later threads and processes start there too. This
/// cannot be undone.
#[expect(unsafe_code, reason = "`unshare` has no safe equivalent")]
pub fn enter() -> Result {
    // SAFETY: these flags do not affect the memory or the file descriptors of the process.
    if unsafe { libc::unshare(libc::CLONE_NEWNS | libc::CLONE_NEWNET) } != 0 {
        let error = std::io::Error::last_os_error();
        return Err(format!(
            "cannot create the namespaces of the system tests: {error}; in a container, they need \
             the option --privileged"
        ));
    }
    read_output(command("sh", [SET_UP_SCRIPT])).map(drop)
}
