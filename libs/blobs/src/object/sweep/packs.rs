//! Deletes the lists of unneeded snapshots, and then the packs that no remaining list names.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStoreExt as _};

use super::{GRACE_SECONDS, Sweep};
use crate::object::packed::{LISTS, PACKS, list_order, snapshot_of};
use crate::object::{MAX_CONCURRENT_REQUESTS, now};
use crate::{PackList, PackName, Result, SnapshotId};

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
    /// has not seen.
    fn add_named_packs(&self, lists: &[ObjectMeta], named: &mut HashSet<PackName>) -> Result<()> {
        let paths: Vec<Path> = lists.iter().map(|list| list.location.clone()).collect();
        let objects = self.store.objects.clone();
        let packs: Vec<Vec<PackName>> = self.store.wait("read the lists of snapshots", async move {
            let requests = stream::iter(paths).map(|path| {
                let objects = objects.clone();
                async move {
                    let content = objects.get(&path).await?.bytes().await?;
                    let list = snapshot_of(&path).map(|id| PackList::decode(id, &content));
                    let Some(Ok(list)) = list else {
                        let reason = format!("{path} is damaged or from a newer release; delete it to give up its files");
                        return Err(object_store::Error::Generic { store: "list", source: reason.into() });
                    };
                    Ok(list.packs().iter().map(|pack| pack.name).collect())
                }
            });
            requests.buffer_unordered(MAX_CONCURRENT_REQUESTS).try_collect().await
        })?;
        named.extend(packs.into_iter().flatten());
        Ok(())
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
