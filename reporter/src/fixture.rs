//! Events for the tests of this crate.

use tenon_engine::event::{Event, Kind, Output};
use tenon_engine::{RunId, Time};
use tenon_journal::output::{ChunkBuilder, Stream};

use tenon_history::{StoredEvent, encode};

/// Returns the run ID shared by all test events.
pub fn run_id() -> RunId {
    "01HF7YAT00000000000000000A".parse().expect("the text is a valid ULID")
}

/// Creates a test event for the first attempt of a task named `t`. Its timestamp advances by one
/// second per `seq`.
pub fn event(kind: Kind, seq: u64) -> Event {
    Event {
        kind,
        time: Time(1_700_000_000_000 + 1000 * seq.cast_signed()),
        seq,
        run_seq: Some(seq),
        run_id: Some(run_id()),
        namespace: Some("default".into()),
        pipeline: Some("p".into()),
        pipeline_run: Some("p-run".into()),
        task: Some("t".into()),
        task_run: Some("p-run-t".into()),
        attempt: Some(1),
        ..Event::new(kind, Time(0))
    }
}

/// Returns compressed step output.
pub fn chunk(lines: &[(i64, Stream, bool, &str)]) -> Output {
    let mut builder = ChunkBuilder::new();
    for (time, stream, partial, text) in lines {
        builder
            .push(*time, *stream, *partial, text)
            .expect("a few short lines fit into an empty chunk");
    }
    let (lines, chunk) = builder.finish();
    Output { lines, chunk }
}

/// Encodes an event in its storage format.
pub fn stored(event: &Event) -> StoredEvent {
    StoredEvent::new(encode(event)).expect("an encoded event can be decoded")
}
