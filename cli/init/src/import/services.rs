//! Helps to translate the services of a job into sidecars, which share the network of the steps.

use crate::pipeline::{Probe, Sidecar, Task, reserve_name, to_name};
use crate::shell;

/// The default ports of common services, keyed by a word in the service's image name.
const DEFAULT_PORTS: [(&str, u16); 10] = [
    ("postgres", 5432),
    ("postgis", 5432),
    ("mysql", 3306),
    ("mariadb", 3306),
    ("redis", 6379),
    ("valkey", 6379),
    ("mongo", 27017),
    ("rabbitmq", 5672),
    ("memcached", 11211),
    ("elasticsearch", 9200),
];

/// Adds a sidecar to a task. If a well-known service has no readiness probe, it is considered ready
/// once its port is open.
pub fn add_sidecar(task: &mut Task, mut sidecar: Sidecar) {
    let mut names = task.sidecars.iter().map(|other| other.name.clone()).collect();
    sidecar.name = reserve_name(&to_name(&sidecar.name, "service"), &mut names);
    let repository = sidecar.image.rsplit('/').next().unwrap_or_default();
    let known = DEFAULT_PORTS.iter().find(|(name, _)| repository.starts_with(name));
    sidecar.probe = sidecar.probe.take().or(known.map(|(_, port)| Probe::Port(*port)));
    task.sidecars.push(sidecar);
}

/// Returns commands that make the sidecars reachable under these host names.
pub fn host_aliases(names: &[String]) -> String {
    let entry = shell::quote(&format!("127.0.0.1 {}", names.join(" ")));
    format!(
        "# The services listen on localhost.\n[ ! -w /etc/hosts ] || echo {entry} >> /etc/hosts"
    )
}
