//! Checks the flags of `tenon run` that depend on whether the steps run on a Kubernetes cluster.

use std::collections::BTreeSet;

use tenon_intake::PreparedRun;
use tenon_process::exit::{Exit, Failure};

use crate::args::{BackendChoice, RunArgs};
use crate::{codes, config};

/// Fails if the user has typed a flag that has no effect with the selected backend. Some flags only
/// work on a Kubernetes cluster, and others only without one.
pub fn check_flags(args: &RunArgs, server: Option<&str>) -> Result<(), Failure> {
    let refuse = |message: String| Err(Failure::new(Exit::Usage, message));
    let on_cluster = args.backend == BackendChoice::Cluster;
    match (args.typed.kube, args.typed.here, server) {
        (Some(flag), _, Some(_)) => refuse(format!(
            "{flag} only affects runs of this machine; with --server, the agents select the Kubernetes cluster"
        ))
        .map_err(|failure| {
            failure.hint("to select one of several, set tenon.dev/cluster in podTemplate.nodeSelector")
        }),
        (Some(flag), ..) if matches!(args.backend, BackendChoice::Docker | BackendChoice::Containers | BackendChoice::Host) => {
            refuse(format!("{flag} requires --backend cluster"))
        }
        (_, Some(flag), _) if on_cluster => refuse(format!(
            "{flag} only affects steps on this machine; with --backend cluster they run on the Kubernetes cluster"
        )),
        _ => Ok(()),
    }
}

/// Returns whether the command line selects a Kubernetes cluster to execute the runs. Returns
/// `None` if the choice is left to a run label or to the agent.
pub fn uses_kubernetes(args: &RunArgs, server: Option<&str>) -> Option<bool> {
    match (args.backend, server) {
        (BackendChoice::Cluster, _) => Some(true),
        // In a Tenon cluster, the agents decide between the other backends.
        (BackendChoice::Auto, _) | (_, Some(_)) => None,
        (BackendChoice::Docker | BackendChoice::Containers | BackendChoice::Host, None) => {
            Some(false)
        }
    }
}

/// Selects the backend that executes the runs on this machine. Fails if some of the runs are for a
/// Kubernetes cluster and others are not, or if only untrusted `files` select Kubernetes.
pub fn select_backend(
    args: &RunArgs,
    runs: &[PreparedRun],
    files: &BTreeSet<String>,
) -> Result<BackendChoice, Failure> {
    let count = runs.iter().filter(|run| run.submission.delegated).count();
    match (count, args.typed.kube) {
        (0, Some(flag)) => {
            Err(Failure::new(Exit::Usage, format!("{flag} requires --backend cluster")))
        }
        (0, None) => Ok(args.backend),
        (count, flag) if count == runs.len() => {
            let is_requested = args.backend == BackendChoice::Cluster || flag.is_some();
            if is_requested || config::are_files_trusted(files) {
                return Ok(BackendChoice::Cluster);
            }
            let message = "a file selects Kubernetes with tenon.dev/backend, which would use your kubeconfig, \
                           but it does not belong to a trusted project";
            Err(Failure::new(Exit::Usage, message).code(codes::PROJECT_UNTRUSTED).hint(
                "allow this with --backend cluster or `tenon trust`, or run on this machine with --backend docker",
            ))
        }
        (count, _) => {
            let all = runs.len();
            let message = format!(
                "{count} of {all} runs are for a Kubernetes cluster (label tenon.dev/backend), and the others are not"
            );
            Err(Failure::new(Exit::Usage, message)
                .hint("use --backend cluster to run all of them there, or --backend docker to run none there"))
        }
    }
}
