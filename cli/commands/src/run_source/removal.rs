//! The runs that can be removed, and the result of their removal.

use serde::Serialize;
use tenon_process::exit::Failure;
use tenon_proto::control::v1::Run;

use super::RunOutput;

/// A completed run that is a candidate for removal.
pub struct RemovableRun {
    /// The run itself. If its stored data is unreadable, only its ID is set.
    pub run: Run,
    /// How many bytes of disk space the removal frees. `None` if this is unknown.
    pub bytes: Option<u64>,
}

/// Serializes the run's fields twice, at the top level and under `run`, for compatibility with
/// existing consumers.
impl Serialize for RemovableRun {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Keys<'a> {
            #[serde(flatten)]
            keys: RunOutput<'a>,
            run: Option<RunOutput<'a>>,
            #[serde(skip_serializing_if = "Option::is_none")]
            bytes: Option<u64>,
        }
        let run = (!self.run.name.is_empty()).then(|| RunOutput::new(&self.run));
        Keys { keys: RunOutput::new(&self.run), run, bytes: self.bytes }.serialize(serializer)
    }
}

/// Which runs were removed, and which were not.
#[derive(Default)]
pub struct RemovalResult {
    pub removed: Vec<RemovableRun>,
    /// The runs that were not removed, each with an error code and the reason.
    pub kept: Vec<(String, Failure)>,
}
