//! Checks the Docker daemon for `tenon doctor`, and suggests fixes for problems.

use std::fs;
use std::path::Path;

use bollard::Docker;
use tenon_journal::disk::Space;
use tenon_task::doctor::{Check, hint};
use tenon_task::housekeeping::disk::images_below;

use crate::file_access::{self, FileAccess};
use crate::{codes, confinement, endpoint};

/// Checks that the daemon responds, that its containers can access `data_dir`, and that its disk
/// has free space.
pub async fn check_daemon(data_dir: &Path) -> Vec<Check> {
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
    let security = confinement::describe(&info).map(|detail| Check {
        name: "docker security",
        ok: false,
        required: false,
        detail: detail.to_owned(),
        hint: "no change is needed if the check `docker step` passes".to_owned(),
    });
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
    checks.extend(security);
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
    let found = tenon_task::directories::make_dir(data_dir, 0o700)
        .and_then(|()| fs::canonicalize(data_dir));
    let data_dir = match found {
        Ok(data_dir) => data_dir,
        Err(error) => {
            let detail = format!("cannot create {}: {error}", data_dir.display());
            return (check(false, detail, ""), None);
        }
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
