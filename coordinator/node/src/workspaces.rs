//! The workspaces of a run: their location, and how long their files are kept.

use tenon_engine::{Claim, RunId, Time};
use tenon_fault::Result;
use tenon_history::RunStatus;
use tenon_proto::control::v1::RunWorkspace;
use tenon_replica::coordinator::{KEEP_CLAIMS_MS, KEEP_FILES_MS};
use tenon_replica::replica::RunRecord;

use super::Handle;
use super::membership::stopping_error;

impl Handle {
    /// Returns the workspaces of a run whose files are stored in claims, or `None` if the run does
    /// not exist. Blocks the thread.
    pub fn workspaces(&self, run: RunId) -> Result<Option<Vec<RunWorkspace>>> {
        if self.require_member()?.index.get(run)?.is_none() {
            return Ok(None);
        }
        // The claims must be read before the record. If the run ends in between, the record
        // contains them.
        let now = self.query_blocking(move |it| {
            let claims = it.replica().engine().claims(run);
            claims.map(|(name, claim)| (name.to_owned(), claim.clone())).collect()
        });
        let (submission, _, mut record) = self.submission(run)?;
        let until = kept_until(&record).map(|until| until.to_string());
        if until.is_none() {
            record.homes = now.ok_or_else(stopping_error)?;
        }
        let found = submission.claims().filter_map(|(name, key)| {
            let claim = record.homes.get(&key)?;
            Some(to_api_workspace(name, &key, claim, until.clone()))
        });
        Ok(Some(found.collect()))
    }
}

/// Returns when a finished run's files expire, or `None` if the run is still active. Files of
/// unsuccessful runs are kept longer, so that the run can be resumed.
pub(crate) fn kept_until(record: &RunRecord) -> Option<Time> {
    let keep = match record.summary.status {
        RunStatus::Succeeded => KEEP_FILES_MS,
        _ => KEEP_CLAIMS_MS,
    };
    Some(record.summary.ended?.plus_millis(keep))
}

fn to_api_workspace(
    name: &str,
    key: &str,
    claim: &Claim,
    kept_until: Option<String>,
) -> RunWorkspace {
    let snapshot = claim.snapshot().unwrap_or_default().to_owned();
    let warning = claim.final_warning().or_else(|| claim.final_note_about_caches());
    RunWorkspace {
        name: name.to_owned(),
        claim: key.split_once('/').map_or(key, |(_, name)| name).to_owned(),
        agent: claim.home.clone(),
        warning: warning.filter(|_| kept_until.is_some()),
        incomplete_path: claim.incomplete_path().filter(|_| kept_until.is_some()).map(Into::into),
        kept_until: kept_until.filter(|_| !snapshot.is_empty()),
        snapshot,
    }
}
