//! Creates the orders that copy the files of an attempt to the daemon's machine: its directories,
//! the entrypoint program, and the directories of claims. Claims are shared by several attempts,
//! and are never overwritten.

#![expect(clippy::disallowed_methods, reason = "containers only get copies of these files")]

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::{fs, io};

use tenon_entrypoint::relay::RelayRequest;

use super::RemoteFiles;
use crate::entrypoint_binary;
use crate::pod::{PodDir, PodPlan};

/// The files in an attempt's directory that are not uploaded to the remote Docker host. Only the
/// agent needs them, to identify the attempt and to resume it after a restart.
const AGENT_FILES: [&str; 3] = [crate::directories::OWNER_FILE, "begun", "adopt"];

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
    for root in [dir.root(), dir.private()] {
        copy(remote_files, root, root, &mut orders)?;
    }
    let runs = remote_files.data_dir.join("runs");
    for container in plan.steps.iter().chain(&plan.sidecars) {
        for bind in container.binds.iter().filter(|bind| bind.source.starts_with(&runs)) {
            share(remote_files, &bind.source, &mut orders)?;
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

/// Creates the directories of a workspace volume (claim) on the remote Docker host. The files are
/// stored there, and the local directory stays empty.
fn share(
    remote_files: &RemoteFiles,
    directory: &Path,
    orders: &mut Vec<RelayRequest>,
) -> io::Result<()> {
    orders.push(RelayRequest::Share { path: remote_files.copied_path(directory)? });
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            share(remote_files, &entry.path(), orders)?;
        }
    }
    Ok(())
}
