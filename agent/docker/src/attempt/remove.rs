//! Removes the containers of an attempt, or keeps them so that the user can inspect them.

use bollard::query_parameters::{KillContainerOptionsBuilder, RemoveContainerOptionsBuilder};
use futures_util::future::join_all;
use tenon_task::pod::PodPlan;

use super::{DockerContainers, wait_until_unavailable};
use crate::kill::kill_if_blocked;
use crate::{error, labels};

impl DockerContainers<'_> {
    /// Removes all containers of the attempt, unless the user asked to keep them for inspection.
    /// Returns whether the Docker daemon confirmed the operation, and a string that lists the kept
    /// containers.
    pub(super) async fn remove(&self, plan: &PodPlan) -> (bool, String) {
        let mut names = Vec::new();
        if self.created {
            names.extend(plan.containers().map(|one| self.name(&one.container)));
            names.extend(self.pause.clone());
        }
        let backend = self.backend;
        let pin = self.pinned.helper_name().filter(|_| self.created);
        if self.keeps_containers() {
            if let Some(pin) = pin {
                self.remove_one(pin).await;
            }
            if let Some(pause) = &self.pause {
                let options = KillContainerOptionsBuilder::default().signal("SIGKILL").build();
                let _ = backend.docker.kill_container(pause, Some(options)).await;
            }
            let is_well = backend.monitor.health.trouble().is_empty();
            return (is_well, format!("containers {}; ", names.join(" ")));
        }
        names.extend(pin.map(str::to_owned));
        let removed = async {
            let mut all = true;
            if backend.is_podman {
                // Podman requires that the container which owns the namespaces is removed last.
                // This can be the last step, so the sidecars come first.
                if let Some(containers) = names.get_mut(..plan.containers().count()) {
                    containers.rotate_left(plan.steps.len());
                }
                for name in &names {
                    all &= self.remove_one(name).await;
                }
            } else {
                let removed = join_all(names.iter().map(|name| self.remove_one(name))).await;
                all = removed.into_iter().all(|removed| removed);
            }
            self.memory_volumes.remove(&backend.docker).await;
            self.pinned.remove_volumes(&backend.docker).await;
            self.remove_network().await;
            all
        };
        let ids: Vec<&str> = self.may_live().collect();
        let is_removed = tokio::select! {
            removed = kill_if_blocked(&backend.docker, &ids, removed) => removed,
            _ = wait_until_unavailable(backend) => false,
        };
        if self.attempt.adopted {
            self.remove_by_label().await;
        }
        (is_removed, String::new())
    }

    /// Removes a container of the attempt. Returns true if the container no longer exists.
    async fn remove_one(&self, name: &str) -> bool {
        let options = RemoveContainerOptionsBuilder::default().force(true).v(true).build();
        match self.backend.docker.remove_container(name, Some(options)).await {
            // The container does not exist, or is already being removed.
            Err(error) if matches!(error::http_status(&error), Some(404 | 409)) => true,
            Err(error) => {
                tracing::warn!(%name, %error, "cannot remove a container");
                false
            }
            Ok(()) => true,
        }
    }

    /// Removes all containers that have the label of this attempt, even if the agent does not know
    /// their names.
    async fn remove_by_label(&self) {
        let (key, me) = (&self.attempt.key, self.attempt.options.owner.name());
        let label = format!("{}={key}", labels::KEY);
        let removed = tokio::select! {
            removed = self.backend.remove_containers(label, |owner, _| owner == me) => removed,
            _ = wait_until_unavailable(self.backend) => return,
        };
        if let Err(error) = removed {
            tracing::warn!(%key, %error, "cannot remove the containers of an attempt");
        }
    }
}
