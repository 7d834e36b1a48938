//! Creates the views of one attempt, and changes its workspaces. All functions block, and none needs
//! containers.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use tenon_blobs::ChunkId;
use tenon_confined::ConfinedDir;
use tenon_proto::agent::v1::{CachedInputs, InputsSnapshot};
use tenon_views::Pool;

use super::apply::apply_changes;
use super::conflicts::{Conflict, lock_workspaces};
use super::contents::Contents;
use super::indexes::DirectoryIndex;
use super::listing::Entry;
use super::lookup::{Fit, Lookup, copy_artifact};
use super::messages::{describe_conflict, describe_unseen};
use super::outputs::OutputList;
use super::result::{self, CachedResult, Effects};
use super::source::Source;
use super::view::View;
use super::workspace::Workspace;
use crate::directories::make_dir;
use crate::transfers::open_store;

/// The name of the file that exists once the agent has begun to apply the changes in the views.
const APPLYING_FILE: &str = "applying";

/// The files of one attempt whose workspaces are directories.
pub struct InputFiles {
    pub lookup: Lookup,
    /// The directory for the views and for downloaded files.
    pub dir: PathBuf,
    /// The name of the attempt on this machine.
    pub key: String,
    /// For each workspace, the content of the changes that were found or downloaded last.
    pub contents: Vec<Contents>,
}

impl InputFiles {
    /// Makes the directories of the workspaces the sources of the lookup.
    pub fn load_indexes(&mut self) {
        let Lookup { state, sources, data_dir, .. } = &mut self.lookup;
        let load = |(index, workspace): (usize, &Workspace)| {
            let directory = workspace.directory();
            // A clean copy has a new path in each attempt, but usually the files of an earlier one.
            let key = if workspace.is_discarded {
                state.family_of(index).into()
            } else {
                directory.clone()
            };
            Source::Directory(DirectoryIndex::load(data_dir, &directory, Some(key)))
        };
        *sources = state.workspaces.iter().enumerate().map(load).collect();
    }

    pub fn store_indexes(&self) {
        for source in &self.lookup.sources {
            if let Source::Directory(index) = source {
                index.store();
            }
        }
    }

    /// Creates the views. Afterwards, the digest is that of the files that the steps will see.
    pub fn create_views(&mut self, allows_overlay: bool) -> io::Result<()> {
        make_dir(&self.dir, 0o700)?;
        for index in 0..self.lookup.state.workspaces.len() {
            let (view, pool) = (self.view(index), self.pool());
            let Lookup { state, cancel, .. } = &mut self.lookup;
            let family = state.family_of(index);
            let workspace = &mut state.workspaces[index];
            let copies = view.create(&pool, workspace, &family, allows_overlay, cancel)?;
            let (outputs, inputs) =
                copies.into_iter().partition(|it| workspace.is_output(it.path()));
            (workspace.outputs, workspace.inputs) = (outputs, inputs);
        }
        Ok(())
    }

    /// Like [`Lookup::fit`], and fetches the content that the workspaces lack without changing them.
    pub fn download(&mut self, candidate: &CachedInputs) -> io::Result<Fit> {
        let result = CachedResult::new(self.lookup.open_store()?, candidate);
        let fit = self.lookup.fit(candidate)?;
        if let Fit::Usable(effects) = &fit {
            let (dir, cancel) = (&self.dir, &self.lookup.cancel);
            let all = effects.workspaces.iter().enumerate();
            self.contents = all
                .map(|(index, it)| Contents::download(&result, index, &it.changes, dir, cancel))
                .collect::<io::Result<_>>()?;
        }
        Ok(fit)
    }

    /// Applies the changes of a result that [`InputFiles::download`] has fetched.
    pub fn apply_cached(&mut self, effects: &Effects) -> io::Result<()> {
        let _locks = self.lock_and_check(effects, false)?;
        self.apply(effects)
    }

