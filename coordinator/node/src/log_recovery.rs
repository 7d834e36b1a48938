//! Applies the complete Raft log of a member that has no peers. This migrates the runs of an old
//! release, or recovers a cluster whose other members are lost.

use std::path::Path;
use std::sync::Arc;

use tenon_consensus::{LogWriter, Position};
use tenon_journal::disk::Disk;
use tenon_replica::replica::{ApplyEffects, Replica};
use tenon_replica::{Error, Result};

use super::identity::Identity;
use crate::node::log_options;

/// The subdirectory of the data directory that a migration uses for temporary files.
pub(crate) const MIGRATION_DIR: &str = "migration";

/// Makes the Raft log match the stored state, and deals with the runs of releases before the previous
/// one. The only member of a cluster migrates them. Any other member fails if there are some.
pub(crate) fn prepare_start(
    log: &mut LogWriter,
    data_dir: &Path,
    node: u64,
    replica: &mut Replica,
) -> Result<()> {
    let applied = replica.meta().applied;
    log.repair(Position { index: applied, term: replica.meta().term })?;
    let view = log.view();
    let tail = view.proposed_after(applied)?;
    // The tail omits the entries that change the members.
    let has_same_members = applied + tail.len() as u64 == view.last();
    if has_same_members && replica.meta().members.keys().eq([&node]) {
        replica.migrate(&tail, &data_dir.join(MIGRATION_DIR))
    } else {
        replica.refuse_outdated_runs(&tail)
    }
}

/// Applies all remaining Raft log entries to the state, including uncommitted ones, and then
/// deletes the log.
pub(crate) fn apply_complete_log(
    disk: &Arc<dyn Disk>,
    data_dir: &Path,
    identity: &Identity,
    replica: &mut Replica,
) -> Result<()> {
    let log_dir = &data_dir.join("log");
    let (mut log, view, _) = LogWriter::open(log_dir, log_options(disk.clone()))?;
    let applied = Position { index: replica.meta().applied, term: replica.meta().term };
    log.repair(applied)?;
    let mut effects = ApplyEffects::default();
    let tail = view.proposed_after(applied.index)?;
    replica.migrate(&tail, &data_dir.join(MIGRATION_DIR))?;
    for (position, data) in tail {
        tracing::debug!(
            node = identity.node,
            index = position.index,
            "applying a log entry that may not have been committed"
        );
        replica.apply(position.index, position.term, &data, &mut effects)?;
    }
    replica.persist()?;
    drop(log);
    // The log of the new cluster begins after this state.
    disk.remove_dir_all(log_dir).map_err(Error::io("remove", log_dir))
}
