//! Decides whether two versions of a file are the same although their segments differ.

use tenon_limits::{Limit, Meter};

use super::data::{Layout, StoredFile};
use super::git;
use super::tree::{Content, TreePath};
use crate::manifest::Segment;
use crate::{ChunkId, ChunkStore, Result, SnapshotId};

/// Beyond these limits, the versions of a file count as different.
const MAX_READ: Limit = Limit::bytes("the files that one merge compares", 4 << 30);
pub(super) const MAX_PARSED_BYTES: u64 = 128 << 20;

/// Returns the part of a file that is the same on each machine, or `None` for an unknown format.
type Extract = fn(&[u8]) -> Option<Vec<u8>>;

/// Compares the versions of files in layers.
pub(super) struct Equivalence<'a> {
    layers: &'a [SnapshotId],
    store: &'a dyn ChunkStore,
    read_bytes: Meter,
}

impl<'a> Equivalence<'a> {
    pub fn new(layers: &'a [SnapshotId], store: &'a dyn ChunkStore) -> Equivalence<'a> {
        Equivalence { layers, store, read_bytes: Meter::new(MAX_READ) }
    }

    /// Returns two layers whose versions of an entry differ. `None` is the removal of the entry.
    pub fn find_difference<'c>(
        &self,
        path: &TreePath,
        mut versions: impl Iterator<Item = (usize, Option<&'c Content>)>,
    ) -> Result<Option<[usize; 2]>> {
        let Some((first_layer, first)) = versions.next() else { return Ok(None) };
        let mut first_digest = None;
        for (layer, other) in versions.filter(|(_, other)| *other != first) {
            let (Some(Content::File { segments: own, .. }), Some(Content::File { segments, .. })) =
                (first, other)
            else {
                return Ok(Some([first_layer, layer]));
            };
            let is_same = if let Some(extract) = extractor(path) {
                if first_digest.is_none() {
                    first_digest = self.digest(path, first_layer, own, extract)?;
                }
                first_digest.is_some()
                    && first_digest == self.digest(path, layer, segments, extract)?
            } else {
                git::is_loose_object(path) || self.has_same_bytes(path, layer, segments, own)?
            };
            if !is_same {
                return Ok(Some([first_layer, layer]));
            }
        }
        Ok(None)
    }

    fn may_read(&self, bytes: u64) -> bool {
        usize::try_from(bytes).is_ok_and(|bytes| self.read_bytes.charge(bytes).is_ok())
    }

    fn digest(
        &self,
        path: &TreePath,
        layer: usize,
        segments: &[Segment],
        extract: Extract,
    ) -> Result<Option<ChunkId>> {
        let size = Layout::new(segments).size();
        if size > MAX_PARSED_BYTES || !self.may_read(size) {
            return Ok(None);
        }
        let bytes =
            StoredFile::new(self.store, self.layers[layer], &path.to_path()).read(segments)?;
        Ok(extract(&bytes).map(|part| ChunkId::of(&part)))
    }

    /// Compares the version of a layer with `other`. Equal files only have different segments if
    /// one of them has holes.
    fn has_same_bytes(
        &self,
        path: &TreePath,
        layer: usize,
        segments: &[Segment],
        other: &[Segment],
    ) -> Result<bool> {
        let (own, other) = (Layout::new(segments), Layout::new(other));
        if own.size() != other.size() || !(own.has_holes() || other.has_holes()) {
            return Ok(false);
        }
        let path = path.to_path();
        let mut file = StoredFile::new(self.store, self.layers[layer], &path);
        own.starts_with(&other, |range| {
            self.may_read(range.end - range.start).then(|| own.read(&range, &mut file)).transpose()
        })
    }
}

/// Returns the function for a file in which a tool records when or where it has run.
fn extractor(path: &TreePath) -> Option<Extract> {
    let mut names = path.names().rev();
    let extract: Extract = match (names.next()?, names.next()?) {
        _ if git::is_index(path) => git::staged_files,
        // The list of a Python package's files has the hash of a file with timestamps.
        (b"RECORD", parent) if parent.ends_with(b".dist-info") => {
            |text| without_lines(text, ".dist-info/uv_cache.json,")
        }
        (b".modules.yaml", b"node_modules") => |text| without_lines(text, "prunedAt"),
        _ => return None,
    };
    Some(extract)
}

fn without_lines(text: &[u8], containing: &str) -> Option<Vec<u8>> {
    let lines = str::from_utf8(text).ok()?.split_inclusive('\n');
    Some(lines.filter(|line| !line.contains(containing)).flat_map(str::bytes).collect())
}
