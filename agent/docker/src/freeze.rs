//! Freezes and resumes the containers of an agent. `docker pause` stops all processes of a
//! container at the same time, and does not affect their state. If a container cannot be paused, it
//! is killed.

use std::collections::HashMap;

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{SystemInfo, SystemInfoCgroupDriverEnum, SystemInfoCgroupVersionEnum};
use bollard::query_parameters::{KillContainerOptionsBuilder, ListContainersOptionsBuilder};
use futures_util::future::join_all;
use tenon_task::error::BackendError;

use super::kill::kill_if_blocked;
use super::{error, labels};
use crate::codes;

/// Returns whether the Docker daemon can pause containers. A rootless daemon needs cgroup version 2
/// for this.
pub fn can_freeze(machine: &SystemInfo) -> bool {
    let mut options = machine.security_options.iter().flatten();
    let is_rootless = options.any(|option| option.contains("rootless"));
    let has_none = machine.cgroup_driver == Some(SystemInfoCgroupDriverEnum::NONE);
    let is_old = machine.cgroup_version == Some(SystemInfoCgroupVersionEnum::_1);
    !(has_none || is_rootless && is_old)
}

/// Pauses or kills all running steps and sidecars that belong to the given owner. Returns the
/// number of affected containers.
pub async fn freeze_all(docker: &Docker, owner: &str, kill: bool) -> Result<usize, BackendError> {
    let labels = vec![format!("{}={owner}", labels::OWNER), labels::KEY.to_owned()];
    let ids = list(docker, "running", labels).await?;
    let freeze = async |id: &String| {
        if !kill {
            match docker.pause_container(id).await {
                Err(error) if !is_done(&error) => {
                    eprintln!(
                        "killed the container {id}, because it cannot be frozen: {}",
                        error::error_message(&error)
                    );
                }
                done => return done,
            }
        }
        let options = KillContainerOptionsBuilder::default().signal("SIGKILL").build();
        docker.kill_container(id, Some(options)).await
    };
    let frozen =
        ids.iter().map(|id| async { kill_if_blocked(docker, &[id.as_str()], freeze(id)).await });
    each("freezing", join_all(frozen).await)?;
    Ok(ids.len())
}

/// Resumes the containers of an attempt that were paused. `key` identifies the attempt.
///
/// A blocked container is killed, because the agent cannot renew its lease while it waits here.
pub async fn thaw(docker: &Docker, key: &str) -> Result<(), BackendError> {
    let ids = list(docker, "paused", vec![format!("{}={key}", labels::KEY)]).await?;
    let resumed = ids.iter().map(|id| async {
        kill_if_blocked(docker, &[id.as_str()], docker.unpause_container(id)).await
    });
    each("resuming", join_all(resumed).await)
}

async fn list(
    docker: &Docker,
    status: &str,
    labels: Vec<String>,
) -> Result<Vec<String>, BackendError> {
    let filters = HashMap::from([("label", labels), ("status", vec![status.to_owned()])]);
    let options = ListContainersOptionsBuilder::default().all(true).filters(&filters).build();
    let listed = docker.list_containers(Some(options)).await;
    let found = listed.map_err(|error| BackendError {
        code: codes::DOCKER_LIST,
        message: error::error_message(&error),
    })?;
    Ok(found.into_iter().filter_map(|container| container.id).collect())
}

/// Returns whether an error only means that the container has already ended, or is already in the
/// requested state.
fn is_done(error: &Error) -> bool {
    matches!(error::http_status(error), Some(404 | 409 | 304))
}

fn each(what: &str, done: Vec<Result<(), Error>>) -> Result<(), BackendError> {
    for result in done {
        match result {
            Err(error) if !is_done(&error) => {
                let message =
                    format!("{what} a container has failed: {}", error::error_message(&error));
                return Err(BackendError { code: codes::DOCKER_FREEZE, message });
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rootless_daemons_need_cgroup_v2_to_freeze() {
        use SystemInfoCgroupDriverEnum::{CGROUPFS, NONE, SYSTEMD};
        use SystemInfoCgroupVersionEnum::{_1, _2};
        for (driver, version, security, can) in [
            (CGROUPFS, _1, "name=seccomp,profile=default", true),
            (SYSTEMD, _2, "name=rootless", true),
            (NONE, _1, "name=rootless", false),
            (CGROUPFS, _1, "name=rootless", false),
        ] {
            let machine = SystemInfo {
                cgroup_driver: Some(driver),
                cgroup_version: Some(version),
                security_options: Some(vec![security.to_owned()]),
                ..SystemInfo::default()
            };
            assert_eq!(can_freeze(&machine), can, "{machine:?}");
        }
        assert!(can_freeze(&SystemInfo::default()));
    }
}
