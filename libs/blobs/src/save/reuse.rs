//! Takes the content of unchanged files from an index.

use std::collections::{HashMap, HashSet};

use super::roles::Role;
use super::single::hash_file;
use super::upload::Upload;
use crate::manifest::Segment;
use crate::scan::Source;
use crate::{ChunkId, Error, Options, Result, Scan, SnapshotIndex};

/// Sets the content of the files that have not changed since they were indexed, or since the scan
/// was last hashed or saved. Clears that of all other files.
pub(super) fn find_unchanged(
    scan: &mut Scan,
    index: Option<&SnapshotIndex>,
    options: &Options,
) -> Result<()> {
    for entry in scan.entries.iter_mut().filter(|entry| entry.is_file()) {
        let earlier = entry.content.take().filter(|known| known.seen == entry.state);
        if matches!(entry.source, Source::Stored) {
            entry.content = earlier;
        } else if matches!(entry.source, Source::Directory(_)) {
            entry.content = index
                .and_then(|it| it.current(entry.path_bytes(), &entry.state))
                .cloned()
                .or(earlier);
        }
        if matches!(&entry.source, Source::Directory(directory) if directory.hides_changes)
            && let Some(known) = entry.hash()
        {
            options.check()?;
            let found =
                entry.open().and_then(|file| hash_file(entry.name(), &file, entry.state.size));
            if found.ok() != Some(known) {
                entry.content = None;
            }
        }
    }
    Ok(())
}

/// The parts of a chunk of several small files that are still needed.
struct UsedParts {
    chunk_bytes: u32,
    /// The offset and length of each part.
    parts: Vec<(u32, u32)>,
}

impl UsedParts {
    /// Returns whether a large chunk would be stored and fetched for the sake of a small part. A
    /// snapshot for other users must not contain any bytes of files that were removed or left out.
    fn is_wasteful(&mut self, options: &Options) -> bool {
        self.parts.sort_unstable();
        self.parts.dedup();
        let used: u64 = self.parts.iter().map(|(_, length)| u64::from(*length)).sum();
        let all = u64::from(self.chunk_bytes);
        if options.shared { used < all } else { used * 2 < all }
    }
}

/// Clears the content of files whose chunks the store lacks, or whose chunks should not be used again.
pub(super) fn keep_usable(
    scan: &mut Scan,
    roles: &[Role],
    upload: &Upload<'_>,
    options: &Options,
) -> Result<()> {
    let (mut ids, mut shared) = (HashSet::<ChunkId>::new(), HashMap::new());
    let files = scan.entries.iter().zip(roles).filter(|(_, role)| role.is_file());
    for segment in files.filter_map(|(entry, _)| entry.content.as_ref()).flat_map(|it| &it.content)
    {
        match segment {
            Segment::Part(part) => {
                let unused = || UsedParts { chunk_bytes: part.of, parts: Vec::new() };
                shared.entry(part.id).or_insert_with(unused).parts.push((part.offset, part.length));
            }
            other => ids.extend(other.chunk()),
        }
    }
    let mut unusable = HashSet::new();
    for (id, mut used) in shared {
        let set = if used.is_wasteful(options) { &mut unusable } else { &mut ids };
        set.insert(id);
    }
    unusable.extend(upload.find_missing(&Vec::from_iter(ids))?);
    if !unusable.is_empty() {
        for entry in &mut scan.entries {
            let content = entry.content.iter().flat_map(|known| &known.content);
            let found = content.filter_map(Segment::chunk).find(|id| unusable.contains(id));
            match found {
                Some(id) if matches!(entry.source, Source::Stored) => {
                    return Err(Error::Missing { id });
                }
                Some(_) => entry.content = None,
                None => {}
            }
        }
    }
    Ok(())
}
