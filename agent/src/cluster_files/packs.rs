//! Reads and writes snapshots as packs. The agent gets a grant for each pack from a coordinator, and
//! transfers the pack directly if it can, and otherwise through a coordinator.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use prost::bytes::Bytes;
use tenon_blobs::{
    ChunkId, Description, EncodedChunk, Error, PackList, PackName, PackWriter, PackedSnapshot,
    Result, SnapshotId,
};
use tenon_proto::agent::v1::{
    CommitSnapshotRequest, CreatePacksRequest, GrantPacksRequest, OpenSnapshotRequest, PackGrant,
    PackGrants, PackTicket, ReadPackRequest, WritePackRequest,
};

use super::{Failure, ObjectStoreClient, Requests, lock};
use crate::codes;

/// The number of packs for which one request asks for grants to read.
const READ_GRANTS_PER_REQUEST: usize = 64;
/// The number of grants for new packs that one request asks for.
const WRITE_GRANTS_PER_REQUEST: u32 = 4;
/// The age at which a grant is renewed at the latest. A URL expires with the credentials that have
/// signed it, and temporary ones may have only five minutes left.
const MAX_GRANT_AGE: Duration = Duration::from_secs(240);

/// The two ways to the object store.
pub(super) struct PackTransport {
    pub requests: Requests,
    pub object_store: Arc<ObjectStoreClient>,
}

/// A grant, and the time until which the agent uses it.
#[derive(Clone)]
struct Grant {
    name: PackName,
    ticket: PackTicket,
    url: String,
    renew_at: Instant,
}

impl Grant {
    fn parse_all(grants: PackGrants) -> Vec<Grant> {
        // A transfer that starts with a grant must also end before it expires.
        let usable = Duration::from_millis(grants.lifetime_ms) / 4;
        let renew_at = Instant::now() + usable.min(MAX_GRANT_AGE);
        let parse = |PackGrant { ticket, url }: PackGrant| {
            let ticket = ticket?;
            Some(Grant { name: PackName::from_bytes(&ticket.name)?, ticket, url, renew_at })
        };
        grants.grants.into_iter().filter_map(parse).collect()
    }

    fn is_fresh(&self) -> bool {
        Instant::now() < self.renew_at
    }
}

impl PackTransport {
    /// Reads the table of a snapshot. Returns `None` if the snapshot cannot be read from packs.
    pub fn open(&self, id: SnapshotId) -> Result<Option<OpenSnapshot>> {
        let request = OpenSnapshotRequest { snapshot: id.to_string() };
        let response = self.requests.send("open a snapshot", &request, async |client, request| {
            client.open_snapshot(request).await
        });
        let opened = match response {
            Ok(response) if response.list.is_empty() => return Ok(None),
            Ok(response) => PackList::decode(id, &response.list).and_then(|list| {
                let names = list.packs().iter().map(|pack| pack.name).collect();
                let grants = ReadGrants { snapshot: id, names, known: Mutex::default() };
                let read = |name: PackName, range: Range<u32>| grants.read(self, name, range);
                let packed = Arc::new(PackedSnapshot::open(list, &read)?);
                Ok(OpenSnapshot { packed, grants })
            }),
            Err(failure) if failure.code() == codes::DENIED_SNAPSHOT => return Ok(None),
            Err(failure) => Err(failure.into()),
        };
        match opened {
            Err(error) if !error.is_transient() => {
                tracing::warn!(snapshot = %id, %error, "cannot use the packs of a snapshot");
                Ok(None)
            }
            opened => opened.map(Some),
        }
    }

    /// Waits for a direct request to the object store. Fails if the transfer abandons it.
    fn wait_for_store<T>(&self, action: &str, request: impl Future<Output = T>) -> Result<T> {
        self.requests.wait_for(request).map_err(|_| Error::Remote {
            action: action.to_owned(),
            reason: "the object store did not respond in time".to_owned(),
        })
    }

    fn read(&self, grant: &Grant, range: Range<u32>) -> Result<Option<Bytes>> {
        let store = &self.object_store;
        let direct = store.accept_url(&grant.url).map(|url| store.read(url, range.clone()));
        let problem =
            match direct.map(|read| self.wait_for_store("read a pack", read)).transpose()? {
                Some(Ok(content)) => return Ok(Some(content.into())),
                other => other.and_then(std::result::Result::err),
            };
        let (ticket, length) = (Some(grant.ticket.clone()), range.end - range.start);
        let request = ReadPackRequest { ticket, offset: range.start, length };
        let response = self.requests.send("read a pack", &request, async |client, request| {
            client.read_pack(request).await
        })?;
        if response.content.is_empty() {
            return Ok(None);
        }
        problem.inspect(|problem| store.pause(problem));
        Ok(Some(response.content))
    }

    fn write(&self, grant: &Grant, content: Bytes) -> Result<()> {
        let store = &self.object_store;
        let direct = store.accept_url(&grant.url).map(|url| store.write(url, &content));
        let problem =
            match direct.map(|write| self.wait_for_store("store a pack", write)).transpose()? {
                Some(Ok(())) => return Ok(()),
                other => other.and_then(std::result::Result::err),
            };
        let request = WritePackRequest { ticket: Some(grant.ticket.clone()), content };
        self.requests.send("store a pack", &request, async |client, request| {
            client.write_pack(request).await
        })?;
        problem.inspect(|problem| store.pause(problem));
        Ok(())
    }

