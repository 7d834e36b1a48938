//! Finds containers and volumes that other agents have abandoned on a shared Docker daemon.
//!
//! Each agent keeps a helper container running as long as it has data on the daemon
//! ([`RemoteFiles::keep_helper_running`]). Without the agent, the helper ends by itself. If a
//! helper ended long ago, its agent no longer exists, and everything with the same owner can be
//! removed. There is no other way to find out whether a process on another machine is still
//! running.
//!
//! [`RemoteFiles::keep_helper_running`]: super::RemoteFiles::keep_helper_running

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use bollard::Docker;
use bollard::query_parameters::{
    InspectContainerOptions, ListContainersOptionsBuilder, ListVolumesOptionsBuilder,
    RemoveVolumeOptions,
};
use tenon_task::clock::now_ms;

use super::HELPER_NAME_PREFIX;
use crate::{error, labels};

/// Returns the owners that have abandoned a shared Docker daemon, meaning that their helper
/// container exited at least `longer_than` ago.
pub async fn abandoned_owners(docker: &Docker, longer_than: Duration) -> BTreeSet<String> {
    let filters = HashMap::from([
        ("label", vec![labels::OWNER.to_owned()]),
        ("name", vec![format!("^/?{HELPER_NAME_PREFIX}")]),
        ("status", vec!["exited".to_owned()]),
    ]);
    let options = ListContainersOptionsBuilder::default().all(true).filters(&filters).build();
    let mut owners = BTreeSet::new();
    // Errors of the daemon are reported elsewhere.
    for helper in docker.list_containers(Some(options)).await.unwrap_or_default() {
        let owner = helper.labels.unwrap_or_default().remove(labels::OWNER);
        let id = helper.id.unwrap_or_default();
        // If the helper no longer exists, its agent is running and has removed it.
        let found = docker.inspect_container(&id, None::<InspectContainerOptions>).await;
        let state = found.ok().and_then(|found| found.state);
        let ended =
            state.filter(|state| state.running == Some(false)).and_then(|it| it.finished_at);
        if ended.is_some_and(|ended| is_past(&ended, longer_than, now_ms())) {
            owners.extend(owner);
        }
    }
    owners
}

/// Returns whether a timestamp from the Docker daemon is at least `longer_than` ago. Returns false
/// for invalid timestamps.
fn is_past(time: &str, longer_than: Duration, now_ms: i64) -> bool {
    let time = time.parse::<jiff::Timestamp>().map(jiff::Timestamp::as_millisecond);
    let longer_than = i64::try_from(longer_than.as_millis()).unwrap_or(i64::MAX);
    time.is_ok_and(|time| now_ms.saturating_sub(time) >= longer_than)
}

/// Removes the Docker volumes whose owner satisfies the condition. Returns the number of removed
/// volumes.
pub async fn reap_volumes(docker: &Docker, which: impl Fn(&str) -> bool) -> usize {
    remove_volumes(docker, labels::OWNER.to_owned(), which).await
}

/// Removes the Docker volumes that have a label, and whose owner matches the predicate. Returns
/// their number.
pub async fn remove_volumes(docker: &Docker, label: String, which: impl Fn(&str) -> bool) -> usize {
    let filters = HashMap::from([("label", vec![label])]);
    let options = ListVolumesOptionsBuilder::default().filters(&filters).build();
    // Errors of the daemon are reported elsewhere.
    let listed = docker.list_volumes(Some(options)).await.unwrap_or_default();
    let mut reaped = 0;
    for volume in listed.volumes.unwrap_or_default() {
        if which(volume.labels.get(labels::OWNER).map_or("", String::as_str)) {
            reaped += usize::from(remove_volume(docker, &volume.name).await);
        }
    }
    reaped
}

/// Removes a Docker volume. Returns whether the volume existed.
pub async fn remove_volume(docker: &Docker, name: &str) -> bool {
    match docker.remove_volume(name, None::<RemoveVolumeOptions>).await {
        Ok(()) => true,
        Err(error) if error::http_status(&error) == Some(404) => false,
        Err(error) => {
            tracing::warn!(name, %error, "cannot remove a volume");
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_compared_with_the_minimum_age() {
        let hour = Duration::from_secs(3600);
        let at = 1_790_000_000_000;
        let time = jiff::Timestamp::from_millisecond(at).unwrap().to_string();
        assert!(!is_past(&time, hour, at + 3_599_999));
        assert!(is_past(&time, hour, at + 3_600_000));
        // The time format of Docker, and a time in the future because the local clock is slow.
        assert!(is_past("2026-11-30T12:00:00.123456789Z", Duration::ZERO, i64::MAX));
        assert!(!is_past(&time, hour, at - 1));
        assert!(!is_past("", Duration::ZERO, at));
    }
}
