//! Changes the files in a directory as the [`Plan`] of a restore describes it.

use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tenon_blobs::{
    Error, Filter, FoundEntry, Ignore, Inventory, LocalStore, Options, SaveResult, SnapshotId,
    SnapshotIndex, remove, restore, save,
};
use tenon_confined::ConfinedDir;
use tenon_process::command_text::quote;
use tenon_process::exit::{Exit, Failure};

use crate::entry_states::EntryStates;
use crate::restore_plan::{KeptEntry, Plan};
use crate::scan::{bound_directory_options, exclude_state_directory};
use crate::store::io_failure;

/// The name of the staging directory into which old file versions are restored before being moved
/// to their final names.
const STAGING_DIRECTORY: &str = ".tenon-former-versions";

/// A restore of one directory, with the plan that describes all changes.
pub struct Restoration<'a> {
    /// The directory to restore.
    pub path: &'a Path,
    /// The snapshot that contains the files as they were before the run.
    pub snapshot: SnapshotId,
    /// The files and directories in the snapshot.
    pub wanted: &'a Inventory,
    /// The store from which the contents of the files are read.
    pub packs: &'a LocalStore,
    /// Which files the restore changes, removes and keeps.
    pub plan: &'a Plan,
}

impl Restoration<'_> {
    /// Backs up the files that the restore will replace or remove, so that it can be undone. If a
    /// file is inside a repository, the whole repository is backed up.
    pub fn save_replaced(
        &self,
        state_dir: &Path,
        index: Option<&SnapshotIndex>,
        repositories: Vec<PathBuf>,
    ) -> Result<SaveResult, Failure> {
        self.open()?;
        let all = self.plan.restored.iter().chain(&self.plan.removed).cloned();
        let replaced: BTreeSet<PathBuf> = all.chain(repositories.iter().cloned()).collect();
        let whole: BTreeSet<PathBuf> = self.replacing().cloned().chain(repositories).collect();
        let includes = move |entry: &FoundEntry<'_>| {
            let from = (Bound::Included(entry.path), Bound::Unbounded);
            let next = replaced.range::<Path, _>(from).next();
            let leads = next.is_some_and(|next| next.starts_with(entry.path));
            // A restored file can replace a directory, which then loses its whole content.
            leads || entry.path.ancestors().any(|above| whole.contains(above))
        };
        let options = Options {
            ignore: exclude_state_directory(Ignore::default(), state_dir, self.path),
            filter: Filter::new(includes),
            ..bound_directory_options()
        };
        let saved = save(self.path, self.packs, index, &options)?;
        self.check_saved(&saved)?;
        Ok(saved)
    }

    /// Opens the directory, and creates it if the run has removed it.
    fn open(&self) -> Result<ConfinedDir, Failure> {
        let opened = ConfinedDir::create_without_links(self.path);
        opened.map_err(|error| io_failure("create", self.path, &error))
    }

    /// Returns the files and links that the restore replaces. Directories are not included, because
    /// only their permissions change.
    fn replacing(&self) -> impl Iterator<Item = &PathBuf> {
        let is_directory = |path: &Path| self.wanted.get(path).is_some_and(|it| it.is_directory());
        self.plan.restored.iter().filter(move |path| !is_directory(path))
    }

    /// Fails if the restore would replace or remove a file that could not be backed up.
    fn check_saved(&self, saved: &SaveResult) -> Result<(), Failure> {
        let is_replaced = |unsaved: &&PathBuf| {
            let mut changed = self.plan.restored.iter().chain(&self.plan.removed);
            changed.any(|path| path.starts_with(unsaved))
                || self.replacing().any(|path| unsaved.starts_with(path))
        };
        match saved.unreadable.iter().find(is_replaced) {
            None => Ok(()),
            Some(unsaved) => {
                let place = self.path.join(unsaved);
                let message = format!(
                    "cannot read {}, so it cannot be saved before it is replaced",
                    place.display()
                );
                Err(Failure::new(Exit::Environment, message).hint(ownership_hint(self.path)))
            }
        }
    }

    /// Returns the expected state of each changed file after [`Restoration::apply`]. An undo
    /// compares these states with the current files.
    pub fn end(&self) -> EntryStates {
        let wanted = self.wanted;
        let mut end = EntryStates::default();
        for path in &self.plan.removed {
            end.0.insert(path.clone(), None);
        }
        for path in &self.plan.restored {
            end.0.insert(path.clone(), wanted.get(path));
        }
        for (from, to) in self.former_versions() {
            for (path, state) in wanted.subtree(from) {
                let inner = path.strip_prefix(from).unwrap_or(path);
                let there = if inner.as_os_str().is_empty() { to.clone() } else { to.join(inner) };
                end.0.insert(there, Some(state));
            }
        }
        end
    }

    /// Applies the restore plan. For files that must not be overwritten, writes the old version
    /// alongside the current one.
    pub fn apply(&self, index: Option<&SnapshotIndex>) -> Result<(), Failure> {
        self.put_former_versions()?;
        let only = self.plan.restored.clone();
        let options = Options { only_paths: Some(Arc::new(only)), ..bound_directory_options() };
        let is_restored = !self.plan.restored.is_empty();
        remove(self.path, &self.plan.removed)
            .and_then(|()| match is_restored {
                true => restore(self.snapshot, self.path, self.packs, index, &options).map(drop),
                false => Ok(()),
            })
            .map_err(|error| explain_denied(error, self.path))
    }

    /// Returns the old file versions that still need to be written next to files that are not
    /// overwritten. Each item is the path in the snapshot and the destination path.
    fn former_versions(&self) -> impl Iterator<Item = (&PathBuf, &PathBuf)> {
        let missing = self.plan.kept.iter().filter(|kept| !kept.is_there);
        missing.filter_map(|KeptEntry { path, former, .. }| Some((path, former.as_ref()?)))
    }

    /// Writes the old version of each file that is not overwritten next to that file.
    ///
    /// A snapshot can only be restored under its original file names, so the old versions are
    /// restored into a temporary directory and then renamed.
    fn put_former_versions(&self) -> Result<(), Failure> {
        let wanted: Vec<&PathBuf> = self.former_versions().map(|(from, _)| from).collect();
        if wanted.is_empty() {
            return Ok(());
        }
        let staging = self.path.join(STAGING_DIRECTORY);
        let top = self.open()?;
        let remove_staging = || {
            let removed = top.remove_tree(STAGING_DIRECTORY);
            removed.map_err(|error| io_failure("remove", &staging, &error))
        };
        // An interrupted restore may have left the temporary directory behind.
        remove_staging()?;
        let all = wanted.iter().flat_map(|from| self.wanted.subtree(from)).map(|(path, _)| path);
        let all: BTreeSet<PathBuf> = all.map(Path::to_owned).collect();
        let options = Options { only_paths: Some(Arc::new(all)), ..bound_directory_options() };
        let made = restore(self.snapshot, &staging, self.packs, None, &options);
        made.map_err(|error| explain_denied(error, self.path))?;
        let moved = self.former_versions().try_for_each(|(from, to)| {
            let target = self.path.join(to);
            ConfinedDir::create_without_links(target.parent().unwrap_or(self.path))
                .and_then(|_| top.rename(Path::new(STAGING_DIRECTORY).join(from), to))
                .map_err(|error| io_failure("create", &target, &error))
        });
        moved.and(remove_staging())
    }
}

fn explain_denied(error: Error, path: &Path) -> Failure {
    let is_denied = matches!(
        &error, Error::Io { source, .. } if source.kind() == io::ErrorKind::PermissionDenied
    );
    let failure = Failure::from(error);
    if is_denied { failure.hint(ownership_hint(path)) } else { failure }
}

fn ownership_hint(path: &Path) -> String {
    format!(
        "the files may belong to the user of a step: change their owner with `sudo chown -R $(id -u):$(id -g) {}`, or use --to DIR to \
         restore into another directory",
        quote(&path.to_string_lossy())
    )
}
