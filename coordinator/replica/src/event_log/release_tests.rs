//! Applies the recorded Raft log of each release, and compares the resulting event log with the one
//! that the release has written. The README of `tests/stored-formats` describes the recordings.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;

use serde_json::{Value, json};
use tenon_store::MemoryStore;

use super::replay::remove_messages;
use super::{DocumentKind, EventLog, Record};
use crate::recorder::Recorder;
use crate::replica::{ApplyEffects, Member, Replica};

/// Earlier formats were released without a recording.
const FIRST_RECORDED_FORMAT: u32 = 4;

const ADVICE: &str = "A changed rule needs a new generation. Otherwise, replicas diverge during an \
    upgrade. Increment GENERATION in engine/src/run_context.rs, and \
    keep the old rule for runs and commands of earlier generations. Never change the recording. \
    See tests/stored-formats/README.md.";

#[test]
fn raft_logs_of_released_formats_replay_with_the_same_events() {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests");
    let folders = fs::read_dir(tests.join("stored-formats")).unwrap();
    let formats = folders.filter_map(|entry| entry.unwrap().file_name().to_str()?.parse().ok());
    for format in FIRST_RECORDED_FORMAT..=formats.fold(FIRST_RECORDED_FORMAT, u32::max) {
        let folder = tests.join(format!("replay/{format}"));
        assert!(folder.is_dir(), "format {format} has no recording; run tests/replay/record.py");
        if let Some(difference) = replay(&folder) {
            panic!("the Raft log of format {format} has another result {difference}\n\n{ADVICE}");
        }
    }
}

/// Applies a recording to a new replica, and describes the first difference if there is one.
fn replay(folder: &Path) -> Option<String> {
    let read = |name| zstd::decode_all(File::open(folder.join(name)).unwrap()).unwrap();
    let raft_log = read("raft-log.zst");
    let recorded = String::from_utf8(read("events.ndjson.zst")).unwrap();
    let mut recorded = recorded.lines();

    let dir = tempfile::tempdir().unwrap();
    let event_log = EventLog::open(tenon_journal::disk::real(), dir.path(), 1).unwrap();
    let reader = event_log.reader();
    let store = Arc::new(MemoryStore::new());
    let mut replica = Replica::open(store, |_| Ok(Recorder::Log(event_log))).unwrap();
    replica.bootstrap("recorded", 1, Member { name: "c1".to_owned(), url: String::new() }).unwrap();

    let mut rest = raft_log.as_slice();
    while !rest.is_empty() {
        let [index, term, length] = [(); 3].map(|()| take_number(&mut rest));
        let data = rest.split_off(..length as usize).unwrap();
        let first_line = reader.visible() + 1;
        replica.apply(index, term, data, &mut ApplyEffects::default()).unwrap();
        replica.publish().unwrap();
        for line in first_line..=reader.visible() {
            let replayed = extract_json(&reader.read(line, 1).unwrap()[0].1);
            if let Some(difference) = compare_records(recorded.next().unwrap_or("null"), &replayed)
            {
                return Some(format!(
                    "at entry {index} (line {line} of events.ndjson.zst):\n{difference}"
                ));
            }
        }
    }
    recorded.next().map(|missing| format!("at its end, where this is missing:\n{missing:.1000}"))
}

fn take_number(bytes: &mut &[u8]) -> u64 {
    u64::from_le_bytes(bytes.split_off(..8).unwrap().try_into().unwrap())
}

/// Returns the JSON text in a record of the event log, like `extract_events` in `record.py`.
fn extract_json(record: &[u8]) -> String {
    let to_text = |bytes: &[u8]| str::from_utf8(bytes).unwrap().to_owned();
    match Record::parse(record).unwrap() {
        Record::Event(event) => to_text(event.header()),
        Record::Document { kind: DocumentKind::Submission, content, .. } => {
            let mut rest = content.as_slice();
            let length = take_number(&mut rest);
            to_text(&rest[..length as usize])
        }
        Record::Document { kind: DocumentKind::Objects, content, .. } => {
            format!("[{}]", to_text(&content).trim_end().replace('\n', ","))
        }
    }
}

/// Describes the first difference between two records. Like a coordinator that restarts after an
/// upgrade, it ignores the wording of messages.
fn compare_records(recorded: &str, replayed: &str) -> Option<String> {
    if recorded == replayed {
        return None;
    }
    let [old, new] = [recorded, replayed].map(|text| {
        let mut value = serde_json::from_str(text).unwrap();
        remove_messages(&mut value);
        value
    });
    let difference = find_difference("record", Some(&old), Some(&new))?;
    Some(format!("{difference}\nrecorded: {recorded:.1000}\nreplayed: {replayed:.1000}"))
}

fn find_difference(path: &str, old: Option<&Value>, new: Option<&Value>) -> Option<String> {
    match (old, new) {
        _ if old == new => None,
        (Some(Value::Object(old)), Some(Value::Object(new))) => old
            .keys()
            .chain(new.keys())
            .find_map(|key| find_difference(&format!("{path}.{key}"), old.get(key), new.get(key))),
        (Some(Value::Array(old)), Some(Value::Array(new))) => (0..old.len().max(new.len()))
            .find_map(|index| {
                find_difference(&format!("{path}[{index}]"), old.get(index), new.get(index))
            }),
        _ => {
            let [old, new] =
                [old, new].map(|value| value.map_or("missing".to_owned(), Value::to_string));
            Some(format!("{path} was {old:.300}, but is now {new:.300}"))
        }
    }
}

#[test]
fn replayed_records_may_only_differ_in_their_messages() {
    let compare = |new: Value| compare_records(r#"{"a":[1],"message":"old"}"#, &new.to_string());
    assert_eq!(compare(json!({"a": [1], "message": "new"})), None);
    for (new, expected) in [
        (json!({"a": [2]}), "record.a[0] was 1, but is now 2"),
        (json!({"a": []}), "record.a[0] was 1, but is now missing"),
        (json!({"a": [1], "b": null}), "record.b was missing, but is now null"),
    ] {
        assert_eq!(compare(new).unwrap().lines().next(), Some(expected));
    }
}
