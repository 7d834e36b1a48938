//! Selects the files of a working tree, so that their copy equals a fresh clone with the uncommitted
//! changes.
//!
//! Only Git's own small files are read. If it is uncertain which files Git tracks or ignores, the
//! selection fails.

mod history;
mod rules;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use tenon_blobs::{
    Choice, Error, OpenDirectory, Options, Scan, ScanEntry, Selector, SnapshotIndex, hash_files,
    hides_changes,
};
use tenon_confined::Selection;

use crate::entry_list::{EntryList, to_selected};
use crate::{CopyLimits, Scope};
pub use rules::{CleanRules, tracked_list};

const SPARSE_WARNING: &str = "it is a sparse checkout, so a clone has more files";
const SUBMODULE_WARNING: &str =
    "a submodule is empty; `git submodule update --init --recursive` fetches it";
const LFS_WARNING: &str = "some files are only Git LFS pointers; `git lfs pull` fetches them";
const EXCLUDES_WARNING: &str = "the copy can contain files that core.excludesFile ignores; move \
                                these patterns to .git/info/exclude";

/// The files that Git tracks or does not ignore, and their repositories.
#[derive(Debug, Default)]
pub struct CleanFiles {
    pub selection: Selection,
    /// The known differences from a fresh clone, as messages for the user.
    pub warnings: BTreeSet<&'static str>,
}

impl CleanFiles {
    /// Selects the files of `source`, which is an absolute path without links. `excluded` has the
    /// relative paths of further entries to leave out.
    pub fn select(
        source: &Path,
        scope: &Scope,
        limits: CopyLimits,
        excluded: &[&Path],
        is_cancelled: &(dyn Fn() -> bool + Sync),
    ) -> io::Result<CleanFiles> {
        let selector = CleanSelector { rules: CleanRules::new(source, scope)?, excluded };
        let scan =
            Scan::of(selector.rules.root(), source, &selector, (), limits.for_scan(is_cancelled));
        let mut scan = scan.map_err(|error| match error {
            Error::TooLarge { limit } => {
                io::Error::other(format!("its {} exceed the limit of {limit}", limit.name))
            }
            error => io::Error::other(error),
        })?;
        let (finished, mut warnings) = (selector.rules.finish(&mut scan), BTreeSet::new());
        if hides_changes(selector.rules.root()) {
            // Only the content shows whether a file differs from its earlier copy.
            let hashed = hash_files(&mut scan, &mut SnapshotIndex::default(), &Options::default());
            hashed.map_err(io::Error::other)?;
        }
        let mut list = EntryList::new(source, limits, is_cancelled);
        for entry in scan.entries.into_iter().skip(1) {
            if entry.name() == ".git" {
                warnings.extend(select_history(source, &entry.path, scope, &mut list)?);
            } else {
                list.push(to_selected(entry))?;
            }
        }
        // The error about a repository is more precise than the one about its index.
        warnings.extend(finished?);
        let selection = Selection { root: source.to_owned(), entries: list.entries };
        selection.wait_for_later_time();
        Ok(CleanFiles { selection, warnings })
    }
}

/// Returns the sorted entries of a repository that depends on no other directory, and has neither
/// hooks nor credentials. `git_path` is the path of the original `.git` relative to `root`, the root of
/// the selection.
pub fn select_repository(
    root: &Path,
    git_path: &Path,
    scope: &Scope,
    is_cancelled: &dyn Fn() -> bool,
) -> io::Result<CleanFiles> {
    let mut list = EntryList::new(root, CopyLimits::default(), is_cancelled);
    let warnings = select_history(root, git_path, scope, &mut list)?.into_iter().collect();
    Ok(CleanFiles {
        selection: Selection { root: root.to_owned(), entries: list.entries },
        warnings,
    })
}

/// Adds the entries of the repository at `git_path` to a list, and returns a warning about it.
fn select_history(
    root: &Path,
    git_path: &Path,
    scope: &Scope,
    list: &mut EntryList<'_>,
) -> io::Result<Option<&'static str>> {
    let tree: PathBuf = root.iter().chain(git_path.parent().into_iter().flatten()).collect();
    match history::select_history(&tree, scope, git_path, list) {
        Ok(is_sparse) => Ok(is_sparse.then_some(SPARSE_WARNING)),
        Err(error) => Err(io::Error::new(error.kind(), format!("{git_path:?}: {error}"))),
    }
}

struct CleanSelector<'a> {
    rules: CleanRules,
    excluded: &'a [&'a Path],
}

impl Selector for CleanSelector<'_> {
    type State = ();

    fn select(&self, entry: &ScanEntry, _: &OpenDirectory<'_>, (): &mut ()) -> io::Result<Choice> {
        Ok(if self.excluded.contains(&&*entry.path) || self.rules.is_omitted(entry) {
            Choice::Skip
        } else if entry.name() == ".git" {
            Choice::Keep
        } else {
            Choice::Enter(())
        })
    }
}
