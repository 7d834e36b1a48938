//! Selects the network to which the containers of an attempt are connected.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bollard::models::{ContainerCreateBody, Mount};
use tenon_confined::ConfinedDir;
use tenon_task::failure::Failure;
use tenon_task::pod::PodPlan;
use tenon_task::resolv_conf;

use super::{DockerContainers, OWN_NETWORK};
use crate::create::{self, Network};
use crate::error::DockerFailure as _;
use crate::network_pool::{Choice, NetworkUsers, random};
use crate::{codes, dns, helper, labels, network};

const RESOLV_CONF: &str = "/etc/resolv.conf";
const ROUTES: &str = "/proc/net/route";
/// The maximum interval between checks whether the default bridge is free, in milliseconds. The
/// interval is random, so that two processes do not keep giving way to each other.
const MAX_POLL_INTERVAL_MS: usize = 1_000;

/// Returns the hosts file of a Pod without a network.
fn compose_hosts(plan: &PodPlan) -> String {
    let mut text = format!("127.0.0.1 localhost {}\n::1 localhost\n", plan.hostname);
    for (address, names) in &plan.host_aliases {
        text += &format!("{address} {}\n", names.join(" "));
    }
    text
}

fn describe_list_failure(error: &bollard::errors::Error) -> Failure {
    Failure::from_docker("cannot list the containers of other tasks", error)
}

