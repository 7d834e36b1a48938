//! Creates the orders that copy the files of an attempt to the daemon's machine: its directories,
//! the entrypoint program, and the directories of claims. Claims are shared by several attempts,
//! and are never overwritten.

#![expect(clippy::disallowed_methods, reason = "containers only get copies of these files")]

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use tenon_entrypoint::relay::RelayRequest;
use tenon_task::entrypoint_binary;
use tenon_task::pod::{Bind, ContainerPlan, PodDir, PodPlan};

use super::RemoteFiles;

/// The files in an attempt's directory that are not uploaded to the remote Docker host. Only the
/// agent needs them, to identify the attempt and to resume it after a restart.
const AGENT_FILES: [&str; 3] = [tenon_task::directories::OWNER_FILE, "begun", "adopt"];

/// Returns the requests that create an attempt's files on the remote Docker host. Also deletes the
/// local spec files, because they can contain Secrets. The entrypoint later deletes the remote
/// copies.
pub fn upload_orders(
    remote_files: &RemoteFiles,
    dir: &PodDir,
    plan: &PodPlan,
) -> io::Result<Vec<RelayRequest>> {
    let mut orders = vec![RelayRequest::Program {
        path: remote_files.copied_path(&entrypoint_binary::directory(&remote_files.data_dir))?,
    }];
    for copy in &plan.remote_copies {
        // Other users of that machine must not see the files during the copy.
        orders.push(RelayRequest::Directory {
            path: remote_files.copied_path(dir.root())?,
            mode: 0o700,
        });
        orders.push(RelayRequest::Copy {
            volume: remote_files.copied_path(&copy.claim)?,
            path: copy.sub_path.clone(),
            to: remote_files.copied_path(&copy.target)?,
        });
    }
    for root in [dir.root(), dir.private()] {
        copy(remote_files, root, root, &mut orders)?;
    }
    let runs = remote_files.data_dir.join("runs");
    let has_remote_files = |bind: &&Bind| {
        bind.source.starts_with(&runs)
            || plan.remote_copies.iter().any(|copy| copy.target == bind.source)
    };
    let has_native_steps = plan.steps.iter().any(ContainerPlan::is_native);
    for container in plan.steps.iter().chain(&plan.sidecars) {
        for bind in container.binds.iter().filter(has_remote_files) {
            for directory in used_directories(bind, container) {
                orders.push(RelayRequest::Share { path: remote_files.copied_path(&directory)? });
            }
            // The links of earlier tasks only exist in the remote claim.
            for inner in container.binds.iter().filter(|_| has_native_steps) {
                if let Some(path) = inner.target.strip_prefix(&format!("{}/", bind.target)) {
                    let volume = remote_files.copied_path(&bind.source)?;
                    orders.push(RelayRequest::CheckMountPoint { volume, path: path.to_owned() });
                }
            }
        }
        container.remove_spec()?;
    }
    Ok(orders)
}

fn copy(
    remote_files: &RemoteFiles,
    root: &Path,
    directory: &Path,
    orders: &mut Vec<RelayRequest>,
) -> io::Result<()> {
    let mode = fs::metadata(directory)?.permissions().mode() & 0o7777;
    orders.push(RelayRequest::Directory { path: remote_files.copied_path(directory)?, mode });
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let path = entry.path();
        if directory == root && AGENT_FILES.iter().any(|own| entry.file_name() == *own) {
            continue;
        }
        let kind = entry.file_type()?;
        if kind.is_dir() {
            copy(remote_files, root, &path, orders)?;
        } else if kind.is_symlink() {
            let target = fs::read_link(&path)?.to_string_lossy().into_owned();
            orders.push(RelayRequest::Link { path: remote_files.copied_path(&path)?, target });
        } else {
            let mode = entry.metadata()?.permissions().mode() & 0o7777;
            let contents = fs::read(&path)?;
            orders.push(RelayRequest::File {
                path: remote_files.copied_path(&path)?,
                mode,
                contents,
            });
        }
    }
    Ok(())
}

/// Returns the directories that the agent has created for a container in one mount of a claim. The
/// local claim also contains those of other tasks, which a step may have replaced with links remotely.
fn used_directories(bind: &Bind, container: &ContainerPlan) -> Vec<PathBuf> {
    let paths = container.binds.iter().map(|other| &other.target).chain(&container.working_dir);
    let inside = paths.filter_map(|path| Path::new(path).strip_prefix(&bind.target).ok());
    let local = inside.map(|path| bind.source.iter().chain(path).collect::<PathBuf>());
    local.filter(|directory| directory.is_dir()).collect()
}
