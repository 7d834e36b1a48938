//! Backups of a cluster, and the creation of a new cluster from a backup.
//!
//! A backup is either a single state file, or an entry of a [`Destination`], which also holds
//! the files of artifacts, claims and cached tasks, and the audit logs. A coordinator only
//! serves the data; the command line does the rest. A restored cluster has a new ID and a single
//! member.

mod audit_log;
mod copy;
mod create;
mod destination;
mod error;
mod lock;
mod owners;
mod prune;
mod restoring;
mod serve;
mod state_file;
mod stream;
mod verify;

use std::path::Path;
use std::sync::Arc;

use tenon_journal::disk;
use tenon_replica::event_log::EventLog;
use tenon_replica::recorder::Recorder;
use tenon_replica::replica::{Member, Replica};
use tenon_replica::{Error, Result};
use tenon_store::SledStore;

use super::identity::Identity;
use crate::node::single_member_configuration;

pub use audit_log::read_audit_file;
pub use create::{CreatedBackup, create};
pub use destination::{Backup, BackupSummary, Destination};
pub use error::BackupError;
pub use owners::{FileOwner, OwnerKind};
pub use prune::{Pruned, prune};
pub use restoring::{RestoreTarget, RestoredBackup, restore, restore_backup};
pub use serve::MAX_CHUNKS_PER_REQUEST;
pub use verify::{Verification, verify};

/// Receives the progress of an operation: the current activity, and the bytes that it has processed.
pub type Progress<'a> = &'a (dyn Fn(&str, u64) + Sync);

/// Opens the state and the event log in a data directory.
fn open_replica(dir: &Path) -> Result<Replica> {
    let store = Arc::new(SledStore::open(dir.join("state"))?);
    let events = dir.join("events");
    Replica::open(store, |next| EventLog::open(disk::real(), &events, next).map(Recorder::Log))
}

/// Recovers a lost cluster by creating a new one from the data directory of a surviving member.
/// Returns the ID of the new cluster.
///
/// All entries in the member's log are kept, even uncommitted ones.
pub fn recover(dir: &Path) -> Result<String> {
    let disk = disk::real();
    let Some(identity) = Identity::read(&*disk, dir)? else {
        return Err(Error::Record(format!(
            "{} is not the data directory of a cluster member",
            dir.display()
        )));
    };
    let mut replica = open_replica(dir)?;
    super::log_recovery::apply_complete_log(&disk, dir, &identity, &mut replica)?;
    let cluster = new_cluster_id(&*disk);
    let me = replica.meta().members.get(&identity.node).cloned();
    let me = me.unwrap_or(Member { name: identity.name.clone(), url: String::new() });
    let identity = create_single_member(&mut replica, &cluster, me)?;
    identity.write(&*disk, dir)?;
    Ok(cluster)
}

/// Converts the replicated state into a new single-member cluster. The member gets a new Raft ID.
fn create_single_member(replica: &mut Replica, cluster: &str, member: Member) -> Result<Identity> {
    let node = replica.meta().next_node;
    replica.found_anew(cluster, node, member.clone(), single_member_configuration(node))?;
    Ok(Identity {
        cluster: cluster.to_owned(),
        node,
        name: member.name,
        first: true,
        peers: std::collections::BTreeMap::new(),
    })
}

/// Returns a new random ID for a cluster.
pub(crate) fn new_cluster_id(disk: &dyn disk::Disk) -> String {
    let millis = u64::try_from(tenon_replica::wall_clock::now().0).unwrap_or_default();
    let random = u128::from(disk.entropy()) << 64 | u128::from(disk.entropy());
    ulid::Ulid::from_parts(millis, random).to_string()
}
