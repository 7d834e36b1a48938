//! Deletes the lists of unneeded snapshots, then the packs that no remaining list names, and then
//! the markers of these packs.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::{ObjectMeta, ObjectStoreExt as _};

use super::{GRACE_SECONDS, Sweep};
use crate::object::damage::{MARKERS, pack_of};
use crate::object::packed::{LISTS, PACKS, list_order, snapshot_of};
use crate::object::{MAX_CONCURRENT_REQUESTS, now};
use crate::{Error, PackList, PackName, Result, SnapshotId};

impl Sweep<'_> {
    pub(super) fn delete_packs(&mut self) -> Result<()> {
        let began = now();
        let Some(named) = self.delete_lists(began)? else { return Ok(()) };
        for page in self.store.list_pages(PACKS) {
            let mut unneeded = page?;
            unneeded.retain(|pack| {
                let name = pack.location.filename().and_then(PackName::parse);
                name.is_some_and(|name| !named.contains(&name)) && !self.is_recent(pack, began)
            });
            if !unneeded.is_empty() && self.must_stop()? {
                break;
            }
            self.delete(&unneeded);
        }
        self.delete_markers(&named)
    }

    /// Deletes the markers of the packs that no longer exist, and that no list names.
    fn delete_markers(&mut self, named: &HashSet<PackName>) -> Result<()> {
        for page in self.store.list_pages(MARKERS) {
            for marker in page? {
                let Some(pack) = pack_of(&marker.location) else { continue };
                if named.contains(&pack) || self.store.find_pack_object(pack)?.is_some() {
                    continue;
                }
                if self.delete(&[marker])
                    && let Some(directory) = self.store.directory()
                {
                    // This fails if the pack has another marker.
                    let _ = std::fs::remove_dir(directory.join(MARKERS).join(pack.to_string()));
                }
            }
        }
        Ok(())
    }

    /// Deletes the unneeded lists. Returns the packs that the others name, or `None` if the sweep
    /// must stop.
    fn delete_lists(&mut self, began: i64) -> Result<Option<HashSet<PackName>>> {
        let mut named = HashSet::new();
        let mut newest: HashMap<SnapshotId, ObjectMeta> = HashMap::new();
        for page in self.store.list_pages(LISTS) {
            let (mut kept, mut unneeded) = (Vec::new(), Vec::new());
            for list in page? {
                let Some(snapshot) = snapshot_of(&list.location) else { continue };
                if self.is_recent(&list, began) {
                    kept.push(list);
                } else if self.needed.contains(&snapshot) {
                    kept.push(list.clone());
                    unneeded.extend(keep_newest(&mut newest, snapshot, list));
                } else {
                    unneeded.push(list);
                }
            }
            self.add_named_packs(&kept, &mut named)?;
            if !unneeded.is_empty() && self.must_stop()? {
                return Ok(None);
            }
            if self.delete(&unneeded) {
                self.forget_lists(&unneeded);
            } else {
                // A list that remains must not lose its packs.
                let remaining = self.store.retain_existing(unneeded)?;
                self.add_named_packs(&remaining, &mut named)?;
            }
        }
        Ok(Some(named))
    }

    /// Fails if a list is gone, because another cluster may have replaced it by one that this sweep
    /// has not seen. Also fails if a list is unreadable, unless a later save has replaced it.
    fn add_named_packs(&self, lists: &[ObjectMeta], named: &mut HashSet<PackName>) -> Result<()> {
        let (objects, listed) = (self.store.objects.clone(), lists.to_vec());
        let packs: Vec<Option<Vec<PackName>>> =
            self.store.wait("read the lists of snapshots", async move {
                let requests = stream::iter(listed).map(|ObjectMeta { location, .. }| {
                    let objects = objects.clone();
                    async move {
                        let content = objects.get(&location).await?.bytes().await?;
                        let list = snapshot_of(&location)
                            .and_then(|id| PackList::decode(id, &content).ok());
                        Ok(list.map(|list| list.packs().iter().map(|pack| pack.name).collect()))
                    }
                });
                requests.buffered(MAX_CONCURRENT_REQUESTS).try_collect().await
            })?;
        for (list, packs) in lists.iter().zip(packs) {
            match packs {
                Some(packs) => named.extend(packs),
                None => named.extend(self.find_replacing_packs(list)?),
            }
        }
        Ok(())
    }

    /// Returns the packs of the list that has replaced an unreadable one. Fails if there is none.
    fn find_replacing_packs(&self, list: &ObjectMeta) -> Result<Vec<PackName>> {
        let newest = snapshot_of(&list.location).map_or(Ok(None), |id| self.store.read_list(id))?;
        match newest.filter(|newest| newest.written >= list.last_modified.timestamp()) {
            Some(newest) => Ok(newest.list.packs().iter().map(|pack| pack.name).collect()),
            None => Err(Error::Remote {
                action: format!("read the lists of snapshots in {}", self.store.url),
                reason: format!(
                    "{} is damaged or from a newer release; delete it to give up its files",
                    list.location
                ),
            }),
        }
    }

    fn is_recent(&self, object: &ObjectMeta, began: i64) -> bool {
        self.is_protected(object.last_modified.timestamp(), GRACE_SECONDS, began)
    }

    /// Returns whether all objects were deleted.
    fn delete(&mut self, objects: &[ObjectMeta]) -> bool {
        let paths = objects.iter().map(|object| object.location.clone());
        match self.store.remove_paths(paths.collect()) {
            Ok(()) => {
                self.outcome.deleted += objects.len() as u64;
                true
            }
            Err(error) => {
                self.failure = Some(error);
                false
            }
        }
    }

    fn forget_lists(&self, deleted: &[ObjectMeta]) {
        for snapshot in deleted.iter().filter_map(|list| snapshot_of(&list.location)) {
            self.store.snapshots.remove(snapshot);
            if let Some(directory) = self.store.directory() {
                // This fails if the snapshot has another list.
                let _ = std::fs::remove_dir(directory.join(LISTS).join(snapshot.to_string()));
            }
        }
    }
}

/// Records a list of a needed snapshot. Returns the older one if the snapshot now has two.
fn keep_newest(
    newest: &mut HashMap<SnapshotId, ObjectMeta>,
    snapshot: SnapshotId,
    list: ObjectMeta,
) -> Option<ObjectMeta> {
    match newest.entry(snapshot) {
        Entry::Occupied(known) if list_order(known.get()) > list_order(&list) => Some(list),
        Entry::Occupied(mut known) => Some(known.insert(list)),
        Entry::Vacant(unknown) => {
            unknown.insert(list);
            None
        }
    }
}
