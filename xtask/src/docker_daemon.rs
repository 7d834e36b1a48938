//! Provides a Docker daemon: a separate one for the system tests, or the machine's for other tasks.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use crate::command::{Result, command, is_installed, read_output, root_command, run, target_dir};
use crate::debian_packages;
use crate::files::write_file;
use crate::timings::Step;

/// How long to wait for a newly started Docker daemon to accept requests.
const START_TIMEOUT: Duration = Duration::from_secs(90);

/// A Docker daemon that was started for the tests. It stops when this value is dropped.
pub struct DockerDaemon {
    child: Child,
}

/// Starts a Docker daemon if none is running. Returns `None` if one was already running.
pub fn ensure_running(ask: bool) -> Result<Option<DockerDaemon>> {
    if is_running() {
        return Ok(None);
    }
    let step = Step::start("Docker daemon");
    install(ask)?;
    if Path::new("/run/systemd/system").exists() && !is_running() {
        let _ = run(root_command("systemctl", &["start", "docker"]));
    }
    if is_running() {
        step.report("running as a system service");
        return Ok(None);
    }
    start_with_fallbacks(&[], &step).map(Some)
}

/// Installs Docker if it is missing.
pub fn install(ask: bool) -> Result {
    if !is_installed("dockerd") || !is_installed("docker") {
        let has_client_package = read_output(command("apt-cache", ["show", "docker-cli"])).is_ok();
        let packages: &[&str] =
            if has_client_package { &["docker.io", "docker-cli"] } else { &["docker.io"] };
        debian_packages::install(ask, packages)?;
    }
    Ok(())
}

/// Starts a Docker daemon in the sandbox of the system tests. It ignores the machine's settings, and
/// stores its images in the target directory.
pub fn start_in_sandbox() -> Result<DockerDaemon> {
    let step = Step::start("Docker daemon");
    let dir = debian_packages::cache_dir().join("docker");
    write_file(&dir.join("daemon.json"), "{}")?;
    let [config, data] = ["daemon.json", "data"].map(|name| dir.join(name).display().to_string());
    start_with_fallbacks(&["--config-file", &config, "--data-root", &data], &step)
}

fn start_with_fallbacks(common_options: &[&str], step: &Step) -> Result<DockerDaemon> {
    // A container may not be allowed to change the packet filter, or to mount overlay file systems.
    // In this case, the daemon only starts without these features.
    let no_network = ["--iptables=false", "--ip6tables=false", "--bridge=none"];
    let no_overlay = [&no_network[..], &["--storage-driver=vfs"]].concat();
    let mut errors = Vec::new();
    for options in [&[][..], &no_network[..], &no_overlay[..]] {
        match start(&[common_options, options].concat()) {
            Ok(daemon) if is_running() => {
                step.report(&format!("started with the options {options:?}"));
                return Ok(daemon);
            }
            Ok(_) => errors.push(
                "the daemon is running, but you have no access; add your user to the group docker"
                    .to_owned(),
            ),
            Err(error) => errors.push(error),
        }
    }
    Err(format!("cannot start a Docker daemon:\n{}", errors.join("\n")))
}

/// Returns true if a Docker daemon is running and the current user can access it.
fn is_running() -> bool {
    let version = command("docker", ["version", "--format", "{{.Server.Version}}"]);
    is_installed("docker") && read_output(version).is_ok()
}

/// Starts a Docker daemon and waits until it accepts requests. Its log is in the file `dockerd.log`
/// in the target directory.
fn start(options: &[&str]) -> Result<DockerDaemon> {
    let mut dockerd = root_command("dockerd", options);
    // The daemon starts its own program again for each container. With Go's default, garbage
    // collection takes a quarter of that time.
    dockerd.env("GOGC", "400");
    dockerd.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = dockerd.spawn().map_err(|error| format!("cannot run dockerd: {error}"))?;
    let (sender, receiver) = mpsc::channel();
    if let Some(stderr) = child.stderr.take() {
        let log = fs::create_dir_all(target_dir())
            .and_then(|()| fs::File::create(target_dir().join("dockerd.log")));
        std::thread::spawn(move || {
            let mut log = log.ok();
            let mut last_line = String::new();
            for line in BufReader::new(stderr).lines().map_while(std::io::Result::ok) {
                if let Some(log) = log.as_mut() {
                    let _ = writeln!(log, "{line}");
                }
                if line.contains("API listen on") {
                    let _ = sender.send(Ok(()));
                }
                last_line = line;
            }
            let _ = sender.send(Err(last_line));
        });
    }
    let daemon = DockerDaemon { child };
    let command_line = format!("dockerd {}", options.join(" "));
    match receiver.recv_timeout(START_TIMEOUT) {
        Ok(Ok(())) => Ok(daemon),
        Ok(Err(last_line)) => Err(format!("`{command_line}` ended: {last_line}")),
        Err(_) => Err(format!("`{command_line}` is not ready after {START_TIMEOUT:?}")),
    }
}

impl Drop for DockerDaemon {
    fn drop(&mut self) {
        let _ = run(root_command("kill", &["-TERM", &self.child.id().to_string()]));
        let _ = self.child.wait();
    }
}
