//! Lists the entries of a snapshot in the form of a scan.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::sync::Arc;

use super::walk::child_path;
use super::{Scan, ScanEntry, ScanKind};
use crate::index::IndexEntry;
use crate::manifest::{ManifestReader, Record};
use crate::{ChunkStore, Result, SnapshotId};

impl Scan {
    /// Returns the entries of a snapshot with the hashes of its files. Only reads the manifest.
    ///
    /// The names of a file with several hard links have the same `state.inode`.
    ///
    /// # Errors
    ///
    /// Returns an error if the manifest is missing, damaged or too large.
    pub fn of_snapshot(id: SnapshotId, store: &dyn ChunkStore) -> Result<Scan> {
        let mut manifest = ManifestReader::new(id, store)?;
        let mut scan = Scan::from_entries(Vec::new());
        // `linked` has the position of each file with several names, and the number of its names.
        let (mut directory, mut linked) = (PathBuf::new(), Vec::<(usize, u64)>::new());
        while let Some(record) = manifest.next()? {
            manifest.chunks.clear();
            let path = record.name().map(|name| child_path(&directory, name)).unwrap_or_default();
            let entry = match record {
                Record::End => {
                    directory.pop();
                    continue;
                }
                Record::Segment(segment) => {
                    scan.memory.charge_segment()?;
                    let file = scan.entries.last_mut().and_then(|file| file.content.as_mut());
                    if let Some(file) = file.and_then(Arc::get_mut) {
                        file.content.push(segment);
                    }
                    continue;
                }
                Record::Directory { meta, .. } => {
                    directory.clone_from(&path);
                    ScanEntry::new(path, ScanKind::Directory, meta)
                }
                Record::File { meta, size, linked: is_linked, .. } => {
                    let mut file = ScanEntry::new(path, ScanKind::File, meta);
                    (file.state.size, file.disk_bytes) = (size, size);
                    file.content = Some(Arc::new(IndexEntry::default()));
                    if is_linked {
                        linked.push((scan.entries.len(), 1));
                        file.state.inode = linked.len() as u64;
                    }
                    file
                }
                Record::Link { to, .. } => {
                    // The manifest reader has checked that the file exists.
                    let Some((first, names)) = linked.get_mut(to as usize) else { continue };
                    *names += 1;
                    ScanEntry { path, ..scan.entries[*first].clone() }
                }
                Record::Symlink { meta, target, .. } => {
                    scan.memory.charge_link_target(&target)?;
                    ScanEntry::new(path, ScanKind::Symlink(OsString::from_vec(target).into()), meta)
                }
                Record::Fifo { meta, .. } => ScanEntry::new(path, ScanKind::Fifo, meta),
                Record::Device { meta, block, device, .. } => {
                    ScanEntry::new(path, ScanKind::Device { block, device }, meta)
                }
            };
            scan.memory.charge_entry(entry.path_bytes())?;
            scan.memory.charge_attributes(&entry.meta.xattrs)?;
            scan.entries.push(entry);
        }
        for entry in scan.entries.iter_mut().filter(|entry| entry.state.inode > 0) {
            entry.links = linked[entry.state.inode as usize - 1].1;
        }
        Ok(scan)
    }
}
