//! Writes clean copies for the callers that do not use selections yet.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use tenon_confined::{ConfinedDir, SelectedEntry, Selection, Visit, WalkEntry, WalkLimits};

use crate::{CleanFiles, CopyLimits, Scope, select_repository, write_selection};

pub struct Copier<'a>(CopyLimits, &'a dyn Fn() -> bool);

impl<'a> Copier<'a> {
    pub fn new(limits: CopyLimits, is_cancelled: &'a dyn Fn() -> bool) -> Copier<'a> {
        Copier(limits, is_cancelled)
    }
}

pub struct CleanCopy<'a> {
    pub source: &'a Path,
    pub target: &'a Path,
    pub scope: Scope,
    pub is_excluded: &'a mut dyn FnMut(&Path, bool) -> bool,
}

#[derive(Default)]
pub struct CopiedFiles {
    pub warnings: BTreeSet<&'static str>,
    selection: Selection,
}

impl CopiedFiles {
    pub fn mark_as_tracked(&self, target: &Path) -> io::Result<()> {
        if target.join(".git").exists() {
            return Ok(());
        }
        let paths = self.selection.entries.iter().map(|it| it.path.as_os_str().as_encoded_bytes());
        fs::write(target.join(".tenon-tracked"), paths.collect::<Vec<_>>().join(&0))
    }
}

impl CleanCopy<'_> {
    pub fn create(self, copier: Copier<'_>) -> io::Result<CopiedFiles> {
        let CleanFiles { mut selection, warnings } =
            CleanFiles::select(self.source, &self.scope, copier.0, &[], &|| false)?;
        selection.entries.retain(|entry| {
            let mut paths = entry.path.ancestors().filter(|path| path.file_name().is_some());
            !paths.any(|path| {
                let is_in_git = path.parent().into_iter().flatten().any(|name| name == ".git");
                !is_in_git && (self.is_excluded)(path, false)
            })
        });
        fs::create_dir(self.target)?;
        write_selection(&selection, self.target)?;
        Ok(CopiedFiles { warnings, selection })
    }

    pub fn create_with_selected_files(self, copier: Copier<'_>) -> io::Result<()> {
        let mut entries = Vec::new();
        let limits = WalkLimits { depth: 250, entries: copier.0.entries };
        ConfinedDir::open(self.source)?.walk(limits, &mut |entry: &WalkEntry<'_>| {
            let path = entry.path.to_owned();
            if (self.is_excluded)(entry.path, entry.metadata.is_dir()) {
                return Ok(Visit::Skip);
            } else if entry.name == ".git" {
                entries.extend(
                    select_repository(self.source, &path, &self.scope, copier.1)?.selection.entries,
                );
                return Ok(Visit::Skip);
            } else if entry.metadata.is_dir() {
                entries.push(SelectedEntry::directory(path));
            } else if entry.metadata.is_symlink() {
                entries.push(SelectedEntry::link(path, entry.read_link()?, entry.metadata));
            } else if entry.metadata.is_file() {
                entries.push(SelectedEntry::file(path, None, entry.metadata));
            }
            Ok(Visit::Enter)
        })?;
        fs::create_dir(self.target)?;
        write_selection(&Selection { root: self.source.to_owned(), entries }, self.target)
    }
}