    /// Applies the changes that the steps have made in the views.
    pub fn apply_views(&mut self, effects: &Effects) -> io::Result<()> {
        let dir = ConfinedDir::open(&self.dir)?;
        let _locks = self.lock_and_check(effects, dir.metadata(APPLYING_FILE).is_ok())?;
        dir.write(APPLYING_FILE, &[], 0o600)?;
        self.apply(effects)
    }

    /// Locks the changed workspaces, and records the outputs for the next attempt. Fails if the
    /// changes would replace anything but the files that the steps have seen.
    fn lock_and_check(&self, effects: &Effects, is_resumed: bool) -> io::Result<Vec<File>> {
        let Lookup { state, data_dir, .. } = &self.lookup;
        let all = state.workspaces.iter().zip(&effects.workspaces);
        let written = all.clone().filter(|(_, result)| !result.changes.is_empty());
        let locks = lock_workspaces(data_dir, written.map(|(workspace, _)| workspace))?;
        let (mut changed, mut unseen) = (Vec::new(), Vec::new());
        for (index, (workspace, result)) in all.enumerate() {
            let obstacles = self.lookup.find_obstacles(index, &result.changes, is_resumed)?;
            if workspace.outlives_runs {
                let outputs = result.outputs().chain(&workspace.outputs).map(Entry::path);
                let paths: Vec<&Path> =
                    outputs.chain(obstacles.unseen.iter().map(PathBuf::as_path)).collect();
                OutputList::new(data_dir, &state.task, workspace).add(&paths)?;
            }
            let root = state.displayed_root(workspace);
            changed.extend(obstacles.changed.iter().map(|path| root.join(path)));
            unseen.extend(obstacles.unseen.iter().map(|path| root.join(path)));
        }
        refuse_conflicts(&changed)?;
        describe_unseen(&unseen).map_or(Ok(locks), |message| Err(io::Error::other(message)))
    }

    fn apply(&mut self, effects: &Effects) -> io::Result<()> {
        let Lookup { state, sources, .. } = &mut self.lookup;
        for (index, result) in effects.workspaces.iter().enumerate() {
            let (workspace, contents) = (&state.workspaces[index], &self.contents[index]);
            let Source::Directory(known) = &mut sources[index] else { continue };
            let id = ChunkId::of(format!("{}-{index}", self.key).as_bytes()).to_string();
            // Users and tasks without declared inputs do not take the lock.
            let skipped =
                apply_changes(workspace, &result.changes, contents, &mut known.index, &id[..16])?;
            let root = state.displayed_root(workspace);
            refuse_conflicts(&Vec::from_iter(skipped.iter().map(|path| root.join(path))))?;
        }
        self.store_indexes();
        Ok(())
    }

    /// Saves the effects of the steps for the cache. Returns the snapshots by their names.
    pub fn save(&self, effects: &Effects) -> io::Result<HashMap<String, InputsSnapshot>> {
        let lookup = &self.lookup;
        let (store, mut stored) = (lookup.open_store()?, effects.clone());
        lookup.owners.translate_to_steps(&mut stored);
        let mut snapshots = result::save(&*store, &self.dir, &lookup.state.workspaces, stored)?;
        for (index, artifact) in effects.artifacts.iter().enumerate() {
            if lookup.cluster_store.is_none() {
                let of_run = open_store(None, lookup.artifact_request(&artifact.name)?);
                copy_artifact(&artifact.snapshot, &*of_run.map_err(io::Error::other)?, &*store)?;
            }
            let snapshot = InputsSnapshot { id: artifact.snapshot.clone(), bytes: artifact.bytes };
            snapshots.insert(format!("artifact-{index}"), snapshot);
        }
        Ok(snapshots)
    }

    pub fn view(&self, index: usize) -> View {
        View::new(&self.dir, index)
    }

    pub fn pool(&self) -> Pool {
        crate::views::pool(&self.lookup.data_dir)
    }
}

fn refuse_conflicts(paths: &[PathBuf]) -> io::Result<()> {
    describe_conflict(paths).map_or(Ok(()), |message| Err(io::Error::other(Conflict(message))))
}
