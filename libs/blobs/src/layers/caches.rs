//! Recognizes the files that tools write for their own use, and can create again.
//!
//! A merge keeps no version of such a file if the versions differ. Most tools expect that the files
//! of a cache fit together, so the merge also discards the rest of that cache.

use std::collections::HashSet;

use super::git;
use super::tree::{EntryBudget, TreePath, TreeReader};
use crate::{ChunkStore, Result, SnapshotId};

/// The file with which a tool declares that it can recreate a directory.
const CACHE_TAG: &[u8] = b"CACHEDIR.TAG";
/// A file in the root of Cargo's target directory.
const CARGO_INFO: &[u8] = b".rustc_info.json";
/// The directories that are one cache each, also without a tag.
const CACHE_DIRECTORIES: [&[u8]; 10] = [
    b".hypothesis",
    b".mypy_cache",
    b".npm",
    b".nx",
    b".parcel-cache",
    b".pnpm-store",
    b".pytest_cache",
    b".ruff_cache",
    b".turbo",
    b"__pycache__",
];
/// The directories in Cargo's target directory whose files are written for people and later tasks.
const CARGO_RESULTS: [&[u8]; 4] = [b"criterion", b"doc", b"llvm-cov", b"nextest"];
const REPORT_SUFFIXES: [&str; 4] = [".lcov", ".sarif", ".trx", "lcov.info"];
/// The words by which a report is told from other XML files.
const REPORT_WORDS: [&str; 6] = ["cobertura", "coverage", "junit", "report", "result", "test"];

/// The part of a cache that a merge discards because of a conflict.
pub(super) struct CachePart {
    pub path: TreePath,
    /// Whether the cache may contain programs that tasks build for later ones.
    pub may_have_programs: bool,
}

/// The caches in a directory.
#[derive(Default)]
pub(super) struct Caches {
    tagged: HashSet<TreePath>,
    cargo_targets: HashSet<TreePath>,
    /// The directories with installed Python packages. Tools tag them, but later tasks need them.
    environments: HashSet<TreePath>,
}

impl Caches {
    /// Finds the caches in a snapshot and among the paths that layers have changed.
    pub fn find<'a>(
        base: Option<SnapshotId>,
        changed: impl Iterator<Item = &'a TreePath>,
        store: &dyn ChunkStore,
    ) -> Result<Caches> {
        let mut caches = Caches::default();
        for path in changed {
            caches.add_evidence(path);
        }
        if let Some(base) = base {
            let budget = EntryBudget::default();
            let mut reader = TreeReader::new(base, store, &budget)?;
            while let Some(entry) = reader.next()? {
                if caches.add_evidence(&entry.path) {
                    budget.charge(&entry)?;
                }
            }
        }
        let Caches { tagged, cargo_targets, environments } = &mut caches;
        tagged.retain(|path| {
            !environments.contains(path) && !matches!(path.name(), b".venv" | b"venv")
        });
        cargo_targets.extend(tagged.iter().filter(|path| path.name() == b"target").cloned());
        Ok(caches)
    }

    /// Records what an entry shows about its directory. Returns whether this was unknown.
    fn add_evidence(&mut self, path: &TreePath) -> bool {
        let directories = match path.name() {
            CACHE_TAG => &mut self.tagged,
            CARGO_INFO => &mut self.cargo_targets,
            name if name == b"pyvenv.cfg" || name.ends_with(b".dist-info") => {
                &mut self.environments
            }
            _ => return false,
        };
        // The rest of a workspace must not lose its conflicts because of a tag in its root.
        let parent = path.parent().filter(|parent| *parent != TreePath::default());
        parent.is_some_and(|parent| directories.insert(parent))
    }

    /// Returns the part of a cache that depends on an entry, or `None` if the entry cannot be discarded.
    pub fn part_with(&self, path: &TreePath) -> Option<CachePart> {
        let part = |path: TreePath, may_have_programs| Some(CachePart { path, may_have_programs });
        if is_report(path.name()) {
            return None;
        }
        if is_independent_file(path) {
            return part(path.clone(), false);
        }
        let outward = || std::iter::once(path.clone()).chain(path.ancestors());
        if !self.cargo_targets.is_empty()
            && let Some(target) = outward().filter(|path| self.cargo_targets.contains(path)).last()
        {
            return part_of_cargo(&target, path);
        }
        outward().find_map(|directory| {
            let is_known = has_name_of_cache(&directory);
            if is_known || self.tagged.contains(&directory) {
                part(directory, !is_known)
            } else {
                None
            }
        })
    }
}

fn has_name_of_cache(directory: &TreePath) -> bool {
    match (directory.names().nth_back(1).unwrap_or_default(), directory.name()) {
        // Each tool has its own entry in `.cache`.
        (b".cache", _) | (b".next", b"cache") => true,
        (b"node_modules", name) if name.starts_with(b".vite") => true,
        (_, name) => CACHE_DIRECTORIES.contains(&name),
    }
}

fn is_report(name: &[u8]) -> bool {
    let name = String::from_utf8_lossy(name).to_ascii_lowercase();
    REPORT_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
        || (name.ends_with(".xml") && REPORT_WORDS.iter().any(|word| name.contains(word)))
}

/// Returns whether a file is a cache of its own, which a merge can discard without other files.
fn is_independent_file(path: &TreePath) -> bool {
    match (path.names().nth_back(1).unwrap_or_default(), path.name()) {
        (b"__pycache__", _)
        | (b".yarn", b"install-state.gz")
        | (_, b".eslintcache" | b".stylelintcache" | b".global-cache") => true,
        (b"node_modules", name) if name.starts_with(b".pnpm-workspace-state") => true,
        (parent, b"uv_cache.json") => parent.ends_with(b".dist-info"),
        (_, name) => name.ends_with(b".tsbuildinfo") || git::is_record(path),
    }
}

/// Cargo notices a missing output of the compiler, but not a missing file of a build script or of an
/// incremental build. The other programs and libraries stay, because later tasks may run them.
fn part_of_cargo(target: &TreePath, path: &TreePath) -> Option<CachePart> {
    let names: Vec<&[u8]> = path.names().skip(target.names().count()).collect();
    // The first name can be that of a platform.
    if names.iter().take(2).any(|name| CARGO_RESULTS.contains(name)) || is_release(&names) {
        return None;
    }
    let is_hash = |name: &[u8]| name.len() == 16 && name.iter().all(u8::is_ascii_hexdigit);
    let unit_length = (0..names.len()).find_map(|start| match names[start..] {
        [b"build", _, hash, ..] if is_hash(hash) => Some(start + 3),
        [b"build" | b"incremental" | b".fingerprint", _, ..] => Some(start + 2),
        _ => None,
    });
    let names = names.iter().take(unit_length.unwrap_or(names.len()));
    let path = names.fold(target.clone(), |path, name| path.join(name));
    Some(CachePart { path, may_have_programs: unit_length.is_none() })
}

/// Returns whether a path in Cargo's target directory is a program or library of a release. A later
/// task that packs their directory would not notice that one is missing.
fn is_release(names: &[&[u8]]) -> bool {
    match *names {
        [b"release", name] | [_, b"release", name] => {
            !name.starts_with(b".")
                && !name.ends_with(b".d")
                && !matches!(name, b"build" | b"deps" | b"examples" | b"incremental")
        }
        _ => false,
    }
}
