//! Selects the backend: the one that the user requested, or the best one that runs images on this
//! machine. The host backend is never selected automatically.

use std::sync::Arc;

use rustix::process::geteuid;
use tenon_docker_backend::DockerBackend;
use tenon_docker_backend::endpoint::{self, DaemonSetting};
use tenon_kubernetes_backend::{ClusterBackend, ClusterOptions};
use tenon_linux_backend::{HostBackend, probe, probe_containers};
use tenon_task::backend::{Backend, BackendOptions};
use tenon_task::error::BackendError;
use tenon_tekton::pod::HostPermission;

/// The display name of the `containers` backend, used when telling the user which backend was
/// selected.
const OWN_CONTAINERS: &str = "Tenon's own containers";
/// The last resort for a machine that cannot run images.
const HOST_NEEDS_OPTION: &str = "with `--backend host`, steps use the programs of this machine \
    instead of their images, and can read its files";
/// Tells the owner of an agent how steps on the host become root in a secured cluster.
const ROOT_NEEDS_OPTION: &str = "`--allow-privileged` makes all steps root on this machine";

/// The backend that should run the steps, as requested by the user.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum BackendChoice {
    /// Uses Docker if it is available. Otherwise, uses Tenon's own containers, unless the user has
    /// configured a Docker daemon explicitly.
    #[default]
    Auto,
    /// Like `Auto`, for tasks that the owner of the machine may not trust. If the owner requests
    /// the host backend for them, the caller passes `UnprivilegedHost` instead.
    Isolated,
    /// Uses Docker. Fails if the Docker daemon is unavailable.
    Docker,
    /// Runs the steps in their images, with Tenon's own container runtime.
    Containers,
    /// Runs the steps directly on this machine, without a container engine.
    Host,
    /// Like `Host`, but steps are root on the machine only if the policy grants this anyway.
    UnprivilegedHost,
    /// Like `Host`, but each task gets a warning that its images are ignored.
    HostWithWarning,
    /// Lets a Kubernetes cluster with Tekton execute whole runs. Never selected automatically.
    Cluster(ClusterOptions),
}

/// Connects to the backend that the user has requested, or to the best available one. Also returns
/// a text for the user that explains the selection.
pub async fn detect(
    choice: BackendChoice,
    options: BackendOptions,
) -> Result<(Arc<dyn Backend>, String), BackendError> {
    match choice {
        BackendChoice::Docker => {
            let backend = DockerBackend::connect(options).await?;
            Ok((Arc::new(backend), "docker, as requested".to_owned()))
        }
        BackendChoice::Containers => {
            let (data_dir, is_agent) = (options.data_dir.clone(), options.owner.is_agent());
            let backend = HostBackend::with_images(options)?;
            // Local runs skip the trial container, because it would add about 50 % to a short run.
            if is_agent {
                probe_containers(&data_dir)?;
            }
            Ok((Arc::new(backend), format!("{OWN_CONTAINERS}, as requested")))
        }
        BackendChoice::UnprivilegedHost if geteuid().is_root() && !grants_root(&options) => {
            let backend = HostBackend::unprivileged(options).map_err(|error| BackendError {
                message: format!("{}; {ROOT_NEEDS_OPTION}", error.message),
                ..error
            })?;
            let why = format!("the host without privileges; {ROOT_NEEDS_OPTION}");
            Ok((Arc::new(backend), why))
        }
        BackendChoice::Host | BackendChoice::UnprivilegedHost => {
            Ok((Arc::new(host_backend(options)?), "the host, as requested".to_owned()))
        }
        BackendChoice::HostWithWarning => {
            let backend = host_backend(options)?.warning_each_task();
            Ok((Arc::new(backend), "the host, because images cannot be fetched".to_owned()))
        }
        BackendChoice::Cluster(cluster) => {
            let backend = ClusterBackend::connect(options, cluster).await?;
            Ok((Arc::new(backend), "a Kubernetes cluster with Tekton, as requested".to_owned()))
        }
        BackendChoice::Auto | BackendChoice::Isolated => {
            match DockerBackend::connect(options.clone()).await {
                Ok(backend) => {
                    Ok((Arc::new(backend), "docker, because its daemon responds".to_owned()))
                }
                Err(docker) if docker.code.starts_with("docker/") => {
                    let reason = match docker.code {
                        tenon_docker_backend::codes::DOCKER_DENIED => {
                            "you have no permission to use Docker: run `tenon doctor` for help"
                        }
                        tenon_docker_backend::codes::DOCKER_UNREACHABLE => {
                            "no Docker daemon responds"
                        }
                        _ => &format!("Docker cannot be used ({})", docker.message),
                    };
                    let named = endpoint::selected_daemon();
                    fall_back(docker, named.as_ref(), || without_docker(options, reason))
                }
                Err(other) => Err(other),
            }
        }
    }
}

/// Creates the backend for Tenon's own containers. `reason` says why Docker is not used.
fn without_docker(
    options: BackendOptions,
    reason: &str,
) -> Result<(Arc<dyn Backend>, String), BackendError> {
    if let Err(mut error) = probe_containers(&options.data_dir) {
        if probe(&options.data_dir).is_ok() {
            error.message += &format!("; {HOST_NEEDS_OPTION}");
        }
        return Err(error);
    }
    let backend = HostBackend::with_images(options)?;
    Ok((Arc::new(backend), format!("{OWN_CONTAINERS}, because {reason}")))
}

/// Falls back to another backend after Docker has failed. If the user explicitly configured a
/// daemon (`selected_daemon`), returns the Docker error instead, because steps meant for that
/// daemon must not run locally.
fn fall_back<T>(
    docker: BackendError,
    named: Option<&DaemonSetting>,
    other: impl FnOnce() -> Result<T, BackendError>,
) -> Result<T, BackendError> {
    let BackendError { code, message } = docker;
    if let Some(named) = named {
        let message = format!(
            "{message}. {}, or use `--backend containers` to run without Docker",
            named.describe()
        );
        return Err(BackendError { code, message });
    }
    // The error code is that of Docker, because the user most likely wants to repair Docker.
    other().map_err(|other| BackendError {
        code,
        message: format!("{message}; steps cannot run without Docker either: {other}"),
    })
}

/// Returns whether the policy already lets tasks become root on the machine.
fn grants_root(options: &BackendOptions) -> bool {
    [HostPermission::Privileged, HostPermission::ContainerSocket]
        .iter()
        .any(|permission| options.policy.grants.contains(permission))
}

/// Creates the host backend. Fails if it cannot start containers, so that the error appears before
/// any task starts.
fn host_backend(options: BackendOptions) -> Result<HostBackend, BackendError> {
    let data_dir = options.data_dir.clone();
    let backend = HostBackend::new(options)?;
    probe(&data_dir)?;
    Ok(backend)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_backend_replaces_only_the_default_docker_daemon() {
        let docker = || BackendError { code: "docker/unreachable", message: "away".to_owned() };
        assert_eq!(fall_back(docker(), None, || Ok(1)).unwrap(), 1);
        let named = DaemonSetting::Variable("DOCKER_HOST");
        let refused = fall_back(docker(), Some(&named), || Ok(1)).unwrap_err();
        assert_eq!(refused.code, "docker/unreachable");
        assert_eq!(
            refused.message,
            "away. DOCKER_HOST selects this daemon: unset the variable, or use `--backend containers` to \
             run without Docker"
        );
    }
}
