//! Reads arbitrary bytes as the record file of a container, as the agent does.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tenon_task::record::{
    AttemptMasker, ContainerDetails, Mark, RecordEvent, RecordFile, follow, step_ended,
};
use tenon_entrypoint::frame::Reader;

fuzz_target!(|bytes: &[u8]| {
    let mut reader = Reader::new(bytes);
    while let Ok(Some(frame)) = reader.next() {
        let mut encoded = Vec::new();
        frame.encode(&mut encoded);
        assert_eq!(Reader::new(&encoded).next().ok().flatten(), Some(frame));
    }

    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("record");
    std::fs::write(&path, bytes).expect("the file is writable");
    let (sender, mut events) = tokio::sync::mpsc::channel(16);
    let record = RecordFile { path, sidecar: false, from: Mark::default() };
    let masker = AttemptMasker::new(&[b"hunter2-secret".to_vec()]);
    let follower = follow(&[record], masker, sender).expect("the file is readable");
    follower.mark_dead(0);
    loop {
        match events.blocking_recv().expect("each record has a last event") {
            RecordEvent::Ended { ended, .. } => {
                step_ended("step", ended, ContainerDetails::default());
                break;
            }
            RecordEvent::Died { .. } => break,
            _ => {}
        }
    }
});
