//! The names and labels of containers, by which the agent finds them again.

use std::collections::HashMap;

use tenon_proto::agent::v1::AttemptId;
use tenon_task::owner::Owner;

/// The label with the name of the container's [`Owner`], which shows whether the container can be
/// removed.
pub const OWNER: &str = "tenon.owner";
/// The label with the ID of the run that the container belongs to.
pub const RUN: &str = "tenon.run";
/// The label with the name of the TaskRun that the container belongs to.
pub const TASK_RUN: &str = "tenon.taskrun";
/// The label with the number of the attempt and the number of its placement on an agent, such as
/// `1.1`.
pub const ATTEMPT: &str = "tenon.attempt";
/// The label with the attempt's unique key. The agent subscribes only to Docker events of
/// containers with this label.
pub const KEY: &str = "tenon.key";
/// The label with the name of the container in its Pod, such as `step-build`, `sidecar-db` or
/// `pause`.
pub const CONTAINER: &str = "tenon.container";
/// The label of the networks that tasks reuse, and of the container that connects an attempt to a
/// network. Its value is the name of the network.
pub const NETWORK: &str = "tenon.network";

/// Returns the labels by which the agent finds a container again.
pub fn labels(
    owner: &Owner,
    attempt: &AttemptId,
    key: &str,
    container: &str,
) -> HashMap<String, String> {
    [
        (OWNER, owner.name()),
        (RUN, attempt.run_id.clone()),
        (TASK_RUN, attempt.task_run.clone()),
        (ATTEMPT, format!("{}.{}", attempt.attempt, attempt.placement)),
        (KEY, key.to_owned()),
        (CONTAINER, container.to_owned()),
    ]
    .into_iter()
    .map(|(name, value)| (name.to_owned(), value))
    .collect()
}

/// Returns the name that a container of an attempt gets in Docker. Special characters are
/// replaced, because the name becomes part of paths in Docker's API without being escaped.
pub fn container_name(key: &str, container: &str) -> String {
    let is_special = |c: char| !c.is_ascii_alphanumeric() && !matches!(c, '-' | '_' | '.');
    format!("tenon-{key}-{container}").replace(is_special, "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_select_another_route_of_the_daemon() {
        assert_eq!(container_name("a.b-1", "step-c_d"), "tenon-a.b-1-step-c_d");
        assert_eq!(container_name("a", r"memory-\..\b?%"), "tenon-a-memory-_.._b__");
    }
}
