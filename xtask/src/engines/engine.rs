//! Starts a container engine from unpacked packages, inside the sandbox of the system tests.
//!
//! The engine gets a mount namespace in which the packages lie on top of `/usr` and `/etc`. Tenon
//! and the tests keep the programs and libraries of the machine.

use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::kind::{Kind, Program};
use crate::command::{Result, command, read_output};
use crate::files::{create_dir, read_file, write_file};
use crate::test_sandbox;

/// The path of the engine's directory in the sandbox. Other users can reach it, unlike the target
/// directory, and it is short enough for sockets.
pub const DIR: &str = "/run/engine";
/// The ID of the user who runs the rootless engines.
pub const USER: u32 = 4321;
/// The standard socket of Docker, which is a link to the socket of a rootless engine.
const STANDARD_SOCKET: &str = "/run/docker.sock";
const START_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The settings of Podman for a machine without systemd. Unlike crun, runc also works on machines
/// with both versions of control groups.
const PODMAN_SETTINGS: &str = r#"[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
"#;

/// Starts the engine in the packages' directory `root`, and returns its version when it responds.
/// The engine ends with the PID namespace of the caller.
pub fn start(kind: Kind, root: &Path) -> Result<String> {
    write_settings(kind)?;
    prepare_shared_mounts()?;
    // Only the new thread enters the mount namespace of the engine.
    let spawn = || mount_packages(root).and_then(|()| spawn(kind));
    let spawned = std::thread::scope(|scope| scope.spawn(spawn).join());
    let mut engine = spawned.map_err(|_| "the thread that starts the engine panicked")??;
    let version = wait_for_version(&mut engine)?;
    if !kind.is_rootless {
        // The ordinary users of the tests are members of the socket's group.
        fs::set_permissions(STANDARD_SOCKET, fs::Permissions::from_mode(0o660))
            .map_err(|error| format!("cannot share {STANDARD_SOCKET}: {error}"))?;
    }
    Ok(version)
}

/// Returns the engine's address, as a value for `DOCKER_HOST`.
pub fn host(kind: Kind) -> String {
    format!("unix://{}", socket(kind))
}

/// Creates a command that runs as the user of the engine.
pub fn command_of_user(kind: Kind, program: &str) -> Command {
    if !kind.is_rootless {
        return Command::new(program);
    }
    let mut command = Command::new("setpriv");
    command.args([format!("--reuid={USER}"), format!("--regid={USER}")]);
    command.args(["--clear-groups", "--", program]);
    command.env("USER", "developer").env("HOME", format!("{DIR}/home"));
    command.env("XDG_RUNTIME_DIR", runtime_dir());
    command
}

fn runtime_dir() -> String {
    format!("/run/user-{USER}")
}

fn socket(kind: Kind) -> String {
    if kind.is_rootless { format!("{}/docker.sock", runtime_dir()) } else { STANDARD_SOCKET.into() }
}

/// Writes the files that replace those in `/etc`, and creates the directories of the engine.
fn write_settings(kind: Kind) -> Result {
    let dir = Path::new(DIR);
    let extend = |file: &str, line: String| Ok::<_, String>(read_file(Path::new(file))? + &line);
    // The image of the parity tests has a file with the group 100000.
    let range = "developer:200000:131072\n".to_owned();
    let has_containerd_store = kind.program == Program::Docker { has_containerd_store: true };
    let docker = serde_json::json!({"features": {"containerd-snapshotter": has_containerd_store}});
    for (name, content) in [
        ("passwd", extend("/etc/passwd", format!("developer:x:{USER}:{USER}::/:/bin/sh\n"))?),
        ("group", extend("/etc/group", format!("developer:x:{USER}:\n"))?),
        ("subuid", range.clone()),
        ("subgid", range),
        ("resolv.conf", "nameserver 127.0.0.1\n".to_owned()),
        ("docker/daemon.json", docker.to_string()),
        ("containers/containers.conf", PODMAN_SETTINGS.to_owned()),
    ] {
        write_file(&dir.join("etc").join(name), &content)?;
    }
    let owner = kind.is_rootless.then_some(USER);
    for path in [dir.join("data"), dir.join("home"), runtime_dir().into()] {
        create_dir(&path)?;
        chown(&path, owner, owner)
            .map_err(|error| format!("cannot change the owner of {}: {error}", path.display()))?;
    }
    if kind.is_rootless {
        symlink(socket(kind), STANDARD_SOCKET)
            .map_err(|error| format!("cannot create {STANDARD_SOCKET}: {error}"))?;
    }
    Ok(())
}

