//! Applies the complete Raft log of the only remaining member of a cluster.

use std::path::Path;
use std::sync::Arc;

use tenon_consensus::{LogWriter, Position};
use tenon_journal::disk::Disk;
use tenon_replica::replica::{ApplyEffects, Replica};
use tenon_replica::{Error, Result};

use super::identity::Identity;
use crate::node::log_options;

/// Applies all remaining Raft log entries to the state, including uncommitted ones, and then
/// deletes the log.
pub(crate) fn apply_complete_log(
    disk: &Arc<dyn Disk>,
    log_dir: &Path,
    identity: &Identity,
    replica: &mut Replica,
) -> Result<()> {
    let (mut log, view, _) = LogWriter::open(log_dir, log_options(disk.clone()))?;
    let applied = Position { index: replica.meta().applied, term: replica.meta().term };
    log.repair(applied)?;
    let mut effects = ApplyEffects::default();
    for (position, data) in view.proposed_after(applied.index)? {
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
