//! Ends the runs of crashed `tenon run` processes.
//!
//! If the lock of a log directory is free, its process was killed. The log is opened in the same
//! way as after the restart of a member, and its committed entries are applied again. Missing
//! events are thereby added to the history of each run. Then all active runs are ended with an
//! error message. The agent removes the remaining containers, which it finds by their labels.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use tenon_consensus::{Core, LogOptions, LogWriter, Position};
use tenon_engine::RunId;
use tenon_history::Store;
use tenon_replica::command::Command;
use tenon_replica::coordinator::CommittedEntry;
use tenon_replica::entry::{self, RequestId};
use tenon_replica::recorder::{Recorder, RunDirectories};
use tenon_replica::replica::{ApplyEffects, Member, Replica};
use tenon_replica::threads::raft_thread::to_apply;
use tenon_replica::wall_clock::now;
use tenon_replica::{Error, Result};
use tenon_store::MemoryStore;

use crate::dir::{LocalDir, lock_all};
use crate::local;

/// The error message of runs that were in progress when their process crashed.
const RECOVERED_MESSAGE: &str = "the tenon process of this run was killed before the run had ended; \
                       its containers and processes were removed";
/// Maximum number of Raft ticks to wait for the single-member cluster to elect its leader. It
/// usually takes fewer.
const MAX_ELECTION_TICKS: usize = 100;

/// Ends the runs of all crashed processes, and returns their IDs.
pub(crate) fn recover(state_dir: &Path, store: &Store) -> Result<Vec<RunId>> {
    let _recovering = lock_all(state_dir)?;
    let local = state_dir.join("local");
    let mut recovered = Vec::new();
    for entry in fs::read_dir(&local).map_err(Error::io("read", &local))? {
        let path = entry.map_err(Error::io("read", &local))?.path();
        if !path.is_dir() {
            continue;
        }
        if let Some(dir) = LocalDir::open(state_dir, &path)? {
            recovered.extend(end_runs(&dir, store)?);
            dir.remove()?;
        }
    }
    Ok(recovered)
}

/// Replays the Raft log of a crashed process and ends its active runs.
fn end_runs(dir: &LocalDir, store: &Store) -> Result<Vec<RunId>> {
    let (mut log, view, recovered) = LogWriter::open(&dir.log(), LogOptions::default())?;
    if recovered.is_empty() {
        // The process crashed before it accepted a run.
        return Ok(Vec::new());
    }
    let mut replica = Replica::open(Arc::new(MemoryStore::new()), |_| {
        Ok(Recorder::Directories(RunDirectories::new(store.clone(), true)))
    })?;
    let member = Member { name: local::NODE_NAME.to_owned(), url: String::new() };
    replica.bootstrap(local::NODE_NAME, local::NODE_ID, member)?;
    replica.remember(dir.load_cached_tasks());
    log.repair(Position { index: replica.meta().applied, term: replica.meta().term })?;
    let mut raft = tenon_consensus::Options::new(local::NODE_ID);
    raft.max_entry_bytes = local::MAX_ENTRY_BYTES;
    let configuration = replica.meta().configuration.clone();
    let mut core = Core::new(raft, view, replica.meta().applied, configuration.into())?;
    for _ in 0..MAX_ELECTION_TICKS {
        while let Some(ready) = core.ready()? {
            if let Some(write) = ready.write {
                log.write(&write)?;
                core.persisted(log.sync()?);
            }
            for committed in ready.committed {
                if let CommittedEntry::Entry { index, term, data } = to_apply(committed) {
                    replica.apply_from_any_release(Position { index, term }, &data)?;
                    core.applied(index);
                }
            }
        }
        if core.status().leads_fully {
            break;
        }
        core.tick();
    }
    let open: Vec<RunId> = replica.engine().runs().collect();
    let number = replica.meta().applied + 1;
    let id = RequestId { node: local::NODE_ID, number };
    let ends: Vec<Vec<u8>> = open
        .into_iter()
        .map(|run| Command::Abandon { time: now(), run, message: RECOVERED_MESSAGE.to_owned() })
        .map(|command| entry::encode_proposal(id, &command))
        .collect();
    let entry = entry::join(ends.iter().map(Vec::as_slice));
    replica.apply(number, replica.meta().term, &entry, &mut ApplyEffects::default())?;
    replica.publish()?;
    match replica.recorder() {
        Recorder::Directories(runs) => Ok(runs.written().to_vec()),
        Recorder::Log(_) => Ok(Vec::new()),
    }
}
