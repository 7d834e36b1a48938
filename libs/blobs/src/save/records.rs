//! Converts the entries of a scan to the records of a manifest.

use std::collections::HashMap;
use std::io;
use std::os::unix::ffi::OsStrExt;

use super::SaveResult;
use super::roles::Role;
use crate::manifest::{ManifestWriter, Meta, Record, Segment};
use crate::{Error, Options, Result, ScanEntry, ScanKind, compare_paths};

/// Writes the manifest, and counts its entries in `saved`.
pub(super) fn write_records(
    entries: &[ScanEntry],
    roles: &[Role],
    writer: &mut ManifestWriter<'_>,
    saved: &mut SaveResult,
    options: &Options,
) -> Result<()> {
    // For each file with several hard links: its position, and its number among these files.
    let mut linked = HashMap::new();
    let mut open: Vec<&[u8]> = Vec::new();
    for (at, (entry, role)) in entries.iter().zip(roles).enumerate() {
        let (path, name) = (entry.path_bytes(), entry.name().as_bytes());
        let parent = &path[..(path.len() - name.len()).saturating_sub(1)];
        while open.pop_if(|directory| *directory != parent).is_some() {
            writer.push(&Record::End)?;
        }
        let is_in_order = match at.checked_sub(1) {
            None => path.is_empty() && entry.is_directory(),
            Some(last) => {
                !open.is_empty() && compare_paths(&entries[last].path, &entry.path).is_lt()
            }
        };
        if !is_in_order {
            let error = io::Error::other("the entry does not follow its directory");
            return Err(Error::io("save the selection", &entry.path)(error));
        }
        let (name, meta) = (name.to_vec(), recorded_meta(entry, options));
        let record = match (*role, &entry.kind) {
            (Role::Skipped | Role::Gone, _) | (_, ScanKind::Socket) => continue,
            (Role::Link(first), _) => match linked.get(&first) {
                Some(to) => Record::Link { name, to: *to },
                // The file was removed while it was read.
                None => {
                    saved.changed += 1;
                    continue;
                }
            },
            (role, ScanKind::File) => {
                let is_linked = role == Role::File { is_linked: true };
                if is_linked {
                    linked.insert(at, linked.len() as u64);
                }
                let content = entry.content.as_ref().map_or(&[][..], |known| &known.content);
                let size = content.iter().map(Segment::length).sum();
                writer.push(&Record::File { name, meta, size, linked: is_linked })?;
                for segment in content {
                    saved.bytes += segment.chunk().map_or(0, |_| segment.length());
                    writer.push(&Record::Segment(segment.clone()))?;
                }
                saved.files += 1;
                continue;
            }
            (_, ScanKind::Directory) => {
                open.push(path);
                saved.directories += 1;
                writer.push(&Record::Directory { name, meta })?;
                continue;
            }
            (_, ScanKind::Symlink(target)) => {
                Record::Symlink { name, meta, target: target.as_os_str().as_bytes().to_vec() }
            }
            (_, ScanKind::Fifo) => Record::Fifo { name, meta },
            (_, &ScanKind::Device { block, device }) => {
                Record::Device { name, meta, block, device }
            }
        };
        saved.files += 1;
        writer.push(&record)?;
    }
    open.iter().try_for_each(|_| writer.push(&Record::End))
}

fn recorded_meta(entry: &ScanEntry, options: &Options) -> Meta {
    let mut meta = entry.meta.clone();
    options.meta_editor.edit(&mut meta, entry.is_directory());
    if options.shared {
        let owner = (meta.mode >> 6) & 7;
        meta = Meta { mode: owner * 0o111, mtime: meta.mtime, ..Meta::default() };
    }
    meta
}
