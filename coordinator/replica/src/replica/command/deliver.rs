//! The command that records the progress of a sink. The definition of the sink itself is a stored
//! object.

use serde::{Deserialize, Serialize};
use tenon_engine::Time;
use tenon_sinks::{Health, Progress, SinkState};

use super::{ApplyContext, ReplicatedCommand};
use crate::error::Result;
use crate::replica::{ObjectKey, ObjectRecord, Replica, Reply};

/// The kind of the stored objects that define sinks, which send events to other systems.
pub const SINK: &str = "Sink";

/// Records a sink's delivery progress and health.
///
/// The command is ignored if the sink has since been changed or removed, or if later progress is
/// already recorded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deliver {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The unique ID of the sink.
    pub sink: String,
    /// The version of the sink definition that this progress applies to.
    pub version: u64,
    /// The sink's position in the event log, and whether deliveries are succeeding.
    pub progress: Progress,
}

impl ReplicatedCommand for Deliver {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, .. } = context;
        let known = replica.meta.sinks.get_mut(&self.sink);
        if let Some(known) = known
            && known.version == self.version
            && known.progress.next <= self.progress.next
        {
            known.progress = self.progress;
        }
        Ok(Reply::Done { index })
    }
}

impl Replica {
    /// Updates the progress of a sink after its definition was stored. A new sink receives all
    /// events from now on. A changed sink continues at its last position, even if it was disabled.
    pub(super) fn reset_sink_progress(&mut self, key: &ObjectKey, record: &ObjectRecord) {
        if key.kind == SINK {
            let next = self.recorder.next();
            let state = self.meta.sinks.entry(record.uid.clone());
            let state =
                state.or_insert_with(|| SinkState { version: 0, progress: Progress::from(next) });
            state.version = record.version;
            state.progress.health = Health::Working;
        }
    }
}
