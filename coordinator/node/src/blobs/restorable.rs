//! Confirms that the cluster can restore a snapshot, before an agent deletes its copy of the files.

use tenon_blobs::SnapshotId;
use tenon_fault::Result;

use super::presence::PresentObjects;
use crate::Handle;

impl Handle {
    /// Returns whether all chunks of a snapshot exist, and none is known to be damaged.
    pub async fn has_snapshot(&self, snapshot: String) -> Result<bool> {
        let Ok(id) = snapshot.parse::<SnapshotId>() else { return Ok(false) };
        Ok(!self.is_snapshot_lost(id, &mut PresentObjects::default()).await?)
    }

    /// Like [`Handle::has_snapshot`], but also reads all chunks. If the snapshot is incomplete, the
    /// records that need it are marked as lost.
    pub async fn has_intact_snapshot(&self, snapshot: String) -> Result<bool> {
        let Ok(id) = snapshot.parse::<SnapshotId>() else { return Ok(false) };
        let is_intact =
            self.has_snapshot(snapshot.clone()).await? && !self.verify_suspect(id).await?;
        if !is_intact {
            self.suspect_snapshot(snapshot).await;
        }
        Ok(is_intact)
    }
}
