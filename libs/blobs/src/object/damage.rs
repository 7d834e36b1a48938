//! Records which packs are damaged, so that all users of the store treat their chunks as absent.
//!
//! A damaged pack stays in the store, because other snapshots may need only its intact chunks. A
//! *marker* is the object `packs/damaged/<pack>/<version>-<hash>`, and contains the IDs of damaged
//! chunks. The version is the time at which the pack was written, so a marker stops applying if an
//! operator puts an intact copy back. A missing pack gets an empty marker, so that a save notices it
//! without a request for each pack. Older releases ignore markers, because their names are not those
//! of packs.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt as _};

use super::{ObjectStore, is_not_found};
use crate::{ChunkId, Pack, PackList, PackName, Result, SnapshotId};

/// The folder of the markers. It is inside that of the packs, because the policy of a bucket may
/// only permit known folders.
pub(super) const MARKERS: &str = "packs/damaged";
/// The time for which readers use one listing of the markers.
const LISTING_LIFETIME: Duration = Duration::from_secs(5);

/// The file names of the markers of each pack.
type Markers = HashMap<PackName, Vec<String>>;

/// The latest listing of the markers, with the time at which it began.
#[derive(Default)]
pub(crate) struct MarkerCache(Mutex<Option<(Instant, Arc<Markers>)>>);

impl MarkerCache {
    fn lock(&self) -> MutexGuard<'_, Option<(Instant, Arc<Markers>)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The results of earlier requests that a check of several snapshots can reuse.
#[derive(Default)]
pub struct KnownPacks {
    present: HashSet<Pack>,
    markers: Option<Arc<Markers>>,
}

/// The recorded damage of some packs. It has no entry for an intact pack.
#[derive(Default)]
pub(super) struct PackDamage {
    /// The packs that are missing or have the wrong size.
    pub absent: HashSet<Pack>,
    chunks: HashMap<Pack, HashSet<ChunkId>>,
}

impl PackDamage {
    /// Returns whether the copy of a chunk in this pack is unusable.
    pub fn affects(&self, id: &ChunkId, pack: &Pack) -> bool {
        self.absent.contains(pack) || self.chunks.get(pack).is_some_and(|ids| ids.contains(id))
    }

    /// Returns whether a part of a snapshot's table is unusable.
    pub fn affects_table(&self, list: &PackList) -> bool {
        list.table_chunks().any(|(id, pack)| self.affects(&id, &pack))
    }
}

/// Returns the pack to which a marker belongs, or `None` for an object that is no marker.
pub(super) fn pack_of(marker: &Path) -> Option<PackName> {
    let parts: Vec<_> = marker.parts().collect();
    let [.., pack, _] = &parts[..] else { return None };
    PackName::parse(pack.as_ref())
}

/// Returns the start of the names of the markers that apply to a stored pack.
pub(super) fn version_of(pack: &ObjectMeta) -> String {
    format!("{}-", pack.last_modified.timestamp_micros())
}

impl ObjectStore {
    /// Returns whether a snapshot is stored in packs that all exist, and none of its chunks is known
    /// to be damaged.
    pub fn has_all_packs(&self, snapshot: SnapshotId, known: &mut KnownPacks) -> Result<bool> {
        let Some(stored) = self.read_list(snapshot)? else { return Ok(false) };
        let mut packs = stored.list.packs().to_vec();
        packs.retain(|pack| !known.present.contains(pack));
        let absent = self.absent_packs(&packs)?;
        known.present.extend(packs.into_iter().filter(|pack| !absent.contains(pack)));
        if !absent.is_empty() {
            return Ok(false);
        }
        let markers = match &known.markers {
            Some(markers) => markers,
            None => known.markers.insert(self.list_markers()?),
        };
        Ok(!self.is_affected(&stored.list, markers)?)
    }

    /// Returns whether a verification has found that a snapshot needs a missing pack or a damaged
    /// chunk. `list` must be the snapshot's newest list.
    pub fn is_damaged(&self, list: &PackList) -> Result<bool> {
        self.is_affected(list, &*self.list_markers()?)
    }

