//! Checks whether this machine meets the requirements of the agent, and suggests fixes for
//! problems.

use std::fmt::Display;
use std::fs;
use std::net::IpAddr;
use std::path::Path;

use bollard::Docker;
use rustix::fs::inotify;
use tenon_journal::disk::Space;

use crate::backends::docker::file_access::{self, FileAccess};
use crate::backends::docker::{endpoint, name_test};
use crate::codes;
use crate::housekeeping::disk::images_below;

/// The resolver options of test containers, which limit the wait for each DNS server to 4 seconds.
pub(crate) const RESOLVER_OPTIONS: &str = "timeout:2 attempts:2";

/// The result of checking one requirement of the agent on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// A short name of what was checked, such as `docker disk`.
    pub name: &'static str,
    /// Whether the check was successful.
    pub ok: bool,
    /// Whether the Docker backend needs this check to pass. If false, the backend still works after
    /// a failure, with limitations.
    pub required: bool,
    /// The details that the check has found, such as the version of Docker.
    pub detail: String,
    /// A suggestion for fixing the problem. Empty if the check was successful.
    pub hint: String,
}

/// Checks whether this machine meets the requirements of the agent. `data_dir` is the directory of
/// the agent.
pub async fn checks(data_dir: &Path, host: &str) -> Vec<Check> {
    let mut checks = check_daemon(data_dir, host).await;
    checks.push(check_data_directory(data_dir));
    checks.push(check_memory_file_system(data_dir));
    checks.push(check_file_events());
    checks
}

/// Returns the arguments with which the entrypoint resolves `host`. The final dot of a name keeps
/// the resolver from trying each search domain.
pub(crate) fn resolve_arguments(host: &str) -> [String; 2] {
    let is_absolute = host.ends_with('.') || host.parse::<IpAddr>().is_ok();
    ["resolve".to_owned(), if is_absolute { host.to_owned() } else { format!("{host}.") }]
}

/// Returns the check called `name` for a test container that has tried to resolve `host`.
pub(crate) fn name_resolution(
    name: &'static str,
    host: &str,
    result: Result<(), impl Display>,
) -> Check {
    let ok = result.is_ok();
    let detail = match result {
        Ok(()) => format!("a test container resolved {host}"),
        Err(error) => format!("a test container cannot resolve {host}: {error}"),
    };
    let remedy = "check the DNS servers in /etc/resolv.conf and the firewall; if steps need no \
                  public hosts, test another name with --resolve";
    Check { name, ok, required: false, detail, hint: hint(ok, remedy) }
}

async fn check_daemon(data_dir: &Path, host: &str) -> Vec<Check> {
    let check = |ok, detail, hint: &str| Check {
        name: "docker",
        ok,
        required: true,
        detail,
        hint: hint.to_owned(),
    };
    let endpoint = match endpoint::endpoint() {
        Ok(endpoint) => endpoint,
        Err(error) => return vec![check(false, error.message, "unset the variable, or change it")],
    };
    let named = endpoint::selected_daemon().map(|named| {
        format!("{}, or use `--backend host` to run without Docker", named.describe())
    });
    let docker = match endpoint::connect(&endpoint).await {
        Ok(docker) => docker,
        Err(error) => {
            let hint = if error.code == codes::DOCKER_DENIED {
                "add yourself to the group `docker` and log in again, or run as root"
            } else {
                named.as_deref().unwrap_or(
                    "start Docker with `systemctl start docker`, or use `--backend containers`",
                )
            };
            return vec![check(false, error.message, hint)];
        }
    };
    let info = match docker.info().await {
        Ok(info) => info,
        Err(error) => {
            return vec![check(false, error.to_string(), "check the log of the Docker daemon")];
        }
    };
    let text = |value: Option<String>| value.unwrap_or_else(|| "?".to_owned());
    let cgroups = info.cgroup_version.map(|version| version.to_string());
    let mut checks = vec![check(
        true,
        format!(
            "{} at {}, storage {}, cgroup v{}",
            text(info.server_version),
            endpoint.url(),
            text(info.driver),
            text(cgroups)
        ),
        "",
    )];
    let site = check_file_access(&docker, data_dir).await;
    let is_here = site.1 == Some(FileAccess::Same);
    checks.push(site.0);
    checks.push(name_test::check(&docker, host).await);
    let containerd = info.containerd.and_then(|containerd| containerd.address);
    let driver = info.driver_status.unwrap_or_default();
    let root = text(info.docker_root_dir);
    let root = images_below(Path::new(&root), &driver, containerd.as_deref());
    if is_here && let Ok(space) = Space::for_path(&root) {
        let gib = space.free >> 30;
        checks.push(Check {
            name: "docker disk",
            ok: gib >= 2,
            required: false,
            detail: format!("{gib} GiB free in {}", root.display()),
            hint: hint(gib >= 2, "free some space: `docker system prune`"),
        });
    }
    checks
}