impl DockerContainers<'_> {
    /// Returns the kind of network for the container that owns the attempt's network namespace.
    pub(super) fn select_network(&self, plan: &PodPlan) -> Network {
        match &self.joined_network {
            _ if plan.host_network => Network::Host,
            Some(owner) => Network::Join(owner.clone()),
            None if plan.limited_network.is_some() => Network::Disconnected,
            None => Network::Own,
        }
    }

    /// Creates the container that owns the attempt's network namespace, in a network that no other
    /// task can reach. Waits if there is none. Returns the ID of the container.
    pub(super) async fn create_network_owner(
        &self,
        plan: &PodPlan,
        name: &str,
        mut body: ContainerCreateBody,
    ) -> Result<String, Failure> {
        if !create::needs_network(&body) {
            return self.create_one(name, body).await;
        }
        let backend = self.backend;
        let mut fixed_choice = None;
        if plan.controls_engine {
            // Such a task may need the containers that it starts on the default bridge, or DNS
            // servers that its nested containers can reach.
            fixed_choice = Some(Choice::SharedBridge);
        } else if backend.is_podman {
            let own = self.unshared_name(OWN_NETWORK);
            match network::create_own(&backend.docker, &own, self.labels(OWN_NETWORK)).await {
                Ok(()) => {
                    create::connect(&mut body, &own, &plan.dns.options);
                    return self.create_one(name, body).await;
                }
                Err(why) => fixed_choice = Some(self.fall_back_on_podman(&why).await?),
            }
        }
        let mut has_waited = false;
        loop {
            let chosen;
            let choice = if let Some(choice) = &fixed_choice {
                choice
            } else {
                let (key, routes) = (&self.attempt.key, self.read_machine_file(ROUTES));
                let choice =
                    backend.networks.choose(&backend.docker, &backend.machine, key, &routes);
                chosen = choice.await.map_err(|error| describe_list_failure(&error))?;
                &chosen
            };
            match self.create_unless_occupied(plan, name, body.clone(), choice).await? {
                Ok(id) => return Ok(id),
                // Another process was faster, but other networks are available.
                Err(_) if matches!(choice, Choice::Own(_)) => {}
                Err(other) => {
                    if !std::mem::replace(&mut has_waited, true) {
                        let note = format!("waiting for the container {other} to free the network");
                        self.attempt.sink.note(&note).await;
                    }
                    self.wait_for_default_bridge().await?;
                }
            }
        }
    }

    /// Returns the choice for an attempt for which Podman cannot create a network.
    async fn fall_back_on_podman(&self, why: &str) -> Result<Choice<'static>, Failure> {
        let message = format!("Podman cannot create a network: {why}");
        // Podman does not protect its default network from the others.
        if network::has_own_networks(&self.backend.docker).await {
            return Err(Failure::Infra { reason: codes::INFRA_DOCKER_ERROR, message });
        }
        Ok(Choice::ExclusiveBridge(message))
    }

    /// Creates a container in the chosen network, and returns its ID. If another task uses the
    /// network, the inner error is the name of that task's container.
    async fn create_unless_occupied(
        &self,
        plan: &PodPlan,
        name: &str,
        mut body: ContainerCreateBody,
        choice: &Choice<'_>,
    ) -> Result<Result<String, String>, Failure> {
        let is_own = matches!(choice, Choice::Own(_));
        // The test step opens no port and runs no program of a task, so it need not wait for one.
        let Some(label) = choice.label().filter(|_| is_own || !self.is_test_step) else {
            return self.create_one(name, body).await.map(Ok);
        };
        if is_own {
            let resolv_conf = self.read_machine_file(RESOLV_CONF);
            create::connect(&mut body, label, &dns::select_options(&plan.dns, &resolv_conf));
        } else {
            if let Choice::ExclusiveBridge(why) = choice {
                self.explain_taking_turns(why).await;
            }
            if let Some(other) = self.find_other_user(label).await? {
                return Ok(Err(other));
            }
        }
        body.labels.get_or_insert_default().insert(labels::NETWORK.to_owned(), label.to_owned());
        let id = self.create_one(name, body).await?;
        let Some(other) = self.find_other_user(label).await? else { return Ok(Ok(id)) };
        let removed = self.backend.remove_container(&id).await;
        removed.map_err(|error| Failure::from_docker(&format!("cannot remove {name}"), &error))?;
        Ok(Err(other))
    }

    async fn find_other_user(&self, label: &str) -> Result<Option<String>, Failure> {
        let users = NetworkUsers::list(&self.backend.docker, &self.attempt.key).await;
        let users = users.map_err(|error| describe_list_failure(&error))?;
        Ok(users.find_obstacle(label).map(str::to_owned))
    }

    /// Tells the owner of this process once why its tasks do not run in parallel.
    async fn explain_taking_turns(&self, why: &str) {
        if self.backend.has_explained_turns.swap(true, Ordering::Relaxed) {
            return;
        }
        let note = format!("tasks run one at a time, so that they cannot reach each other: {why}");
        if self.attempt.options.owner.is_agent() {
            tracing::warn!("{note}");
        } else {
            self.attempt.sink.note(&note).await;
        }
    }

    /// Waits for one interval, and removes the containers of processes that have been killed.
    async fn wait_for_default_bridge(&self) -> Result<(), Failure> {
        let backend = self.backend;
        self.attempt.sink.progress("waiting for another task to free the network", 0, 0);
        let delay = Duration::from_millis((random() % MAX_POLL_INTERVAL_MS) as u64);
        let slept = self.attempt.cancel.stop.run_until_cancelled(tokio::time::sleep(delay)).await;
        slept.ok_or(Failure::Stopped)?;
        let is_dead = |owner: &str, _| backend.is_dead(owner);
        // The next check of the network reports a daemon that does not respond.
        let _ = backend.remove_containers(labels::KEY.to_owned(), is_dead).await;
        Ok(())
    }

    /// Writes the file for resolving names that the daemon would get wrong, and returns its mount.
    pub(super) fn mount_name_file(&self, plan: &PodPlan) -> Option<Mount> {
        let backend = self.backend;
        let (name, text) = if plan.host_network || backend.remote_files.is_some() {
            return None;
        } else if plan.limited_network.is_some() {
            // Without a network, Podman does not share the hosts file between containers.
            ("hosts", backend.is_podman.then(|| compose_hosts(plan))?)
        } else if plan.dns.nameservers.is_empty() {
            return None;
        } else {
            // Docker would name its own DNS server, which forwards the queries.
            let of_machine = self.read_machine_file(RESOLV_CONF);
            ("resolv.conf", resolv_conf::compose(&plan.dns.nameservers, &plan.dns, &of_machine))
        };
        let root = self.attempt.dir.root();
        ConfinedDir::open(root).and_then(|dir| dir.write(name, text.as_bytes(), 0o644)).ok()?;
        let source = backend.file_access.map(&root.join(name));
        Some(helper::bind(&source, &format!("/etc/{name}"), false))
    }

    /// Returns a file of the daemon's machine. It is empty if that is another machine.
    #[expect(clippy::disallowed_methods, reason = "files of the machine")]
    fn read_machine_file(&self, path: &str) -> String {
        let is_local = self.backend.remote_files.is_none();
        is_local.then(|| std::fs::read_to_string(path).ok()).flatten().unwrap_or_default()
    }

    /// Removes the attempt's own network, if it has one. Its containers must have been removed.
    pub(super) async fn remove_network(&self) {
        if self.backend.is_podman && self.created {
            // A network that is left is removed with the run.
            let _ = self.backend.docker.remove_network(&self.unshared_name(OWN_NETWORK)).await;
        }
    }
}
