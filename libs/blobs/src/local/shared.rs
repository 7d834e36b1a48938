//! Files whose disk blocks are shared with the original files (reflinks), so that they need no
//! additional space.
//!
//! Such a file becomes a pack: it contains the original content and a trailer. Because there are no
//! record headers before the chunks, the bit [`PLAIN`] is set in the length of each trailer entry.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustix::fs::ioctl_ficlone;

use super::pack::{Pack, list, sync_dir};
use super::{ChunkLocation, LocalStore, lock};
use crate::store::{SharedChunk, SharedFile};
use crate::{Error, Result};

/// A flag bit in a chunk's length field. It marks a chunk that is stored uncompressed and without a
/// record header.
pub const PLAIN: u32 = 1 << 31;

/// The file name suffix of a reflink copy whose chunks have not been added to the store yet.
pub const UNFINISHED: &str = ".shared";

impl LocalStore {
    /// Creates a reflink (copy-on-write) copy of a file. Returns `None` if the file system does not
    /// support reflinks, or if the file is too large for 32-bit offsets.
    pub(super) fn share_file(&self, file: &File) -> Result<Option<SharedFile>> {
        let length = file.metadata().map_or(u64::MAX, |meta| meta.len());
        if length > u64::from(u32::MAX) {
            return Ok(None);
        }
        let number = self.shared.fetch_add(1, Ordering::Relaxed);
        let path = self.dir.join(format!("{number}{UNFINISHED}"));
        let mut options = OpenOptions::new();
        let copy = options.read(true).write(true).create(true).truncate(true).mode(0o600);
        let copy = copy.open(&path).map_err(Error::io("create", &path))?;
        let shared = SharedFile { file: copy, path };
        // This fails on most file systems, and always if the original is on another one.
        Ok(ioctl_ficlone(&shared.file, file).is_ok().then_some(shared))
    }

    /// Adds a reflink copy of a file to the store as a pack file. Only chunks that are new to the
    /// store are registered.
    pub(super) fn keep_shared_file(
        &self,
        shared: &SharedFile,
        chunks: &[SharedChunk],
    ) -> Result<()> {
        let index = lock(&self.index);
        let mut new: Vec<&SharedChunk> =
            chunks.iter().filter(|chunk| !index.places.contains_key(&chunk.id)).collect();
        drop(index);
        new.sort_unstable_by_key(|chunk| chunk.id);
        new.dedup_by_key(|chunk| chunk.id);
        if new.is_empty() {
            return Ok(());
        }
        let mut listed = Vec::new();
        for chunk in &new {
            list(&mut listed, chunk.id, chunk.offset, chunk.length | PLAIN);
        }
        let mut appender = lock(&self.appender);
        let number = appender.next_number;
        appender.next_number += 1;
        drop(appender);
        let path = self.dir.join(format!("pack-{number:08}"));
        let file = shared.file.try_clone().map_err(Error::io("open", &path))?;
        let length = file.metadata().map_err(Error::io("read the metadata", &path))?.len();
        let pack = Pack::of(number, path.clone(), file, length, listed);
        pack.seal()?;
        std::fs::rename(&shared.path, &path).map_err(Error::io("create", &path))?;
        sync_dir(&self.dir)?;
        let mut index = lock(&self.index);
        index.packs.insert(number, Arc::new(pack));
        for chunk in new {
            let (offset, length) = (chunk.offset, chunk.length);
            let place =
                ChunkLocation { pack: number, offset, length, touched: self.now(), is_plain: true };
            index.places.insert(chunk.id, place);
        }
        Ok(())
    }
}
