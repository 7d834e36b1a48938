//! Documents of runs in the event log: submissions and final objects.

use tenon_engine::{RunId, Submission};
use tenon_fault::{Fault, Result, codes};
use tenon_intake::RunMaterials;
use tenon_replica::coordinator::RequestError;
use tenon_replica::event_log::{DocumentKind, EventLogReader, Record, is_removed};
use tenon_replica::replica::RunRecord;

use crate::ClusterState;

impl ClusterState {
    /// Returns a run's submitted documents, its Secrets and its index record. Use
    /// [`crate::origins::trusted_origin`] to get the origin from them.
    pub fn submission(&self, run: RunId) -> Result<(Submission, RunMaterials, RunRecord)> {
        let record = self.index.get(run)?.ok_or_else(|| Fault::no_such_run(run))?;
        let at = if record.resolved == 0 { record.submission } else { record.resolved };
        let content = document(&self.events, at, DocumentKind::Submission)?;
        let damaged = || Fault::internal("the stored submission is damaged");
        let (length, rest) = content.split_first_chunk::<8>().ok_or_else(damaged)?;
        let length = usize::try_from(u64::from_le_bytes(*length)).map_err(|_| damaged())?;
        let (json, sealed) = rest.split_at_checked(length).ok_or_else(damaged)?;
        let submission = serde_json::from_slice(json).map_err(|_| damaged())?;
        let materials = match &self.key {
            Some(key) => key.open(run, sealed).map_err(Fault::internal)?,
            None if sealed.is_empty() => RunMaterials::default(),
            None => return Err(RequestError::NoKey.into()),
        };
        Ok((submission, materials, record))
    }
}

/// Returns the position of a run's final objects in the event log, or an error if the run is
/// still in progress.
pub fn objects_of(record: &RunRecord) -> Result<u64> {
    record.objects.ok_or_else(|| {
        Fault::new(codes::CONFLICT_RUN_ACTIVE, format!("run {} is still active", record.summary.id))
            .hint("wait until it has ended, or cancel it")
    })
}

/// Reads a document of a run from the event log.
pub fn document(events: &EventLogReader, at: u64, kind: DocumentKind) -> Result<Vec<u8>> {
    let gone =
        || Fault::new(codes::GONE_HISTORY, "the documents of the run were deleted from this node");
    let records = events.read(at, 1).map_err(|error| match error {
        tenon_replica::Error::Gap(gap) => {
            let message = format!("the archive has lost the documents of the run: {}", gap.reason);
            Fault::new(codes::GONE_HISTORY, message)
        }
        error => error.into(),
    })?;
    let found = records.first().filter(|(index, record)| *index == at && !is_removed(record));
    let (_, record) = found.ok_or_else(gone)?;
    match Record::parse(record).map_err(Fault::internal)? {
        Record::Document { kind: found, content, .. } if found == kind => Ok(content),
        _ => Err(Fault::internal(
            "the event log contains an unexpected record where a document should be",
        )),
    }
}