    /// Like [`ObjectStore::is_damaged`], but usually needs no request. It can miss damage that
    /// another process has found in the last seconds.
    pub fn was_damaged(&self, list: &PackList) -> Result<bool> {
        let cached = self.markers.lock().clone();
        match cached.filter(|(listed, _)| listed.elapsed() < LISTING_LIFETIME) {
            Some((_, markers)) => self.is_affected(list, &markers),
            None => self.is_damaged(list),
        }
    }

    /// Returns those of the packs in which a verification has found any damage.
    pub fn damaged_packs(&self, packs: &[Pack]) -> Result<HashSet<Pack>> {
        let damage = self.find_damage(packs)?;
        Ok(damage.absent.into_iter().chain(damage.chunks.into_keys()).collect())
    }

    pub(super) fn find_damage(&self, packs: &[Pack]) -> Result<PackDamage> {
        self.read_markers(packs, &*self.list_markers()?)
    }

    /// Stores a marker. `version` is the result of [`version_of`], or empty for an absent pack.
    pub(super) fn write_marker(
        &self,
        pack: PackName,
        version: &str,
        ids: &[ChunkId],
    ) -> Result<()> {
        let content: Vec<u8> = ids.iter().flat_map(|id| id.0).collect();
        let name = format!("{MARKERS}/{pack}/{version}{}", ChunkId::of(&content));
        self.put_file(&name, content.into())?;
        *self.markers.lock() = None;
        Ok(())
    }

    /// Returns the size and the time of a pack, or `None` if it does not exist.
    pub(super) fn find_pack_object(&self, name: PackName) -> Result<Option<ObjectMeta>> {
        let (objects, path) = (self.objects.clone(), self.pack_path(name));
        self.wait("find a pack", async move {
            match objects.head(&path).await {
                Err(error) if is_not_found(&error) => Ok(None),
                object => object.map(Some),
            }
        })
    }

    fn is_affected(&self, list: &PackList, markers: &Markers) -> Result<bool> {
        let damage = self.read_markers(list.packs(), markers)?;
        if !damage.absent.is_empty() || damage.affects_table(list) {
            return Ok(true);
        }
        if damage.chunks.is_empty() {
            return Ok(false);
        }
        let Some(packed) = self.open_packed(list.snapshot())? else { return Ok(true) };
        let is_needed = |id: &ChunkId, pack: &Pack| packed.find_pack(id).as_ref() == Some(pack);
        Ok(damage.chunks.iter().any(|(pack, ids)| ids.iter().any(|id| is_needed(id, pack))))
    }

    fn list_markers(&self) -> Result<Arc<Markers>> {
        let began = Instant::now();
        let mut markers = Markers::new();
        for page in self.list_pages(MARKERS) {
            for ObjectMeta { location, .. } in page? {
                if let Some((pack, name)) = pack_of(&location).zip(location.filename()) {
                    markers.entry(pack).or_default().push(name.to_owned());
                }
            }
        }
        let markers = Arc::new(markers);
        *self.markers.lock() = Some((began, markers.clone()));
        Ok(markers)
    }

    /// Sends requests only for the packs that have markers.
    fn read_markers(&self, packs: &[Pack], markers: &Markers) -> Result<PackDamage> {
        let mut damage = PackDamage::default();
        for pack in packs {
            let Some(names) = markers.get(&pack.name) else { continue };
            let object = self.find_pack_object(pack.name)?;
            let Some(object) = object.filter(|object| object.size == u64::from(pack.size)) else {
                damage.absent.insert(*pack);
                continue;
            };
            let version = version_of(&object);
            for name in names.iter().filter(|name| name.starts_with(&version)) {
                if let Some(content) = self.get_file(&format!("{MARKERS}/{}/{name}", pack.name))? {
                    let ids = content.chunks(size_of::<ChunkId>()).filter_map(ChunkId::from_bytes);
                    damage.chunks.entry(*pack).or_default().extend(ids);
                }
            }
        }
        Ok(damage)
    }
}
