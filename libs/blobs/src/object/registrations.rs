//! Records which clusters use an object store, so that none deletes the chunks of another.
//!
//! Each cluster regularly writes the file `clusters/<ID>`, with one line for each snapshot that it
//! needs. Nobody can tell a stopped cluster from a deleted one, so only operators delete these files.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use futures_util::TryStreamExt as _;

use super::{CHUNKS, ObjectStore, now};
use crate::{Error, Result, SnapshotId};

/// The folder with one file for each cluster.
const FOLDER: &str = "clusters";
/// The name under which a cluster is recorded if it has written chunks without registering.
const UNKNOWN_CLUSTER: &str = "unknown";
/// The content of the file of [`UNKNOWN_CLUSTER`], for operators who find it.
const UNKNOWN_CLUSTER_NOTE: &str = "A cluster with an older release of Tenon has used this store. \
    Nothing in chunks/ is deleted while this file exists.\n\
    Delete this file when that cluster is upgraded or no longer needed.\n";
/// The tolerated difference between the clocks of a coordinator and the store.
const CLOCK_TOLERANCE: Duration = Duration::from_mins(1);

/// A cluster that uses an object store.
pub struct Registration {
    /// The ID of the cluster.
    pub cluster: String,
    /// The time at which the cluster was created. It cannot have written older chunks.
    pub created: SystemTime,
    /// The snapshots that the cluster needs.
    pub snapshots: BTreeSet<SnapshotId>,
}

/// The registration of another cluster, as it is stored.
pub(super) struct OtherCluster {
    name: String,
    /// The time of the registration's last update, in seconds since 1970 by the store's clock.
    pub updated: i64,
    pub snapshots: Vec<SnapshotId>,
}

/// The other clusters that use a store.
#[derive(Default)]
pub(super) struct OtherClusters {
    pub known: Vec<OtherCluster>,
    /// Whether a cluster uses the store without registering.
    pub has_unknown: bool,
}

impl ObjectStore {
    /// Creates or updates the registration of a cluster.
    ///
    /// Older releases do not register. If the first cluster that registers finds chunks from before
    /// its creation, it therefore records an unknown cluster, so that no single chunk is deleted.
    pub fn register(&self, registration: &Registration) -> Result<()> {
        if self.list_files(FOLDER)?.is_empty()
            && self.has_chunks_from_before(registration.created - CLOCK_TOLERANCE)?
        {
            self.put_file(&file_of(UNKNOWN_CLUSTER), UNKNOWN_CLUSTER_NOTE.into())?;
        }
        let lines: String = registration.snapshots.iter().map(|id| format!("{id}\n")).collect();
        self.put_file(&file_of(&registration.cluster), lines.into())
    }

    /// Returns the URL of the file that records an unknown cluster.
    pub(super) fn unknown_cluster_url(&self) -> String {
        self.url_of_cluster(UNKNOWN_CLUSTER)
    }

    fn url_of_cluster(&self, cluster: &str) -> String {
        format!("{}/{}", self.url.trim_end_matches('/'), file_of(cluster))
    }

    /// Returns the URLs of the registrations that were not updated for a day.
    pub fn list_stopped_clusters(&self) -> Result<Vec<String>> {
        let cutoff = now() - Duration::from_hours(24).as_secs() as i64;
        let mut clusters = self.list_files(FOLDER)?;
        clusters.retain(|(name, updated)| *updated < cutoff && name != UNKNOWN_CLUSTER);
        Ok(clusters.iter().map(|(name, _)| self.url_of_cluster(name)).collect())
    }

    /// Returns whether a cluster other than `own` and `known` has registered.
    pub(super) fn has_new_cluster(&self, own: &str, known: &[OtherCluster]) -> Result<bool> {
        let is_new = |name: &str| {
            ![own, UNKNOWN_CLUSTER].contains(&name) && known.iter().all(|other| other.name != name)
        };
        Ok(self.list_files(FOLDER)?.iter().any(|(name, _)| is_new(name)))
    }

    /// Reads the registrations of all clusters except `own`.
    pub(super) fn read_other_clusters(&self, own: &str) -> Result<OtherClusters> {
        let mut others = OtherClusters::default();
        for (name, updated) in self.list_files(FOLDER)? {
            if name == UNKNOWN_CLUSTER {
                others.has_unknown = true;
            } else if name != own
                && let Some(content) = self.get_file(&file_of(&name))?
            {
                let text = String::from_utf8_lossy(&content);
                let snapshots = text.lines().map(|line| {
                    line.parse().map_err(|_| Error::Remote {
                        action: format!("read {} in {}", file_of(&name), self.url),
                        reason:
                            "it is not a list of snapshots; delete it if no cluster has this ID"
                                .to_owned(),
                    })
                });
                let snapshots = snapshots.collect::<Result<_>>()?;
                others.known.push(OtherCluster { name, updated, snapshots });
            }
        }
        Ok(others)
    }

    fn has_chunks_from_before(&self, time: SystemTime) -> Result<bool> {
        let (objects, chunks) = (self.objects.clone(), self.root.clone().join(CHUNKS));
        self.wait("list the chunks", async move {
            let mut listed = objects.list(Some(&chunks));
            while let Some(object) = listed.try_next().await? {
                if SystemTime::from(object.last_modified) < time {
                    return Ok(true);
                }
            }
            Ok(false)
        })
    }
}

fn file_of(cluster: &str) -> String {
    format!("{FOLDER}/{cluster}")
}
