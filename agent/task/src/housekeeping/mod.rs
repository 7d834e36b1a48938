//! Housekeeping: deletes unused data periodically, and measures the free disk space for new work.
//!
//! Each pass compares the existing data with the data that is known to be needed. Therefore it also
//! finds what an earlier process has left. Pure functions decide what to delete; the backends
//! collect the input and delete the data.

pub mod claims;
pub mod disk;
pub mod images;
pub mod orphans;
pub mod pools;
pub mod shortage;

use std::collections::BTreeSet;
use std::time::Duration;

use tenon_proto::agent::v1::AttemptId;

use crate::pod::attempt_key;

/// The settings for deleting unused images and claims on this machine.
#[derive(Clone, Debug)]
pub struct HousekeepingOptions {
    /// The disk usage percentage at which deletion of unused images starts. 100 disables deletion.
    pub image_high: u8,
    /// The disk usage percentage at which deletion of unused images stops.
    pub image_low: u8,
    /// Patterns of images that are never deleted, with `*` as wildcard.
    pub keep_images: Vec<String>,
    /// The time for which the claims of a failed run are kept, so that the run can be resumed.
    pub keep_claims: Duration,
}

impl Default for HousekeepingOptions {
    fn default() -> HousekeepingOptions {
        HousekeepingOptions {
            image_high: 85,
            image_low: 75,
            keep_images: Vec::new(),
            keep_claims: Duration::from_secs(7 * 24 * 3600),
        }
    }
}

/// The attempts and runs whose data must not be deleted, because it is still needed.
#[derive(Clone, Debug, Default)]
pub struct DataInUse {
    /// The keys of all running attempts, and of attempts from before an agent restart that have not
    /// been handled yet.
    pub attempts: BTreeSet<String>,
    /// The IDs of all unfinished runs, and of earlier runs whose workspace volumes (claims) they
    /// reuse.
    pub runs: BTreeSet<String>,
    /// The free disk space that the agent needs for new tasks, in bytes.
    pub free_bytes: u64,
}

impl DataInUse {
    /// Creates the list from the given attempts and runs. The runs that the attempts belong to are
    /// added.
    pub fn of<'a>(
        attempts: impl IntoIterator<Item = &'a AttemptId>,
        runs: impl IntoIterator<Item = String>,
    ) -> DataInUse {
        let attempts: Vec<&AttemptId> = attempts.into_iter().collect();
        let of_attempts = attempts.iter().map(|attempt| attempt.run_id.clone());
        DataInUse {
            runs: runs.into_iter().chain(of_attempts).collect(),
            attempts: attempts.into_iter().map(attempt_key).collect(),
            free_bytes: 0,
        }
    }
}