/// Prepares the mounts that the engine and Tenon both see.
fn prepare_shared_mounts() -> Result {
    mount(&["-t", "tmpfs", "memory", "/dev/shm"])?;
    // Rootless networks need this device, which distributions make available to all users.
    create_dir(Path::new("/dev/net"))?;
    mount(&["-t", "tmpfs", "-o", "mode=755", "devices", "/dev/net"])?;
    read_output(command("mknod", ["--mode=666", "/dev/net/tun", "c", "10", "200"]))?;
    // As under systemd, the engine sees the file systems that others mount later.
    mount(&["--make-rshared", "/"])
}

/// Moves the calling thread to a mount namespace in which the engine appears to be installed.
fn mount_packages(root: &Path) -> Result {
    test_sandbox::unshare(libc::CLONE_NEWNS)?;
    mount(&["--make-rslave", "/"])?;
    let root = root.display();
    mount(&["-t", "overlay", "-o", &format!("lowerdir={DIR}/etc:{root}/etc:/etc"), "etc", "/etc"])?;
    mount(&["-t", "overlay", "-o", &format!("lowerdir={root}/usr:/usr"), "usr", "/usr"])?;
    // The engines write to these directories, regardless of their options.
    for dir in ["/opt", "/var/cache", "/var/lib"].into_iter().filter(|dir| Path::new(dir).exists())
    {
        mount(&["-t", "tmpfs", "-o", "mode=755", "empty", dir])?;
    }
    mount(&["--make-rshared", "/"])
}

fn mount(args: &[&str]) -> Result {
    let mut mount = command("mount", args);
    mount.current_dir("/");
    read_output(mount).map(drop)
}

fn spawn(kind: Kind) -> Result<Child> {
    let (data, host) = (format!("{DIR}/data"), host(kind));
    let mut engine = match kind.program {
        Program::Docker { .. } => {
            let rootless = "/usr/share/docker.io/contrib/dockerd-rootless.sh";
            let program = if kind.is_rootless { rootless } else { "/usr/sbin/dockerd" };
            let mut docker = command_of_user(kind, program);
            docker.args(["--config-file", "/etc/docker/daemon.json"]);
            docker.args(["--data-root", &data, "--host", &host]);
            // In the network of rootless Docker, a lookup of a registry would only fail after a long
            // timeout. Nothing listens on this port of the sandbox, so a pull fails immediately.
            docker.envs(kind.is_rootless.then_some(("HTTPS_PROXY", "http://127.0.0.1:1")));
            docker
        }
        Program::Podman => {
            let mut podman = command_of_user(kind, "/usr/bin/podman");
            podman.args(["--root", &data, "--storage-driver", "overlay"]);
            podman.args(["system", "service", "--time", "0", &host]);
            podman
        }
    };
    let describe = |error| format!("cannot start the engine {}: {error}", kind.name);
    let log = File::create(format!("{DIR}/engine.log")).map_err(describe)?;
    engine.current_dir(DIR).env("PATH", "/usr/sbin:/usr/bin").env("HOME", format!("{DIR}/home"));
    engine.stdin(Stdio::null()).stdout(log.try_clone().map_err(describe)?).stderr(log);
    engine.spawn().map_err(describe)
}

fn wait_for_version(engine: &mut Child) -> Result<String> {
    let start = Instant::now();
    loop {
        let version = command("docker", ["version", "--format", "{{.Server.Version}}"]);
        match read_output(version) {
            Ok(version) => return Ok(version.trim().to_owned()),
            Err(error) if start.elapsed() > START_TIMEOUT => {
                return Err(format!("the engine does not respond: {error}"));
            }
            Err(_) => std::thread::park_timeout(POLL_INTERVAL),
        }
        if let Ok(Some(status)) = engine.try_wait() {
            let log = read_file(&Path::new(DIR).join("engine.log"))?;
            let last_line = log.lines().last().unwrap_or("its log is empty");
            return Err(format!("the engine ended ({status}): {last_line}"));
        }
    }
}
