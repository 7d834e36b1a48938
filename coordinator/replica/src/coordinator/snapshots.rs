//! Receiving a Raft snapshot from another coordinator: fetching its chunks, checking them, and
//! loading the state.

use tenon_proto::raft::v1::Chunk;

use super::{Coordinator, Output};
use crate::error::Result;
use crate::replica::snapshot::{SnapshotDescriptor, SnapshotFetch};

impl Coordinator {
    /// Creates a snapshot of the applied state, which coordinators that are too far behind can
    /// fetch.
    pub fn make_snapshot(&mut self) -> Result<SnapshotDescriptor> {
        self.replica.make_snapshot(&*self.disk, &self.dir.join("snapshots"))
    }

    pub(super) fn start_snapshot_fetch(&mut self, from: u64, descriptor: &[u8]) -> Result<()> {
        let descriptor = SnapshotDescriptor::from_bytes(descriptor)?;
        let incoming = self.dir.join("incoming");
        let fetch =
            SnapshotFetch::begin(self.disk.clone(), &incoming, descriptor, &mut self.replica)?;
        self.fetch = Some((from, fetch));
        self.request_next_chunk()
    }

    pub(super) fn request_next_chunk(&mut self) -> Result<()> {
        if let Some((from, fetch)) = &self.fetch {
            // The descriptor is part of the output, because another snapshot may have been offered
            // in the meantime.
            let descriptor = fetch.descriptor().clone();
            self.outputs.push(match fetch.next() {
                Some(request) => Output::Fetch(*from, request),
                None if fetch.is_sound()? => Output::Fetched(descriptor),
                None => {
                    self.fetch = None;
                    Output::FetchFailed(descriptor)
                }
            });
        }
        Ok(())
    }

    pub(super) fn process_chunk(&mut self, chunk: &Chunk) -> Result<()> {
        if let Some((_, fetch)) = &mut self.fetch {
            fetch.take(&mut self.replica, chunk)?;
            self.request_next_chunk()?;
        }
        Ok(())
    }

    pub(super) fn install_snapshot(&mut self) -> Result<()> {
        let Some((_, fetch)) = self.fetch.take() else { return Ok(()) };
        self.replica.install(&fetch)?;
        self.replica.refuse_outdated_runs(&[])?;
        self.outputs.push(Output::Installed);
        self.outputs.push(Output::Members(self.replica.meta().members.clone()));
        Ok(())
    }
}
