//! Receipts, which give a token, a namespace or an agent temporary access to a snapshot that the
//! replicated state does not assign to them, such as a directory that was just uploaded.
//!
//! A receipt is a small chunk whose content is derived from the secrets key, so that no client can
//! create it. Like every chunk, it is visible to all coordinators, survives their restarts, and is
//! deleted by the garbage collection.

use std::ops::RangeInclusive;
use std::time::Duration;

use tenon_blobs::{ChunkId, EncodedChunk, SnapshotId};
use tenon_fault::Result;
use tenon_replica::wall_clock::now;
use tokio::time::timeout;

use super::Copies;
use crate::Handle;
use crate::chunks::to_fault;

/// A receipt is valid in the period in which it was issued, and in the next one. This is the length
/// of a period in milliseconds.
const PERIOD_MS: i64 = 3_600_000;
/// The number of past periods whose receipts still prove an upload.
const RECENT_PERIODS: i64 = 24;
/// The timeout for searching all stores of all members for one receipt.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// The identity to which access to a workspace snapshot is granted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    /// The API token with this ID.
    Token(String),
    /// The runs in this namespace.
    Namespace(String),
    /// The agent with this name.
    Agent(String),
}

impl Holder {
    pub(super) fn kind_and_name(&self) -> (&'static str, &str) {
        match self {
            Holder::Token(id) => ("token", id),
            Holder::Namespace(name) => ("namespace", name),
            Holder::Agent(name) => ("agent", name),
        }
    }
}

impl Handle {
    /// Records for at least an hour that `holder` has access to a snapshot.
    pub async fn issue_receipt(&self, holder: &Holder, snapshot: SnapshotId) -> Result<()> {
        let receipt = self.create_receipt(holder, snapshot, now().0 / PERIOD_MS)?;
        if self.missing_chunks(vec![receipt.id]).await?.is_empty() {
            return Ok(());
        }
        self.put_chunks(vec![receipt]).await
    }

    /// Returns whether `holder` has a valid receipt for a snapshot.
    pub async fn has_receipt(&self, holder: &Holder, snapshot: SnapshotId) -> Result<bool> {
        // The clock of the issuing coordinator may be slightly ahead.
        self.has_receipt_from(holder, snapshot, -1..=1).await
    }

    /// Returns whether `holder` has had a receipt for a snapshot during the last day. An agent can
    /// report a snapshot long after its upload, for example after an outage.
    pub async fn had_receipt_recently(
        &self,
        holder: &Holder,
        snapshot: SnapshotId,
    ) -> Result<bool> {
        Ok(self.has_receipt(holder, snapshot).await?
            || self.has_receipt_from(holder, snapshot, -RECENT_PERIODS..=-2).await?
            || self.has_receipt_in_any_store(holder, snapshot).await?)
    }

    /// Looks for a valid receipt in all stores of all members. While `--blobs` is being
    /// changed, the issuing coordinator may have used another store than this one does.
    async fn has_receipt_in_any_store(
        &self,
        holder: &Holder,
        snapshot: SnapshotId,
    ) -> Result<bool> {
        for id in self.receipt_ids(holder, snapshot, -1..=0)? {
            // A broken store or member must not block the reports of agents.
            let absent = timeout(SEARCH_TIMEOUT, self.filter_absent(None, vec![id])).await;
            if matches!(absent, Ok(Ok(absent)) if absent.is_empty()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether a receipt was issued in one of the `periods`, where 0 is the current one.
    async fn has_receipt_from(
        &self,
        holder: &Holder,
        snapshot: SnapshotId,
        periods: RangeInclusive<i64>,
    ) -> Result<bool> {
        let ids = self.receipt_ids(holder, snapshot, periods)?;
        let count = ids.len();
        // A coordinator that responds first may not have received the receipt.
        Ok(self.find_chunks_without(Copies::One, ids).await?.len() < count)
    }

    fn receipt_ids(
        &self,
        holder: &Holder,
        snapshot: SnapshotId,
        periods: RangeInclusive<i64>,
    ) -> Result<Vec<ChunkId>> {
        let current = now().0 / PERIOD_MS;
        periods
            .map(|offset| Ok(self.create_receipt(holder, snapshot, current + offset)?.id))
            .collect()
    }

    fn create_receipt(
        &self,
        holder: &Holder,
        snapshot: SnapshotId,
        period: i64,
    ) -> Result<EncodedChunk> {
        let (kind, name) = holder.kind_and_name();
        // BLAKE3 is not subject to length extension, so a secret prefix authenticates the text.
        let text = format!("{} receipt {period} {snapshot} {kind} {name}", self.secrets_key()?);
        EncodedChunk::new(&ChunkId::of(text.as_bytes()).0).map_err(|error| to_fault(&error))
    }
}