    /// Returns grants for new packs, or none if the cluster stores no packs.
    fn create_packs(&self) -> std::result::Result<Vec<Grant>, Failure> {
        let request = CreatePacksRequest { count: WRITE_GRANTS_PER_REQUEST };
        let response = self.requests.send("create packs", &request, async |client, request| {
            client.create_packs(request).await
        });
        response.map(Grant::parse_all)
    }
}

/// The grants for the packs of one snapshot. They are requested when they are needed.
struct ReadGrants {
    snapshot: SnapshotId,
    names: Vec<PackName>,
    known: Mutex<HashMap<PackName, Grant>>,
}

impl ReadGrants {
    fn read(
        &self,
        transport: &PackTransport,
        name: PackName,
        range: Range<u32>,
    ) -> Result<Option<Bytes>> {
        let mut known = lock(&self.known);
        if !known.get(&name).is_some_and(Grant::is_fresh) {
            let mut groups = self.names.chunks(READ_GRANTS_PER_REQUEST);
            let names = groups.find(|names| names.contains(&name)).unwrap_or_default();
            let names = names.iter().map(|name| name.0.to_vec()).collect();
            let request = GrantPacksRequest { snapshot: self.snapshot.to_string(), names };
            let grants =
                transport.requests.send("open packs", &request, async |client, request| {
                    client.grant_packs(request).await
                })?;
            known.extend(Grant::parse_all(grants).into_iter().map(|grant| (grant.name, grant)));
        }
        let grant = known.get(&name).cloned();
        drop(known);
        grant.map_or(Ok(None), |grant| transport.read(&grant, range))
    }
}

/// A snapshot whose packs the agent may read.
pub(super) struct OpenSnapshot {
    packed: Arc<PackedSnapshot>,
    grants: ReadGrants,
}

impl OpenSnapshot {
    pub fn contains(&self, id: &ChunkId) -> bool {
        self.packed.contains(id)
    }

    /// Returns the requested chunks in their order, except those that are not in the packs.
    pub fn read(&self, transport: &PackTransport, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        self.packed.read(ids, &|name, range| self.grants.read(transport, name, range))
    }
}

/// The save of one snapshot.
pub(super) struct PackUpload {
    writer: PackWriter,
    base: Option<OpenSnapshot>,
    unused: Mutex<Vec<Grant>>,
    /// The tickets that prove to a coordinator that this agent was allowed to write the stored packs.
    tickets: Mutex<Vec<PackTicket>>,
    /// Set after an error. Packs are then sent one at a time, because on a slow network, concurrent
    /// ones would all time out.
    turn: OnceLock<Mutex<()>>,
}

impl PackUpload {
    /// Begins a save that can use the packs of `base`. Returns `None` if the cluster stores no packs.
    pub fn begin(
        transport: &PackTransport,
        base: Option<SnapshotId>,
    ) -> Result<Option<PackUpload>> {
        let unused = transport.create_packs()?;
        if unused.is_empty() {
            return Ok(None);
        }
        let base = base.map_or(Ok(None), |id| transport.open(id))?;
        let writer = PackWriter::new(base.as_ref().map(|base| base.packed.clone()));
        Ok(Some(PackUpload {
            writer,
            base,
            unused: Mutex::new(unused),
            tickets: Mutex::default(),
            turn: OnceLock::new(),
        }))
    }

    pub fn missing(&self, ids: &[ChunkId]) -> Vec<ChunkId> {
        self.writer.missing(ids)
    }

    pub fn put(&self, transport: &PackTransport, chunks: &[EncodedChunk]) -> Result<()> {
        self.writer.put(chunks, &|content| self.write(transport, content))
    }

    /// Stores the remaining packs, and lets a coordinator complete the snapshot.
    pub fn finish(
        &self,
        transport: &PackTransport,
        root: &EncodedChunk,
        manifest: &Description,
    ) -> Result<()> {
        let read = |name: PackName, range: Range<u32>| {
            self.base.as_ref().map_or(Ok(None), |base| base.grants.read(transport, name, range))
        };
        let list = self.writer.finish(root, manifest, &read, &|it| self.write(transport, it))?;
        let request = CommitSnapshotRequest {
            snapshot: list.snapshot().to_string(),
            list: list.encode(),
            tickets: lock(&self.tickets).clone(),
            base: self.writer.base().as_ref().map(SnapshotId::to_string).unwrap_or_default(),
        };
        transport.requests.send("complete the snapshot", &request, async |client, request| {
            client.commit_snapshot(request).await
        })?;
        Ok(())
    }

    /// Stores a pack. Each try uses a new name, because a failed request may still arrive later.
    fn write(&self, transport: &PackTransport, content: Bytes) -> Result<PackName> {
        let _turn = self.turn.get().map(lock);
        let mut unused = lock(&self.unused);
        unused.retain(Grant::is_fresh);
        if unused.is_empty() {
            *unused = transport.create_packs()?;
        }
        let grant = unused.pop().ok_or_else(|| Error::Io {
            action: "create packs",
            path: "the coordinators".into(),
            source: std::io::Error::other("they no longer use an object store"),
        })?;
        drop(unused);
        transport
            .write(&grant, content)
            .inspect_err(|_| _ = self.turn.get_or_init(Mutex::default))?;
        lock(&self.tickets).push(grant.ticket);
        Ok(grant.name)
    }
}
