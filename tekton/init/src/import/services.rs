//! Helps to translate the services of a job into sidecars, which share the network of the steps.

use tenon_tekton::budget::Budget;

use crate::pipeline::{Probe, Sidecar, Step, Task, reserve_name, to_name};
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
pub fn add_sidecar(task: &mut Task, mut sidecar: Sidecar, budget: &Budget) {
    // The name is compared with those of all earlier sidecars.
    if budget.charge_operations(256 * task.sidecars.len()).is_err() {
        return;
    }
    let mut names = task.sidecars.iter().map(|other| other.name.clone()).collect();
    sidecar.name = reserve_name(&to_name(&sidecar.name, "service"), &mut names);
    let repository = sidecar.image.rsplit('/').next().unwrap_or_default();
    let known = DEFAULT_PORTS.iter().find(|(name, _)| repository.starts_with(name));
    sidecar.probe = sidecar.probe.take().or(known.map(|(_, port)| Probe::Port(*port)));
    task.sidecars.push(sidecar);
}

/// Adds a step that makes the sidecars reachable under these host names. It runs as root, because the
/// user of the task's image may not be allowed to change `/etc/hosts`.
pub fn add_host_names(task: &mut Task, names: &[String]) {
    if names.is_empty() {
        return;
    }
    let entry = shell::quote(&format!("127.0.0.1 {}", names.join(" ")));
    let warning = "'The services can only be reached as localhost.'";
    let command = format!("echo {entry} >> /etc/hosts || echo {warning} >&2");
    task.steps.push(Step { is_root: true, ..Step::new("name-services", &[command]) });
}
