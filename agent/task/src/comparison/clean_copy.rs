//! Finds the inputs of a clean copy in the manifest of its original.
//!
//! The inputs are first selected from all files. They are those of the clean copy if it certainly has
//! each of them, because no pattern of Git could ignore it. Git's index is then not needed.

use std::collections::HashMap;
use std::io;
use std::path::{Component, Path, PathBuf};

use tenon_blobs::{Ignore, Scan, ScanEntry, ScanKind, SearchCost, compare_paths};
use tenon_tekton::pod::clean_copy::CopiedWorkspace;

use super::claim::{Claim, find_created, list_below, scan_planned};
use super::decline;
use crate::inputs::workspace::{Workspace, as_path};

/// The maximum size of a file with patterns or settings, in bytes.
const MAX_FILE_BYTES: u64 = 1 << 20;
/// The maximum number of directories with such files.
const MAX_DIRECTORIES: usize = 256;
/// The files that mark the output of a tool, which a copy without a repository lacks.
const OUTPUT_MARKERS: [&str; 2] = ["CACHEDIR.TAG", "pyvenv.cfg"];

/// The directory of a claim from which a clean copy is made.
pub struct Original {
    /// The empty directory that stands for the copy.
    pub files: PathBuf,
    pub claim: String,
    pub directory: PathBuf,
}

impl Original {
    pub fn new((workspace, files): (&CopiedWorkspace, &Path)) -> io::Result<Original> {
        let names = Path::new(&workspace.sub_path).components();
        let names = names.filter(|name| *name != Component::CurDir);
        let claim = workspace.volume.persistent_volume_claim.as_ref();
        let claim = claim.ok_or_else(|| decline("a clean copy has no claim"))?.claim_name.clone();
        Ok(Original { files: files.to_owned(), claim, directory: names.collect() })
    }

    /// Returns all entries of the original with the attributes that they would have in the copy.
    pub fn list(&self, claim: &Claim) -> io::Result<Scan> {
        let mut entries = list_below(claim.scan.entries.iter(), &self.directory);
        for entry in &mut entries {
            let is_executable = entry.is_directory() || entry.meta.mode & 0o100 != 0;
            entry.meta.mode = if is_executable { 0o755 } else { 0o644 };
            entry.meta.xattrs.clear();
            entry.links = 1;
        }
        let mut scan = Scan::from_entries(entries);
        if !scan.entries.first().is_some_and(ScanEntry::is_directory) {
            return Err(decline("the original of a clean copy is no directory"));
        }
        let created = find_created(&scan, scan_planned(&self.files)?)?;
        scan.entries.extend(created);
        scan.sort();
        Ok(scan)
    }

    /// Fails unless the clean copy certainly has the inputs and earlier outputs of a workspace.
    pub fn check(&self, workspace: &Workspace, claim: &Claim) -> io::Result<()> {
        let (patterns, cost) = Default::default();
        let mut rules = Rules { claim, patterns, count: 0, cost };
        for directory in self.directory.ancestors() {
            rules.check_entry(directory)?;
        }
        let is_mount_point = |path: &Path| {
            workspace.mount_points.iter().any(|point| as_path(point).starts_with(path))
        };
        for entry in workspace.visible() {
            let path = self.directory.join(entry.path());
            if claim.scan.get(&path).is_none() && is_mount_point(entry.path()) {
                continue;
            }
            rules.check_entry(&path)?;
            if entry.is_directory() && !rules.has_file(&path) {
                return Err(decline("a clean copy may lack a directory"));
            }
        }
        rules.cost.check().map_err(io::Error::other)
    }
}

/// Everything that can keep the entries of a claim out of a clean copy.
struct Rules<'a> {
    claim: &'a Claim,
    patterns: HashMap<PathBuf, Vec<Ignore>>,
    /// The number of directories with patterns.
    count: usize,
    cost: SearchCost,
}

impl Rules<'_> {
    /// Fails if the copy may lack an entry although it has its directory.
    fn check_entry(&mut self, path: &Path) -> io::Result<()> {
        let scan = &self.claim.scan;
        let (Some(entry), Some(name)) = (scan.get(path), path.file_name()) else { return Ok(()) };
        let is_output = entry.is_directory()
            && (name == "node_modules"
                || OUTPUT_MARKERS.iter().any(|marker| scan.get(&path.join(marker)).is_some()));
        let is_special = name == ".git" || name.as_encoded_bytes().starts_with(b".tenon-");
        let mut may_be_ignored = is_output || is_special;
        for directory in path.ancestors().skip(1) {
            self.read_patterns(directory)?;
            let relative = path.strip_prefix(directory).unwrap_or(path);
            for patterns in self.patterns.get(directory).into_iter().flatten() {
                let decision = patterns.decide(relative, entry.is_directory(), &mut self.cost);
                may_be_ignored |= decision == Some(true);
            }
        }
        if may_be_ignored { Err(decline("Git may ignore an input")) } else { Ok(()) }
    }

    /// Returns whether the copy certainly has a file in a directory. A clone has no empty directories.
    fn has_file(&mut self, directory: &Path) -> bool {
        let entries = &self.claim.scan.entries;
        let start = entries.partition_point(|it| compare_paths(&it.path, directory).is_le());
        let below = entries[start..].iter().take_while(|entry| entry.path.starts_with(directory));
        let mut files = below.filter(|it| matches!(it.kind, ScanKind::File | ScanKind::Symlink(_)));
        files.any(|file| {
            let mut paths = file.path.ancestors().take_while(|path| *path != directory);
            paths.all(|path| self.check_entry(path).is_ok())
        })
    }

    fn read_patterns(&mut self, directory: &Path) -> io::Result<()> {
        let scan = &self.claim.scan;
        let find = |name: &str| scan.get(&directory.join(name));
        if self.patterns.contains_key(directory) {
            return Ok(());
        }
        if find(".gitignore").or(find(".git")).is_none() {
            self.patterns.insert(directory.to_owned(), Vec::new());
            return Ok(());
        }
        self.count += 1;
        // The patterns of such repositories can be in any file.
        let config = self.read(find(".git/config"))?.to_ascii_lowercase();
        let mentions = |word: &[u8]| config.windows(word.len()).any(|part| part == word);
        if [".git", ".git/info"].into_iter().filter_map(find).any(|entry| !entry.is_directory())
            || find(".git/commondir").or(find(".git/config.worktree")).is_some()
            || mentions(b"excludesfile")
            || mentions(b"[include")
            || self.count > MAX_DIRECTORIES
        {
            return Err(decline("the patterns of Git are unknown"));
        }
        let mut patterns = Vec::new();
        for name in [".gitignore", ".git/info/exclude"] {
            let text = self.read(find(name))?;
            let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&text);
            patterns.push(Ignore::parse(text).map_err(io::Error::other)?);
        }
        self.patterns.insert(directory.to_owned(), patterns);
        Ok(())
    }

    /// Returns the content of a file, or nothing if it is missing.
    fn read(&self, file: Option<&ScanEntry>) -> io::Result<Vec<u8>> {
        let Some((file, origin)) = file.zip(self.claim.origin()) else { return Ok(Vec::new()) };
        if !file.is_file() || file.state.size > MAX_FILE_BYTES {
            return Err(decline("a file of Git is too large, or is a link"));
        }
        origin.read_file(file).map_err(io::Error::other)
    }
}
