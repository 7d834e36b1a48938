//! Unix sockets through which a container reaches the agent without a network.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;

use tenon_confined::{ConfinedDir, descriptor_path};

use crate::pod::{ContainerPlan, PodDir};

/// The name of a new socket in the attempt's private directory, which no container mounts.
const NEW_SOCKET_FILE: &str = "socket-new";

/// Creates the socket `name` next to the spec file of a container. All users of the container can
/// connect to it.
///
/// A running container could replace the socket with a link. The socket therefore gets its mode
/// before it is moved to the container's directory.
pub(crate) fn create(
    dir: &PodDir,
    container: &ContainerPlan,
    name: &str,
) -> io::Result<UnixListener> {
    let private = ConfinedDir::open(dir.private())?;
    private.remove_tree(NEW_SOCKET_FILE)?;
    // The real path can be too long for a socket address.
    let path = descriptor_path(&private).join(NEW_SOCKET_FILE);
    let listener = UnixListener::bind(&path)?;
    listener.set_nonblocking(true)?;
    #[expect(clippy::disallowed_methods, reason = "no container mounts this file yet")]
    let changed = fs::set_permissions(&path, Permissions::from_mode(0o666));
    changed?;
    let spec_dir = container.spec_dir.strip_prefix(dir.private()).map_err(io::Error::other)?;
    private.rename(NEW_SOCKET_FILE, spec_dir.join(name))?;
    Ok(listener)
}
