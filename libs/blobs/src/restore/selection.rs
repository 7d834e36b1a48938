//! Selects the entries of a snapshot that are restored, and determines their metadata.

use std::collections::{BTreeSet, VecDeque};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, PathBuf};
use std::sync::Arc;

use crate::manifest::{ManifestReader, Meta, Record, Segment};
use crate::{Options, Result};

/// Applies the restore options to a manifest: skips unselected records and adjusts the metadata of
/// the rest.
pub(super) struct Selection {
    umask: Option<u16>,
    /// The path to restore, split into components. Everything outside this path is skipped.
    only: Vec<Vec<u8>>,
    /// How many leading components of `only` match the path of the current directory.
    matched: usize,
    /// The current nesting depth inside the subtree that is being restored, counted from the
    /// requested path.
    restored_depth: usize,
    /// The current nesting depth inside a skipped directory.
    skipped_depth: usize,
    /// Whether the current file and its segment records are being skipped.
    skips_file: bool,
    /// Whether to remember the segments of the skipped file, because another hard link to it may be
    /// restored later.
    keeps_segments: bool,
    /// If set, only these paths are restored.
    only_paths: Option<Arc<BTreeSet<PathBuf>>>,
    /// The path of the current directory. Only used together with `only_paths`.
    current_dir: PathBuf,
    linked: Vec<Linked>,
    /// Queued records that are restored before the next record is read from the manifest.
    pending: VecDeque<Record>,
    /// The number of restored files that have several hard links.
    restored_links: u64,
    /// Whether the snapshot contains the requested path.
    pub found: bool,
    /// The number of device nodes that were skipped because the `umask` option is set.
    pub skipped: u64,
}

/// A file with several hard links.
enum Linked {
    /// The file was restored. The value is its index among the restored files with multiple hard
    /// links.
    Restored(u64),
    /// The file's first hard link was skipped. The next link to be restored is created as a regular
    /// file with this content.
    LeftOut { meta: Meta, size: u64, segments: Vec<Segment> },
}

impl Selection {
    pub fn new(options: &Options) -> Selection {
        let names = options.only.components().filter_map(|part| match part {
            Component::Normal(name) => Some(name.as_bytes().to_vec()),
            _ => None,
        });
        let only: Vec<Vec<u8>> = names.collect();
        let all = only.is_empty();
        Selection {
            umask: options.umask,
            only,
            matched: 0,
            restored_depth: usize::from(all),
            skipped_depth: 0,
            skips_file: false,
            keeps_segments: false,
            only_paths: options.only_paths.clone(),
            current_dir: PathBuf::new(),
            pending: VecDeque::new(),
            linked: Vec::new(),
            restored_links: 0,
            found: all,
            skipped: 0,
        }
    }

    /// Returns whether the snapshot contains the requested path. The caller must already have read
    /// the first record of `manifest`.
    pub fn search_in(mut self, manifest: &mut ManifestReader<'_>) -> Result<bool> {
        while !self.found {
            let Some(record) = manifest.next()? else { return Ok(false) };
            manifest.chunks.clear();
            self.filter_record(record);
        }
        Ok(true)
    }

    /// Returns the next record to restore, with changed metadata if necessary.
    pub fn next(&mut self, manifest: &mut ManifestReader<'_>) -> Result<Option<Record>> {
        loop {
            if let Some(record) = self.pending.pop_front() {
                return Ok(Some(record));
            }
            let Some(record) = manifest.next()? else { return Ok(None) };
            manifest.chunks.clear();
            if let Some(record) = self.filter_record(record) {
                return Ok(Some(record));
            }
        }
    }

