//! The checkpoint file of a spool. It contains the positions up to which the record files of active
//! attempts were reported, and the amount of dropped output.
//!
//! The file is replaced atomically before reports are removed. Therefore the checkpoint and the
//! remaining reports always contain the complete state.

#![expect(clippy::disallowed_methods, reason = "no container mounts these files")]

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io;
use std::path::Path;

use prost::Message;
use tenon_proto::agent::v1::{AttemptId, Report};
use tenon_task::record::Mark;

use super::dropped::{DroppedOutput, DroppedOutputs};

const CHECKPOINT_FILE: &str = "marks";

/// The position at which to resume reading each container's output, keyed by task attempt and
/// container index.
pub(crate) type Marks = HashMap<AttemptId, BTreeMap<u32, Mark>>;

/// An agent report as stored on disk. It includes the position at which to resume reading container
/// output after a restart.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SpoolRecord {
    #[prost(message, optional, tag = "1")]
    pub report: Option<Report>,
    #[prost(message, optional, tag = "2")]
    pub mark: Option<Mark>,
}

/// A checkpoint of the state derived from the agent's reports. It is written before acknowledged
/// reports are deleted, because the state could not be rebuilt without them.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Checkpoint {
    /// The sequence number of the last report covered by this checkpoint.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(message, repeated, tag = "2")]
    marks: Vec<AttemptMarks>,
    /// Counts of dropped container output that have not been announced in the logs yet.
    #[prost(message, repeated, tag = "3")]
    dropped: Vec<DroppedOutput>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct AttemptMarks {
    #[prost(message, optional, tag = "1")]
    attempt: Option<AttemptId>,
    #[prost(message, repeated, tag = "2")]
    marks: Vec<Mark>,
}

impl Checkpoint {
    pub fn new(number: u64, marks: &Marks, dropped: &DroppedOutputs) -> Checkpoint {
        let of_attempt = |(attempt, marks): (&AttemptId, &BTreeMap<u32, Mark>)| AttemptMarks {
            attempt: Some(attempt.clone()),
            marks: marks.values().cloned().collect(),
        };
        let marks = marks.iter().map(of_attempt).collect();
        Checkpoint { number, marks, dropped: dropped.to_checkpoint() }
    }

    pub fn into_parts(self) -> (Marks, DroppedOutputs) {
        let of_attempt = |of: AttemptMarks| {
            let marks = of.marks.into_iter().map(|mark| (mark.container, mark)).collect();
            Some((of.attempt?, marks))
        };
        let marks = self.marks.into_iter().filter_map(of_attempt).collect();
        (marks, DroppedOutputs::from_checkpoint(self.dropped))
    }

    /// Replaces the checkpoint file in `dir` by this state. Returns when the file is safely on the
    /// disk.
    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let draft = dir.join("marks.draft");
        fs::write(&draft, self.encode_to_vec())?;
        File::open(&draft)?.sync_all()?;
        fs::rename(&draft, dir.join(CHECKPOINT_FILE))?;
        File::open(dir)?.sync_all()
    }

    /// Reads the state from the checkpoint file in `dir`. Returns an empty state if there is no
    /// file.
    pub fn read(dir: &Path) -> io::Result<Checkpoint> {
        match fs::read(dir.join(CHECKPOINT_FILE)) {
            Ok(bytes) => Checkpoint::decode(&bytes[..]).map_err(io::Error::other),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Checkpoint::default()),
            Err(error) => Err(error),
        }
    }
}
