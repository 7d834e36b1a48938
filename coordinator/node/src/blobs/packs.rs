//! Lets agents transfer packs of chunks to and from the object store, without its credentials.
//!
//! A coordinator chooses the name of each new pack, and issues presigned URLs for single packs. Only
//! coordinators write the list that completes a snapshot. The caller must check that the agent may
//! read the snapshots that it names.

use std::collections::{BTreeSet, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tenon_blobs::{
    ChunkId, EncodedChunk, GRACE_PERIOD, ObjectStore, Pack, PackAccess, PackList, PackName,
    SnapshotId, StoredList,
};
use tenon_fault::{Fault, Result, codes};
use tenon_proto::agent::v1::{PackGrant, PackGrants, PackTicket};
use tokio::time::Instant;

use super::Holder;
use crate::Handle;

/// The time for which a grant permits transfers.
const GRANT_LIFETIME: Duration = Duration::from_hours(1);
/// The maximum age of a pack or list that a new snapshot can use although the cluster does not need
/// it. The garbage collection spares it for twice as long.
const MAX_UNNEEDED_AGE: Duration = Duration::from_secs(GRACE_PERIOD.as_secs() / 2);
/// The age at which saving an unchanged snapshot writes its list again. The snapshot is then kept
/// for longer than the agent can report it, even if the cluster stops needing it in the meantime.
const LIST_REFRESH_AGE: Duration = Duration::from_secs(GRACE_PERIOD.as_secs() / 4);
/// The maximum number of packs whose existence is checked before a snapshot is accepted. A larger
/// snapshot gets a random sample.
const MAX_CHECKED_PACKS: usize = 1024;

/// A new snapshot whose packs an agent has stored.
pub struct Commit {
    /// The root of the snapshot, and all its packs.
    pub list: PackList,
    /// The tickets of the packs that the agent has written.
    pub tickets: Vec<PackTicket>,
    /// The snapshot from which the other packs come.
    pub base: Option<SnapshotId>,
}

impl Handle {
    /// Returns the list of a snapshot, or `None` if the current store does not have it in packs.
    pub async fn find_pack_list(&self, snapshot: SnapshotId) -> Result<Option<Arc<StoredList>>> {
        if !self.has_object_store() {
            return Ok(None);
        }
        self.with_object_store(move |store| store.find_list(snapshot)).await
    }

    /// Like [`Handle::find_pack_list`], but returns `None` if the packs are known to be damaged. An
    /// agent then asks for single chunks, which can have other copies, and saves without these packs.
    pub async fn find_intact_pack_list(
        &self,
        snapshot: SnapshotId,
    ) -> Result<Option<Arc<StoredList>>> {
        let Some(stored) = self.find_pack_list(snapshot).await? else { return Ok(None) };
        self.with_object_store(move |store| {
            if !store.was_damaged(&stored.list)? {
                return Ok(Some(stored));
            }
            // Another coordinator may have accepted a new list.
            read_intact_list(store, snapshot)
        })
        .await
    }

    /// Lets `holder` read packs of a snapshot.
    pub async fn grant_packs(
        &self,
        holder: Option<&Holder>,
        snapshot: SnapshotId,
        names: Vec<PackName>,
    ) -> Result<PackGrants> {
        let find_foreign = |stored: Option<Arc<StoredList>>| {
            let packs = stored.iter().flat_map(|stored| stored.list.packs());
            let own: HashSet<PackName> = packs.map(|pack| pack.name).collect();
            names.iter().find(|name| !own.contains(name)).copied()
        };
        let mut foreign = find_foreign(self.find_pack_list(snapshot).await?);
        if foreign.is_some() && self.has_object_store() {
            // Another coordinator may have accepted a new list.
            foreign =
                find_foreign(self.with_object_store(move |store| store.read_list(snapshot)).await?);
        }
        if let Some(name) = foreign {
            return Err(unusable_packs(&format!("snapshot {snapshot} has no pack {name}")));
        }
        self.create_grants(holder, PackAccess::Read, names).await
    }

    /// Lets `holder` write new packs. Returns no grants if the cluster stores no packs.
    pub async fn create_packs(&self, holder: Option<&Holder>, count: usize) -> Result<PackGrants> {
        self.require_member()?;
        if !self.has_object_store() {
            return Ok(PackGrants::default());
        }
        self.create_grants(holder, PackAccess::Write, (0..count).map(|_| new_name()).collect())
            .await
    }

    async fn create_grants(
        &self,
        holder: Option<&Holder>,
        access: PackAccess,
        names: Vec<PackName>,
    ) -> Result<PackGrants> {
        self.require_object_store(access)?;
        let tickets = self.tickets(holder, access)?;
        let grants = self.with_object_store(move |store| {
            let urls = store.sign_packs(&names, access, GRANT_LIFETIME).unwrap_or_else(|error| {
                tracing::warn!(%error, "files pass through this coordinator, because it cannot sign URLs");
                None
            });
            let mut urls = urls.into_iter().flatten();
            let grant = |name: PackName| PackGrant {
                ticket: Some(tickets.issue(name)),
                url: urls.next().unwrap_or_default(),
            };
            Ok(names.into_iter().map(grant).collect())
        });
        Ok(PackGrants { grants: grants.await?, lifetime_ms: GRANT_LIFETIME.as_secs() * 1000 })
    }

    /// Returns a range of a pack, or `None` if the pack does not exist.
    pub async fn read_pack(
        &self,
        holder: Option<&Holder>,
        ticket: &PackTicket,
        range: Range<u32>,
    ) -> Result<Option<Bytes>> {
        let name = self.check_ticket(holder, PackAccess::Read, ticket)?;
        self.with_object_store(move |store| store.read_pack(name, range)).await
    }

    /// Stores a pack.
    pub async fn write_pack(
        &self,
        holder: Option<&Holder>,
        ticket: &PackTicket,
        content: Bytes,
    ) -> Result<()> {
        let name = self.check_ticket(holder, PackAccess::Write, ticket)?;
        self.require_object_store(PackAccess::Write)?;
        self.with_object_store(move |store| store.write_pack(name, content)).await
    }

    fn check_ticket(
        &self,
        holder: Option<&Holder>,
        access: PackAccess,
        ticket: &PackTicket,
    ) -> Result<PackName> {
        let name = self.tickets(holder, access)?.check(ticket, GRANT_LIFETIME);
        name.ok_or_else(|| unusable_packs("the ticket for the pack is invalid or has expired"))
    }

    /// Stores the list of a new snapshot. Afterwards, the snapshot is kept for at least a day.
    pub async fn commit_snapshot(
        &self,
        holder: Option<&Holder>,
        commit: Commit,
        deadline: Instant,
    ) -> Result<()> {
        let snapshot = commit.list.snapshot();
        let base = match commit.base {
            Some(base) if self.is_lost_claim(base).await => {
                return Err(unusable_packs("files of the previous snapshot are lost"));
            }
            Some(base) => self.find_pack_list(base).await?,
            None => None,
        };
        let existing = if commit.base == Some(snapshot) {
            self.with_object_store(move |store| read_intact_list(store, snapshot)).await?
        } else {
            self.find_usable_list(snapshot, deadline).await?
        };
        // An agent that can read a snapshot must not be able to replace its packs.
        let (list, source) = match existing {
            Some(existing) if existing.age() < LIST_REFRESH_AGE => return Ok(()),
            Some(existing) => (existing.list.clone(), Some(existing)),
            None if commit.base == Some(snapshot) => {
                return Err(unusable_packs("files of the previous snapshot are lost"));
            }
            None => {
                self.check_packs(holder, &commit, base.as_deref()).await?;
                (commit.list, base)
            }
        };
        let check_source = async || match &source {
            Some(source) if !self.is_protected(source, deadline).await? => {
                Err(unusable_packs("the previous snapshot is no longer kept"))
            }
            _ => Ok(()),
        };
        check_source().await?;
        self.require_object_store(PackAccess::Write)?;
        self.with_object_store(move |store| store.write_list(&list, new_name())).await?;
        // A garbage collection that has not seen the new list began before this check, and has
        // therefore kept the packs of the source.
        check_source().await
    }

    /// Returns the list of a snapshot that is complete, and that no garbage collection is deleting.
    async fn find_usable_list(
        &self,
        snapshot: SnapshotId,
        deadline: Instant,
    ) -> Result<Option<Arc<StoredList>>> {
        let stored = self.with_object_store(move |store| read_intact_list(store, snapshot)).await?;
        let Some(stored) = stored else { return Ok(None) };
        let packs = stored.list.packs().to_vec();
        let is_usable = self.is_protected(&stored, deadline).await?
            && self.with_object_store(move |store| store.absent_packs(&packs)).await?.is_empty();
        Ok(is_usable.then_some(stored))
    }

    /// Returns whether every garbage collection until now has kept a snapshot.
    async fn is_protected(&self, stored: &StoredList, deadline: Instant) -> Result<bool> {
        Ok(stored.age() < MAX_UNNEEDED_AGE
            || self.is_snapshot_of(stored.list.snapshot(), |_| true, deadline).await?)
    }

    /// Fails unless each pack of a new snapshot exists, is not known to be damaged, and belongs to its
    /// base or was written by `holder`.
    async fn check_packs(
        &self,
        holder: Option<&Holder>,
        commit: &Commit,
        base: Option<&StoredList>,
    ) -> Result<()> {
        let inherited: HashSet<&Pack> = base.iter().flat_map(|base| base.list.packs()).collect();
        let tickets = self.tickets(holder, PackAccess::Write)?;
        let check = |ticket: &PackTicket| tickets.check(ticket, MAX_UNNEEDED_AGE);
        let written: HashSet<PackName> = commit.tickets.iter().filter_map(check).collect();
        let mut packs = commit.list.packs().to_vec();
        let is_foreign = |pack: &&Pack| !inherited.contains(pack) && !written.contains(&pack.name);
        if let Some(pack) = packs.iter().find(is_foreign) {
            return Err(unusable_packs(&format!("pack {} has no valid ticket", pack.name)));
        }
        let old: Vec<Pack> =
            packs.iter().filter(|pack| inherited.contains(pack)).copied().collect();
        if !old.is_empty() {
            let damaged = self.with_object_store(move |store| store.damaged_packs(&old)).await?;
            if let Some(pack) = damaged.iter().next() {
                return Err(unusable_packs(&format!("pack {} is damaged or missing", pack.name)));
            }
        }
        // The store may have lost an old pack. And on the agent's network, another server may respond
        // at the address of the store.
        let salt = new_name().0;
        packs.sort_by_cached_key(|pack| ChunkId::of(&[salt, pack.name.0].concat()));
        packs.truncate(MAX_CHECKED_PACKS);
        match self.with_object_store(move |store| store.absent_packs(&packs)).await?.iter().next() {
            Some(pack) => Err(unusable_packs(&format!("pack {} is not in the store", pack.name))),
            None => Ok(()),
        }
    }

    /// Returns whether the current store or a previous one can contain packs.
    pub fn may_have_packs(&self) -> bool {
        self.member().is_some_and(|member| !member.blobs.object_stores().is_empty())
    }

    /// Returns those of the chunks that are in the packs of one of the snapshots. This can read the
    /// tables of all of them, so it is only for clients that do not name their snapshot.
    pub async fn search_packs(
        &self,
        snapshots: BTreeSet<SnapshotId>,
        mut ids: Vec<ChunkId>,
    ) -> Result<Vec<EncodedChunk>> {
        let (stores, mut found) = (self.require_member()?.blobs.object_stores(), Vec::new());
        for store in stores {
            for &snapshot in &snapshots {
                let (store, wanted) = (store.clone(), ids.clone());
                found
                    .extend(self.with_stores(move |_| store.read_packed(snapshot, &wanted)).await?);
                ids.retain(|id| found.iter().all(|chunk| chunk.id != *id));
                if ids.is_empty() {
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }

    async fn with_object_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&ObjectStore) -> tenon_blobs::Result<T> + Send + 'static,
    ) -> Result<T> {
        let result = self.with_stores(move |stores| stores.shared().map(work).transpose()).await?;
        result.ok_or_else(|| unusable_packs("this coordinator has no object store"))
    }
}

/// Reads the list of a snapshot from the store. Returns `None` if its packs are known to be damaged.
fn read_intact_list(
    store: &ObjectStore,
    snapshot: SnapshotId,
) -> tenon_blobs::Result<Option<Arc<StoredList>>> {
    match store.read_list(snapshot)? {
        Some(stored) if !store.is_damaged(&stored.list)? => Ok(Some(stored)),
        _ => Ok(None),
    }
}

/// Returns a random name for a pack or a list.
pub(super) fn new_name() -> PackName {
    let random = || u128::from(tenon_journal::disk::real().entropy());
    PackName((random() << 64 | random()).to_be_bytes())
}

fn unusable_packs(reason: &str) -> Fault {
    Fault::new(codes::CONFLICT_PACKS, reason).hint("start the transfer again")
}
