//! Starts Docker daemons that map user IDs: rootless Docker, rootless Podman, and Docker with the
//! option `userns-remap`.
//!
//! Each daemon sees its own copy of `/etc`, which defines the user [`USER`]. The user database of
//! the machine does not change.

use std::fs::{self, File};
use std::os::fd::AsFd as _;
use std::os::unix::fs::chown;
use std::process::{Command, Stdio};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tempfile::TempDir;

use super::Daemon;
use crate::wait_until;

/// The ID of the user who runs the rootless daemons.
pub const USER: u32 = 4321;

/// The first ID of the range to which the daemons map the users of containers.
pub const FIRST_MAPPED_USER: u32 = 200_000;

/// Prepares the namespaces of a daemon. The current directory is the directory of the daemon.
const PREPARE: &str = r#"
ip link set lo up
mkdir etc etc-work
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$PWD/etc,workdir=$PWD/etc-work" /etc
echo "developer:x:$ID:$ID::$PWD:/bin/sh" >> /etc/passwd
echo "developer:x:$ID:" >> /etc/group
echo "developer:$FIRST_MAPPED:65536" | tee /etc/subuid > /etc/subgid
# Rootless networks need this device, which distributions make available to all users.
mkdir -p /dev/net
mount -t tmpfs devices /dev/net
mknod -m 666 /dev/net/tun c 10 200
as_user() {
    HOME=$PWD XDG_RUNTIME_DIR=$PWD USER=developer \
        setpriv --reuid="$ID" --regid="$ID" --clear-groups "$@"
}
"#;

const ROOTLESS_DOCKER: &str = r#"
PATH=$PATH:/usr/share/docker.io/contrib
as_user dockerd-rootless.sh --iptables=false --host "unix://$PWD/docker.sock"
"#;

const ROOTLESS_PODMAN: &str = r#"
cat > containers.conf <<END
[containers]
default_ulimits = []
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
lock_type = "file"
END
as_user env CONTAINERS_CONF="$PWD/containers.conf" TMPDIR="$PWD" \
    podman system service --time 0 "unix://$PWD/docker.sock"
"#;

const USERNS_REMAP: &str = r#"
dockerd --userns-remap developer --host "unix://$PWD/docker.sock" --data-root "$PWD/data" \
    --exec-root "$PWD/exec" --pidfile "$PWD/pid" --iptables=false --ip-forward=false
"#;

impl Daemon {
    /// Starts a rootless Docker daemon as the user [`USER`]. The daemon cannot limit the CPU time
    /// or the memory of containers.
    pub fn rootless() -> Daemon {
        Daemon::start_in_namespaces(ROOTLESS_DOCKER)
    }

    /// Starts the Docker API of Podman as the user [`USER`].
    pub fn rootless_podman() -> Daemon {
        Daemon::start_in_namespaces(ROOTLESS_PODMAN)
    }

    /// Starts a Docker daemon that runs as root, and maps the user root of containers to
    /// [`FIRST_MAPPED_USER`].
    pub fn with_userns_remap() -> Daemon {
        Daemon::start_in_namespaces(USERNS_REMAP)
    }

    /// Moves the current thread to the network namespace in which the daemon was started. Commands
    /// that the thread starts afterwards use this network too.
    pub fn enter_network(&self) {
        let network = File::open(format!("/proc/{}/ns/net", self.pid())).unwrap();
        move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
    }

    fn start_in_namespaces(script: &str) -> Daemon {
        let dir = TempDir::new().unwrap();
        chown(dir.path(), Some(USER), Some(USER)).unwrap();
        let log_path = dir.path().join("log");
        let log = File::create(&log_path).unwrap();
        // All processes of a PID namespace end together, including the helpers of the daemon. The
        // final `exit` keeps the shell as the first process, which reaps the others.
        let mut command = Command::new("unshare");
        command
            .args(["--net", "--mount-proc", "--pid", "--kill-child", "sh", "-ec"])
            .arg(format!("{PREPARE}{script}exit"))
            .current_dir(dir.path())
            .env("ID", USER.to_string())
            .env("FIRST_MAPPED", FIRST_MAPPED_USER.to_string())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        let mut daemon = Daemon { dir, child: command.spawn().unwrap(), command };
        wait_until("the daemon", || {
            let has_ended = daemon.child.try_wait().unwrap().is_some();
            assert!(!has_ended, "the daemon ended:\n{}", fs::read_to_string(&log_path).unwrap());
            daemon.docker(&["version"]).status().unwrap().success()
        });
        daemon
    }
}
