//! Decides which entries of a working tree a fresh clone with the uncommitted changes would have.

use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tenon_blobs::{Meta, Scan, ScanEntry, ScanKind};
use tenon_confined::ConfinedDir;

use super::{EXCLUDES_WARNING, LFS_WARNING, SUBMODULE_WARNING};
use crate::entry_list::unless_missing;
use crate::{CopyLimits, IgnoreRules, Scope, TrackedFiles};

/// The file that lists the tracked files of a copy without `.git`, with a null byte after each path.
pub(crate) const TRACKED_LIST: &str = ".tenon-tracked";
/// The maximum length of this file, in bytes.
const MAX_LIST_BYTES: u64 = 256 << 20;
/// The directory through which the tasks of imported pipelines exchange files.
const EXCHANGE_DIRECTORY: &str = ".tenon-artifacts";
/// Only so many bytes of a `.gitattributes` are searched for the filter of Git LFS.
const MAX_ATTRIBUTES_BYTES: u64 = 1 << 20;

/// The rules for one scan of a working tree. Several threads can use them.
pub struct CleanRules {
    source: PathBuf,
    root: ConfinedDir,
    ignored: Mutex<IgnoreRules>,
    /// Answers for most entries.
    tracked: TrackedFiles,
    has_repository: bool,
    /// In a checkout on a cluster, submodules and LFS files are only missing on request.
    is_local: bool,
}

impl CleanRules {
    /// Reads Git's index. `source` is an absolute path without links.
    pub fn new(source: &Path, scope: &Scope) -> io::Result<CleanRules> {
        let root = ConfinedDir::open_without_links(source)?;
        let listed = unless_missing(root.read(TRACKED_LIST, MAX_LIST_BYTES))?;
        let listed = listed.iter().flat_map(|list| list.split(|byte| *byte == 0));
        let listed = listed.take(CopyLimits::default().entries).map(<[u8]>::to_vec).collect();
        let mut ignored = IgnoreRules::new(scope.clone());
        let has_repository = ignored.add_top_directory_with_files(source, listed);
        let tracked = ignored.tracked_files(source);
        Ok(CleanRules {
            source: source.to_owned(),
            root,
            ignored: Mutex::new(ignored),
            tracked,
            has_repository,
            is_local: matches!(scope, Scope::Machine),
        })
    }

    /// Returns the top directory.
    pub fn root(&self) -> &ConfinedDir {
        &self.root
    }

    /// Returns whether a copy lacks an entry and its content. A scan must keep each `.git` without
    /// entering it.
    pub fn is_omitted(&self, entry: &ScanEntry) -> bool {
        let path = entry.path.as_os_str();
        if path == TRACKED_LIST || path == EXCHANGE_DIRECTORY {
            return true;
        }
        if entry.name() == ".git" || self.tracked.contains(&entry.path) {
            return false;
        }
        let source = self.source.join(path);
        let is_ignored = self.ignored().is_ignored(&source, entry.is_directory());
        is_ignored
            || !self.has_repository
                && self.is_tool_output(entry)
                && !self.ignored().is_tracked(&source)
    }

    /// Removes the entries that no clone has, and gives the others the permissions of a clone. Returns
    /// the known differences from a clone. Fails if it is uncertain which files Git ignores.
    pub fn finish(&self, scan: &mut Scan) -> io::Result<BTreeSet<&'static str>> {
        if let Some(path) = scan.unreadable.first() {
            let message = format!("cannot read {path:?}: permission denied");
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
        }
        let mut warnings = BTreeSet::new();
        let mut kept: Vec<ScanEntry> = Vec::with_capacity(scan.entries.len());
        while let Some(mut entry) = scan.entries.pop() {
            let has_content = || kept.last().is_some_and(|next| next.path.starts_with(&entry.path));
            let is_needed = entry.name() == ".git" || entry.name().is_empty();
            entry.meta.mode = match entry.kind {
                ScanKind::File if entry.meta.mode & 0o100 == 0 => 0o644,
                ScanKind::File => 0o755,
                ScanKind::Symlink(_) => 0o777,
                ScanKind::Directory if has_content() => 0o755,
                _ if is_needed => 0o755,
                // The only empty directories of a clone are submodules that are not checked out.
                ScanKind::Directory
                    if self.ignored().is_in_index(&self.source.join(&entry.path)) =>
                {
                    warnings.extend(self.is_local.then_some(SUBMODULE_WARNING));
                    0o755
                }
                _ => continue,
            };
            entry.links = 1;
            kept.push(entry);
        }
        kept.reverse();
        scan.entries = kept;
        let ignored = self.ignored();
        ignored.check_complete()?;
        warnings.extend(ignored.has_unread_excludes().then_some(EXCLUDES_WARNING));
        warnings.extend((self.is_local && has_lfs_pointers(scan)).then_some(LFS_WARNING));
        Ok(warnings)
    }

    /// Returns whether a package manager or a compiler has certainly created a directory.
    fn is_tool_output(&self, entry: &ScanEntry) -> bool {
        let contains = |marker: &str| self.root.metadata(entry.path.join(marker)).is_ok();
        entry.is_directory()
            && (entry.name() == "node_modules"
                || contains("CACHEDIR.TAG")
                || contains("pyvenv.cfg"))
    }

    fn ignored(&self) -> MutexGuard<'_, IgnoreRules> {
        self.ignored.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the file with which a clean copy of a scan's copy has the same files, unless the scan has
/// `.git`. That copy would otherwise lack the tracked files that match a pattern in `.gitignore`.
pub fn tracked_list(scan: &Scan) -> Option<ScanEntry> {
    if scan.get(Path::new(".git")).is_some() {
        return None;
    }
    let files = scan.entries.iter().filter(|entry| !entry.is_directory());
    let paths = files.flat_map(|entry| entry.path.as_os_str().as_bytes().iter().chain(&[0]));
    let meta = Meta { mode: 0o644, uid: 0, gid: 0, mtime: (0, 0), xattrs: Vec::new() };
    Some(ScanEntry::generated(TRACKED_LIST.into(), paths.copied().collect::<Vec<u8>>(), meta))
}

/// Returns whether a project uses Git LFS, and has a pointer in place of a file.
fn has_lfs_pointers(scan: &Scan) -> bool {
    let read = |entry: &ScanEntry| {
        let mut text = Vec::new();
        // An unreadable file makes the copy fail.
        let _ =
            entry.open().and_then(|file| file.take(MAX_ATTRIBUTES_BYTES).read_to_end(&mut text));
        text
    };
    let files = || scan.entries.iter().filter(|entry| entry.is_file());
    files()
        .filter(|entry| entry.name() == ".gitattributes")
        .any(|entry| String::from_utf8_lossy(&read(entry)).contains("filter=lfs"))
        && files()
            .filter(|entry| (120..150).contains(&entry.state.size))
            .any(|entry| read(entry).starts_with(b"version https://git-lfs."))
}