    fn filter_record(&mut self, record: Record) -> Option<Record> {
        match record {
            Record::Segment(segment) if self.skips_file => {
                if let Some(Linked::LeftOut { segments, .. }) =
                    self.linked.last_mut().filter(|_| self.keeps_segments)
                {
                    segments.push(segment);
                }
                None
            }
            Record::Segment(_) => Some(record),
            Record::End => self.leave_directory().then_some(record),
            Record::Directory { name, meta } => {
                let meta = self.enter_directory(&name).then(|| self.meta(meta))?;
                Some(Record::Directory { name, meta })
            }
            Record::File { name, meta, size, linked } => {
                self.skips_file = !self.is_selected(&name);
                self.keeps_segments = self.skips_file && linked;
                let meta = self.meta(meta);
                if self.keeps_segments {
                    self.linked.push(Linked::LeftOut { meta, size, segments: Vec::new() });
                    return None;
                }
                if linked {
                    self.linked.push(Linked::Restored(self.restored_links));
                    self.restored_links += 1;
                }
                (!self.skips_file).then_some(Record::File { name, meta, size, linked })
            }
            Record::Symlink { name, meta, target } => self
                .is_selected(&name)
                .then(|| Record::Symlink { name, meta: self.meta(meta), target }),
            Record::Link { name, to } => {
                if !self.is_selected(&name) {
                    return None;
                }
                // The manifest reader has checked that the file exists.
                let first = self.linked.get_mut(usize::try_from(to).ok()?)?;
                match std::mem::replace(first, Linked::Restored(self.restored_links)) {
                    Linked::Restored(to) => {
                        *first = Linked::Restored(to);
                        Some(Record::Link { name, to })
                    }
                    Linked::LeftOut { meta, size, segments } => {
                        self.restored_links += 1;
                        self.pending = segments.into_iter().map(Record::Segment).collect();
                        Some(Record::File { name, meta, size, linked: true })
                    }
                }
            }
            Record::Fifo { name, meta } => {
                self.is_selected(&name).then(|| Record::Fifo { name, meta: self.meta(meta) })
            }
            Record::Device { ref name, .. } => {
                let wanted = self.is_selected(name);
                self.skipped += u64::from(wanted && self.umask.is_some());
                (wanted && self.umask.is_none()).then_some(record)
            }
        }
    }

    /// Returns the metadata for a restored entry. If a umask is set, this only includes the
    /// permissions and the modification time.
    pub fn meta(&self, meta: Meta) -> Meta {
        let Some(umask) = self.umask else { return meta };
        // Only root changes owners, so the new owner is root.
        let (uid, gid) = (0, 0);
        let mode = meta.mode & 0o777 & !umask;
        Meta { mode, uid, gid, mtime: meta.mtime, xattrs: Vec::new() }
    }

    fn enter_directory(&mut self, name: &[u8]) -> bool {
        if let Some(these) = &self.only_paths {
            self.current_dir.push(OsStr::from_bytes(name));
            let next = these.range::<PathBuf, _>(&self.current_dir..).next();
            if self.skipped_depth == 0
                && next.is_none_or(|next| !next.starts_with(&self.current_dir))
            {
                self.skipped_depth = 1;
                return false;
            }
        }
        if self.skipped_depth > 0 {
            self.skipped_depth += 1;
        } else if self.restored_depth > 0 {
            self.restored_depth += 1;
        } else if self.is_next_component(name) {
            self.matched += 1;
            self.restored_depth = usize::from(self.matched == self.only.len());
            self.found |= self.restored_depth > 0;
        } else {
            self.skipped_depth = 1;
        }
        self.skipped_depth == 0
    }

    /// Handles the end of a directory. Returns `false` if the directory was left out.
    fn leave_directory(&mut self) -> bool {
        self.current_dir.pop();
        if self.skipped_depth > 0 {
            self.skipped_depth -= 1;
            return false;
        }
        self.restored_depth = self.restored_depth.saturating_sub(1);
        if self.restored_depth == 0 {
            self.matched = self.matched.saturating_sub(1);
        }
        true
    }

    /// Returns whether the non-directory entry `name` should be restored.
    fn is_selected(&mut self, name: &[u8]) -> bool {
        let path = || self.current_dir.join(OsStr::from_bytes(name));
        if self.only_paths.as_ref().is_some_and(|these| !these.contains(&path())) {
            return false;
        }
        if self.skipped_depth > 0 || self.restored_depth > 0 {
            return self.skipped_depth == 0;
        }
        let is_requested = self.matched + 1 == self.only.len() && self.is_next_component(name);
        self.found |= is_requested;
        is_requested
    }

    /// Returns whether `name` is the next component of the requested path.
    fn is_next_component(&self, name: &[u8]) -> bool {
        self.only.get(self.matched).is_some_and(|next| next == name)
    }
}