/// Checks whether containers can access the files in the agent's directory, and how.
async fn check_file_access(docker: &Docker, data_dir: &Path) -> (Check, Option<FileAccess>) {
    let check = |ok, detail, hint: &str| Check {
        name: "docker files",
        ok,
        required: true,
        detail,
        hint: hint.to_owned(),
    };
    let found =
        crate::directories::make_dir(data_dir, 0o700).and_then(|()| fs::canonicalize(data_dir));
    let Ok(data_dir) = found else {
        return (check(false, "cannot create the agent's directory".to_owned(), ""), None);
    };
    match file_access::detect(docker, &data_dir).await {
        Ok(site) => {
            let hint = match site {
                FileAccess::Apart => {
                    "copying is slightly slower; if the agent runs in a container, mount its \
                     directory and /dev/shm from the machine to avoid this"
                }
                FileAccess::Same | FileAccess::Mapped(_) => "",
            };
            (check(true, site.describe(&data_dir), hint), Some(site))
        }
        Err(error) => (check(false, error.message, "check the log of the Docker daemon"), None),
    }
}

fn check_data_directory(data_dir: &Path) -> Check {
    let probe = data_dir.join(".probe");
    let written =
        crate::directories::make_dir(data_dir, 0o700).and_then(|()| fs::write(&probe, b"x"));
    let _ = fs::remove_file(&probe);
    Check {
        name: "agent directory",
        ok: written.is_ok(),
        required: true,
        detail: match &written {
            Ok(()) => format!("{} is writable", data_dir.display()),
            Err(error) => format!("{} is not writable: {error}", data_dir.display()),
        },
        hint: hint(written.is_ok(), "set TENON_STATE_DIR to a directory that you can write to"),
    }
}

fn check_memory_file_system(data_dir: &Path) -> Check {
    /// The magic numbers of tmpfs and ramfs.
    const MEMORY_FILE_SYSTEMS: [i128; 2] = [0x0102_1994, 0x8584_58f6];
    let (directory, is_separate) = crate::directories::private_base(data_dir);
    let file_system = rustix::fs::statfs(&directory).map(|found| i128::from(found.f_type));
    let ok = is_separate && file_system.is_ok_and(|kind| MEMORY_FILE_SYSTEMS.contains(&kind));
    let place = if ok { "in memory" } else { "on the disk" };
    Check {
        name: "secrets in memory",
        ok,
        required: false,
        detail: format!("values of Secrets are stored {place}, in {}", directory.display()),
        hint: hint(ok, "mount a writable tmpfs at /dev/shm"),
    }
}

fn check_file_events() -> Check {
    let path = "/proc/sys/fs/inotify/max_user_instances";
    let limit = fs::read_to_string(path).ok().and_then(|text| text.trim().parse::<u64>().ok());
    let (ok, detail) = match (inotify::init(inotify::CreateFlags::CLOEXEC), limit) {
        (Err(error), _) => (false, format!("cannot create an inotify instance: {error}")),
        (Ok(_), Some(limit)) => (limit >= 128, format!("{limit} inotify instances per user")),
        (Ok(_), None) => (true, "inotify works".to_owned()),
    };
    let hint = hint(ok, "run `sysctl fs.inotify.max_user_instances=512`");
    Check { name: "file events", ok, required: false, detail, hint }
}

fn hint(ok: bool, text: &str) -> String {
    if ok { String::new() } else { text.to_owned() }
}
