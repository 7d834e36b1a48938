//! Selects the network to which the containers of an attempt are connected.

use tenon_task::pod::PodPlan;

use super::{DockerContainers, OWN_NETWORK};
use crate::create::Network;
use crate::network::{self, DEFAULT_MODE};

impl DockerContainers<'_> {
    /// Returns the network for the container that owns the attempt's network namespace, and creates
    /// it if necessary. Warns if other tasks can reach the attempt.
    pub(super) async fn connect_network(&self, plan: &PodPlan) -> Network {
        if plan.host_network {
            return Network::Host;
        }
        if let Some(owner) = &self.joined_network {
            return Network::Join(owner.clone());
        }
        if plan.limited_network.is_some() {
            return Network::Disconnected;
        }
        let backend = self.backend;
        // Such a task can enter any network. It may need the containers that it starts on the default
        // one, or DNS servers that its nested containers can reach.
        if plan.controls_engine {
            return Network::Own(DEFAULT_MODE.to_owned());
        }
        let isolated = if backend.is_podman {
            let name = self.unshared_name(OWN_NETWORK);
            network::create_own(&backend.docker, &name, self.labels(OWN_NETWORK)).await
        } else {
            let _lock = backend.network_lock.lock().await;
            network::ensure_shared(&backend.docker).await
        };
        match isolated {
            Ok(mode) => Network::Own(mode),
            Err(reason) => {
                let warning = format!(
                    "warning: other tasks can reach the ports of this task, because Tenon cannot \
                     give it an isolated network: {reason}"
                );
                self.attempt.sink.note(&warning).await;
                Network::Own(DEFAULT_MODE.to_owned())
            }
        }
    }

    /// Removes the attempt's own network, if it has one. Its containers must have been removed.
    pub(super) async fn remove_network(&self) {
        if self.backend.is_podman && self.created {
            // A network that is left is removed with the run.
            let _ = self.backend.docker.remove_network(&self.unshared_name(OWN_NETWORK)).await;
        }
    }
}
