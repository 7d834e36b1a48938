//! Reads the views and changes the workspaces of an attempt. If the agent is not root and steps have
//! left files that it cannot access, it asks the root user of the containers for help.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use tenon_confined::ConfinedDir;

use super::conflicts::Conflict;
use super::contents::Contents;
use super::files::InputFiles;
use super::messages::sanitize;
use super::node::Sharing;
use super::result::{Changes, Effects};
use super::view::LostView;
use super::{Worker, apply, workspace};
use crate::containers::Containers;
use crate::directories::{make_dir, user};
use crate::failure::Failure;
use crate::pod::PodPlan;

/// The reason in the status of a TaskRun whose changes cannot be written to its workspace.
const CHANGES_NOT_APPLIED: &str = "ChangesNotApplied";
/// The reason in the status of a TaskRun that has changed the same paths as somebody else.
const WORKSPACE_CONFLICT: &str = "WorkspaceConflict";
/// The maximum number of nested directories of other users that the agent cannot enter.
const MAX_CLOSED_LEVELS: usize = 16;

/// Returns the changes in each view, and notes their content.
pub(super) async fn find_changes<C: Containers>(
    containers: &C,
    worker: &Worker,
) -> io::Result<Vec<Changes>> {
    let mut all = Vec::new();
    for index in 0..worker.with(|files| files.lookup.state.workspaces.len()) {
        let earlier_outputs =
            worker.with(|files| files.lookup.state.workspaces[index].outputs.clone());
        if worker.with(|files| files.lookup.state.workspaces[index].is_discarded) {
            all.push(Changes { changes: Vec::new(), earlier_outputs });
            worker.with(|files| files.contents.push(Contents::none()));
            continue;
        }
        let compare = move |files: &mut InputFiles| {
            files.view(index).changes(
                &files.pool(),
                &files.lookup.state.workspaces[index],
                &files.lookup.cancel,
            )
        };
        let (changes, contents) = match worker.run(compare).await {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                let list =
                    move |it: &mut InputFiles| it.view(index).list_accessible(&it.lookup.cancel);
                let earlier = worker.run(list).await?;
                let view = worker.with(|files| files.view(index));
                // If the helper fails, so does the comparison.
                containers.run_as_root("take-back", &view.files(), &view.note()).await;
                let compare = move |files: &mut InputFiles| {
                    let workspace = &files.lookup.state.workspaces[index];
                    view.changes_of_taken_files(
                        &files.pool(),
                        workspace,
                        &earlier,
                        &files.lookup.cancel,
                    )
                };
                worker.run(compare).await?
            }
            changes => changes?,
        };
        all.push(Changes { changes, earlier_outputs });
        worker.with(|files| files.contents.push(contents));
    }
    Ok(all)
}

/// Changes the real workspaces with the function `write`.
pub(super) async fn apply_changes<C: Containers>(
    containers: &C,
    worker: &Worker,
    plan: &PodPlan,
    effects: &Arc<Effects>,
    write: impl FnOnce(&mut InputFiles) -> io::Result<()> + Send + 'static,
) -> Result<(), Failure> {
    let applied = async {
        if user() != 0 {
            for index in 0..effects.workspaces.len() {
                take_directories(containers, worker, effects, index).await?;
            }
        }
        worker.run(write).await
    };
    applied.await.map_err(|error| not_applied(plan, &error))
}

/// Makes the agent's user the owner of the directories in which a workspace must be changed, if
/// earlier steps have created them as other users. These users keep their permissions.
async fn take_directories<C: Containers>(
    containers: &C,
    worker: &Worker,
    effects: &Arc<Effects>,
    index: usize,
) -> io::Result<()> {
    for _ in 0..MAX_CLOSED_LEVELS {
        let effects = effects.clone();
        let find = move |files: &mut InputFiles| {
            let workspace = &files.lookup.state.workspaces[index];
            apply::find_foreign_directories(workspace, &effects.workspaces[index].changes)
        };
        let foreign = worker.run(find).await?;
        if foreign.is_empty() {
            break;
        }
        let (dir, base, rest) = worker.with(|files| {
            let workspace = &files.lookup.state.workspaces[index];
            let [base, rest] = [&workspace.base, &workspace.rest].map(|it| workspace::as_path(it));
            (files.dir.clone(), base.to_owned(), rest.to_owned())
        });
        let mut list = Vec::new();
        for entry in &foreign {
            list.extend(workspace::to_bytes(&rest.join(entry.path())));
            list.push(0);
        }
        make_dir(&dir, 0o700)?;
        ConfinedDir::open(&dir)?.write("directories", &list, 0o644)?;
        if !containers.run_as_root("take-directories", &base, &dir.join("directories")).await {
            // The change that needs one of the directories reports the error.
            break;
        }
        let share = move |files: &mut InputFiles| {
            let workspace = &files.lookup.state.workspaces[index];
            let root = workspace.open()?.root;
            let lent = workspace.is_lent.then(|| root.sharing_of_lent_directory());
            for entry in &foreign {
                let Some(directory) = root.find(entry.path())? else { continue };
                directory.set_access(entry, lent.unwrap_or(Sharing::IntendedOwner))?;
            }
            Ok(())
        };
        worker.run(share).await?;
    }
    Ok(())
}

pub(super) fn not_applied(plan: &PodPlan, error: &io::Error) -> Failure {
    let message =
        sanitize(plan, &format!("cannot write the task's changes to its workspace: {error}"));
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            Failure::Infra { reason: crate::codes::INFRA_DISK_FULL, message }
        }
        _ if error.get_ref().is_some_and(|inner| inner.is::<LostView>()) => {
            Failure::Infra { reason: crate::codes::INFRA_AGENT_FILES, message }
        }
        _ if error.get_ref().is_some_and(|inner| inner.is::<Conflict>()) => {
            Failure::Refused { reason: WORKSPACE_CONFLICT.to_owned(), message }
        }
        _ => Failure::Refused { reason: CHANGES_NOT_APPLIED.to_owned(), message },
    }
}
