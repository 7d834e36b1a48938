//! The options of a node.

use std::path::PathBuf;
use std::time::Duration;

use tenon_consensus::LogOptions;
use tenon_engine::plan::Packing;
use tenon_replica::coordinator::{LeaseTimes, PersistPoints};
use tenon_replica::event_log;
use tenon_replica::retention::Policy;
use tenon_replica::seal::SealKey;
use tenon_replica::threads::storage::DEFAULT_OUTPUT_LIMIT;

/// The options of a node.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// The directory for all data of the node.
    pub data_dir: PathBuf,
    /// The name of the node, which must be unique in the cluster.
    pub name: String,
    /// The URL at which other nodes and clients reach the node.
    pub url: String,
    /// The URL at which users and Git servers reach the cluster. `None` if it is the same as `url`.
    pub public_url: Option<String>,
    /// The duration of a Raft tick. The leader sends a heartbeat every two ticks.
    pub tick: Duration,
    /// The range from which each election timeout is chosen randomly, as a number of ticks.
    pub election_ticks: std::ops::Range<usize>,
    /// The time between SIGTERM and SIGKILL when a step is stopped, in milliseconds.
    pub grace_ms: u64,
    /// The time limits for agents that lose contact to the leader.
    pub leases: LeaseTimes,
    /// How to choose between agents that are equally suitable for a task.
    pub packing: Packing,
    /// Whether agents save a workspace after each task, so that the next task can run on another
    /// agent. A run can override this.
    pub saves_claims: bool,
    /// The URL of a shared object store for workspace snapshots. If `None`, each node stores
    /// snapshots on its own disk.
    pub blobs: Option<String>,
    /// The URL of a shared object store in which older parts of the event log are archived.
    pub archive: Option<String>,
    /// The approximate number of bytes of the event log to keep on disk when an archive is
    /// configured. `None` keeps the whole log on disk as well.
    pub events_on_disk: Option<u64>,
    /// The interval between garbage collections of unused chunks of workspace snapshots.
    pub sweep_every: Duration,
    /// How long an unused snapshot chunk is kept after it was last stored or requested. While an
    /// agent saves a workspace, it requests each chunk it needs at least once an hour.
    pub unasked: Duration,
    /// The retention policy for finished runs. Only the current leader's setting applies.
    pub keep: Policy,
    /// The interval between deletions of old runs and of unneeded parts of the event log.
    pub tidy_every: Duration,
    /// The key that encrypts stored Secrets.
    pub key: Option<SealKey>,
    /// How often the replicated state is saved to the disk.
    pub persist: PersistPoints,
    /// The maximum size of the stored output of a run, in bytes. `None` for no limit. Only the
    /// option of the current leader is used.
    pub output_limit: Option<u64>,
    /// The disk space to keep free, in bytes, so that runs can still be cancelled and deleted on a
    /// full disk. `None` reserves 1 GB or a tenth of the disk, whichever is less.
    pub disk_reserve: Option<u64>,
    /// The approximate size in bytes of each file of the Raft log. Smaller files free disk space
    /// earlier, because only complete files are deleted.
    pub log_segment_bytes: u64,
    /// The approximate size in bytes of each file of the event log. Smaller files free disk space
    /// earlier, because only complete files are deleted.
    pub history_segment_bytes: u64,
    /// The program that has the command [`tenon_service::parser::PARSER_COMMAND`]. Without one, as in test
    /// programs, parsers are threads and have no limits.
    pub parser_program: Option<PathBuf>,
}

impl NodeOptions {
    /// Returns the default options. They have an election timeout of 400 to 800 ms.
    pub fn new(data_dir: PathBuf, name: &str, url: &str) -> NodeOptions {
        NodeOptions {
            data_dir,
            name: name.to_owned(),
            url: url.to_owned(),
            public_url: None,
            tick: Duration::from_millis(40),
            election_ticks: 10..20,
            grace_ms: 30_000,
            leases: LeaseTimes::default(),
            packing: Packing::default(),
            saves_claims: true,
            blobs: None,
            archive: None,
            events_on_disk: None,
            sweep_every: Duration::from_secs(600),
            unasked: Duration::from_secs(3600),
            keep: Policy::default(),
            tidy_every: Duration::from_secs(300),
            key: None,
            persist: PersistPoints::default(),
            output_limit: Some(DEFAULT_OUTPUT_LIMIT),
            disk_reserve: Some(0),
            log_segment_bytes: LogOptions::default().segment_bytes,
            history_segment_bytes: event_log::SEGMENT_BYTES,
            parser_program: None,
        }
    }
}
