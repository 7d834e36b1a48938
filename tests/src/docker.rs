//! Starts a separate Docker daemon, which a test can kill. Requires root and `dockerd`.

pub mod user_namespaces;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::{children_of, processes_with, signal, wait_until};

/// A separate Docker daemon for a test, with its own socket and data directory. It is killed when
/// this value is dropped.
pub struct Daemon {
    dir: TempDir,
    /// The command that starts the daemon.
    command: Command,
    child: Child,
}

impl Daemon {
    /// Starts a daemon, and waits until it responds.
    pub fn start() -> Daemon {
        Daemon::start_with(&[], &[])
    }

    /// Starts a daemon with additional options for `dockerd`. The daemon sees the `hidden`
    /// directories as empty, as if it ran on another machine.
    pub fn start_with(options: &[&str], hidden: &[&Path]) -> Daemon {
        let dir = TempDir::new().unwrap();
        let path = |name: &str| dir.path().join(name);
        let log = File::create(path("log")).unwrap();
        let mut script = "ip link set lo up\n".to_owned();
        for dir in hidden {
            script.push_str(&format!("mount -t tmpfs hidden {}\n", dir.display()));
        }
        script.push_str("exec dockerd \"$@\"");
        // The daemon needs its own network namespace, because it would otherwise remove the bridge
        // of the first daemon.
        let mut command = Command::new("unshare");
        command
            .args(["--net", "--mount", "sh", "-ec", &script, "sh"])
            .arg("--host")
            .arg(format!("unix://{}", path("docker.sock").display()))
            .arg("--data-root")
            .arg(path("data"))
            .arg("--exec-root")
            .arg(path("exec"))
            .arg("--pidfile")
            .arg(path("pid"))
            .arg("--ip-forward=false")
            .args(options)
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        let daemon = Daemon { dir, child: command.spawn().unwrap(), command };
        daemon.wait_until_ready();
        daemon
    }

    /// Stops the daemon and its containers, like `systemctl stop docker`.
    pub fn stop(&mut self) {
        signal(self.child.id(), Signal::TERM);
        self.child.wait().unwrap();
    }

    /// Starts the daemon again after [`Daemon::stop`].
    pub fn start_again(&mut self) {
        self.child = self.command.spawn().unwrap();
        self.wait_until_ready();
    }

    fn wait_until_ready(&self) {
        wait_until("the daemon", || self.docker(&["version"]).status().unwrap().success());
    }

    /// Returns the ID of the daemon's process, whose network namespace other processes can enter.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the path of the daemon's socket.
    pub fn socket(&self) -> PathBuf {
        self.dir.path().join("docker.sock")
    }

    /// Runs a `docker` command with this daemon, and returns its output without the last newline.
    pub fn says(&self, args: &[&str]) -> String {
        let said = self.docker(args).stdout(Stdio::piped()).output().unwrap();
        String::from_utf8(said.stdout).unwrap().trim_end().to_owned()
    }

    /// Returns the address of the daemon, as a value for `DOCKER_HOST`.
    pub fn host(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    fn docker(&self, args: &[&str]) -> Command {
        let mut command = Command::new("docker");
        command.args(args).env("DOCKER_HOST", self.host());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        command
    }

    /// Copies an image from this machine's usual Docker daemon.
    pub fn copy_image(&self, image: &str) {
        let mut save =
            Command::new("docker").args(["save", image]).stdout(Stdio::piped()).spawn().unwrap();
        let status = self.docker(&["load"]).stdin(save.stdout.take().unwrap()).status().unwrap();
        assert!(save.wait().unwrap().success() && status.success(), "cannot copy {image}");
    }

    /// Kills the daemon, in order to simulate a crash. Its containers keep running until this value
    /// is dropped.
    pub fn kill(&self) {
        signal(self.child.id(), Signal::KILL);
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.kill();
        // Reap the process. The exit status of a killed daemon is irrelevant.
        let _ = self.child.wait();
        // containerd and its shims have the daemon's directory in their command lines. The
        // processes of containers are their children.
        let directory = self.dir.path().display().to_string();
        let started = processes_with(&directory);
        let containers: Vec<u32> = started.iter().flat_map(|shim| children_of(*shim)).collect();
        for process in started.into_iter().chain(containers) {
            signal(process, Signal::KILL);
        }
        // Unmount the file systems of the containers lazily, because killed processes need a moment
        // to exit.
        let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let below = mounts.lines().filter_map(|line| line.split(' ').nth(1));
        for mount in below.filter(|mount| mount.starts_with(&directory)) {
            // It is not an error if the file system is already unmounted.
            let _ = Command::new("umount").arg("-l").arg(mount).status();
        }
    }
}
