//! Creates the policy that defines what tasks may access on this machine, from the `--allow-*`
//! flags.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use tenon_docker_backend::endpoint::{Endpoint, endpoint};
use tenon_engine::command::RunObject;
use tenon_engine::{RunId, Submission};
use tenon_input::find_root;
use tenon_intake::local_directories;
use tenon_process::exit::{Exit, Failure};
use tenon_process::machine;
use tenon_protect::{copies_directory, find_uncopied_directory};
use tenon_task::policy::{Policy, is_capability};
use tenon_tekton::pod::HostPermission;

use crate::args::{BackendChoice, PolicyArgs};

/// Creates the policy for what tasks may access on this machine. Error messages suggest flags of
/// `command` for granting more access.
pub fn create_policy(
    args: &PolicyArgs,
    backend: BackendChoice,
    command: &'static str,
) -> Result<Policy, Failure> {
    let uses_own_containers = matches!(backend, BackendChoice::Auto | BackendChoice::Containers);
    if !args.allow_host_port.is_empty()
        && matches!(backend, BackendChoice::Docker | BackendChoice::Host)
    {
        let message = "--allow-host-port only works with the backend `containers`";
        return Err(Failure::new(Exit::Usage, message).hint(
            "use --backend containers, or let the server listen on another address of this machine",
        ));
    }
    let mut host_ports = args.allow_host_port.clone();
    host_ports.sort_unstable();
    host_ports.dedup();
    let flags = [
        (args.allow_privileged, HostPermission::Privileged),
        // Only the backend `containers` supports user namespaces. Other backends refuse tasks that
        // need one, with a message that names that backend.
        (args.allow_user_namespaces && uses_own_containers, HostPermission::UserNamespaces),
        (args.allow_unconfined, HostPermission::Unconfined),
        (args.allow_host_network, HostPermission::HostNetwork),
        (args.allow_docker_socket, HostPermission::ContainerSocket),
    ];
    let mut grants: Vec<HostPermission> =
        flags.into_iter().filter_map(|(said, grant)| said.then_some(grant)).collect();
    let capabilities = args.allow_capability.iter().map(|name| format!("capability={name}"));
    let paths = args.allow_host_path.iter().map(|path| format!("host-path={path}"));
    for grant in capabilities.chain(paths) {
        let parsed =
            grant.parse().map_err(|error| Failure::new(Exit::Usage, format!("--allow-{error}")))?;
        if let HostPermission::Capability(name) = &parsed
            && !is_capability(name)
        {
            let message = format!("--allow-capability {name}: Linux has no such capability");
            return Err(Failure::new(Exit::Usage, message).hint("for example NET_ADMIN, or ALL"));
        }
        grants.push(parsed);
    }
    Ok(Policy {
        command,
        grants,
        images: args.allow_image.clone(),
        pids_limit: args.pids_limit,
        step_memory: args.step_memory_mib.map(|mib| mib << 20),
        total_memory: None,
        host_ports,
        private_addresses: args.allow_address.clone(),
        workspace_directories: Vec::new(),
        project_directories: Vec::new(),
        socket: match endpoint() {
            Ok(Endpoint::Unix(path)) => Some(path),
            // The Docker daemon runs on another machine, or its address is invalid.
            _ => None,
        },
    })
}

/// Records the workspace directories of a run in a policy, and allows their copies.
pub fn add_workspaces(policy: &mut Policy, state_dir: &Path, id: RunId, run: &RunObject) {
    let copies = copies_directory(state_dir, id);
    let bindings = match run {
        RunObject::PipelineRun(run) => &run.spec.workspaces,
        RunObject::TaskRun(run) => &run.spec.workspaces,
    };
    // The parent of the copies is not allowed, because a step could then replace them with links.
    for name in bindings.iter().map(|binding| Path::new(&binding.name)) {
        if name.file_name() == Some(name.as_os_str()) {
            let copy = copies.join(name);
            policy.grants.push(HostPermission::HostPath(copy.display().to_string()));
            policy.workspace_directories.push(copy);
        }
    }
    let directories: Vec<PathBuf> = local_directories(run).into_iter().map(Into::into).collect();
    // Docker would omit nested mounts from a directory that is protected against other runs.
    let protected = directories.iter().filter(|directory| !machine::has_mounts_below(directory));
    // Only the outermost project is safe, because a step can make any directory look like one.
    let outermost = |path: &PathBuf| path.ancestors().filter_map(find_root).min();
    policy.project_directories.extend(protected.filter_map(outermost));
    policy.workspace_directories.extend(directories);
}

/// Returns the directories that the user has bound with `-w`, and that steps may therefore mount.
///
/// The paths come from the prepared run, which has been checked. Resolving the options again could
/// give other paths.
pub fn granted_directories(
    workspaces: &[String],
    submission: &Submission,
) -> impl Iterator<Item = String> {
    let names = workspaces.iter().filter_map(|workspace| Some(workspace.split_once('=')?.0));
    let names: BTreeSet<&str> = names.collect();
    let paths = names.into_iter().filter_map(|name| find_uncopied_directory(submission, name));
    paths.map(|path| path.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_looks_like_a_repository_does_not_hide_the_project_around_it() {
        let project = tempfile::tempdir().unwrap();
        let root = project.path().canonicalize().unwrap();
        for path in [".git", "app/.git", "app/source"] {
            std::fs::create_dir_all(root.join(path)).unwrap();
        }
        let attributes = serde_json::json!({"path": root.join("app/source")});
        let csi =
            serde_json::json!({"driver": "directory.tenon.dev", "volumeAttributes": attributes});
        let run =
            serde_json::json!({"TaskRun": {"spec": {"workspaces": [{"name": "w", "csi": csi}]}}});
        let (id, mut policy) = ("01ARZ3NDEKTSV4RRFFQ69G5FAV".parse().unwrap(), Policy::default());
        add_workspaces(&mut policy, &root, id, &serde_json::from_value(run).unwrap());
        assert_eq!(policy.project_directories, [root]);
    }

    #[test]
    fn tasks_may_mount_the_copies_of_workspaces_but_not_their_parent() {
        let state_dir = tempfile::tempdir().unwrap();
        let workspaces =
            ["source", "..", ".", "/", ""].map(|name| serde_json::json!({"name": name}));
        let run = serde_json::json!({"TaskRun": {"spec": {"workspaces": workspaces}}});
        let id: RunId = "01ARZ3NDEKTSV4RRFFQ69G5FAV".parse().unwrap();
        let mut policy = Policy::default();
        add_workspaces(&mut policy, state_dir.path(), id, &serde_json::from_value(run).unwrap());

        let copies = copies_directory(state_dir.path(), id);
        assert!(policy.check_path("", &copies.join("source")).is_ok());
        assert!(policy.check_path("", &copies).is_err());
    }
}
