//! Applies the recorded Raft log of the previous release, and compares the resulting event log with the one
//! that the release has written. The README of `tests/stored-formats` describes the recordings.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value, json};
use tenon_consensus::Position;
use tenon_store::MemoryStore;

use super::replay::remove_messages;
use super::{DocumentKind, EventLog, Record};
use crate::recorder::Recorder;
use crate::replica::{ApplyEffects, Member, Replica};

const ADVICE: &str = "A changed rule needs a new generation. Otherwise, replicas diverge during an \
    upgrade. Increment GENERATION in engine/src/rules.rs, and \
    keep the old rule for runs with `Rules::Previous`. Never change the recording. \
    See tests/stored-formats/README.md.";

#[test]
fn the_raft_log_of_the_previous_release_replays_with_the_same_events() {
    let format = newest_format();
    if let Some(difference) = replay(&Recording::read(format)) {
        panic!("the Raft log of format {format} has another result {difference}\n\n{ADVICE}");
    }
}

fn tests_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests")
}

pub(crate) fn newest_format() -> u32 {
    let folders = fs::read_dir(tests_folder().join("stored-formats")).unwrap();
    folders.filter_map(|entry| entry.unwrap().file_name().to_str()?.parse().ok()).max().unwrap()
}

pub(crate) struct Recording {
    pub raft_log: Vec<(Position, Bytes)>,
    /// One line of JSON for each record of the event log.
    pub records: String,
}

impl Recording {
    pub(crate) fn read(format: u32) -> Recording {
        let folder = tests_folder().join(format!("replay/{format}"));
        assert!(folder.is_dir(), "format {format} has no recording; run tests/replay/record.py");
        let read = |name| zstd::decode_all(File::open(folder.join(name)).unwrap()).unwrap();
        let (bytes, mut raft_log) = (read("raft-log.zst"), Vec::new());
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            let [index, term, length] = [(); 3].map(|()| take_number(&mut rest));
            let data = rest.split_off(..length as usize).unwrap();
            raft_log.push((Position { index, term }, Bytes::copy_from_slice(data)));
        }
        Recording { raft_log, records: String::from_utf8(read("events.ndjson.zst")).unwrap() }
    }
}

/// Applies a recording to a new replica, and describes the first difference if there is one.
fn replay(recording: &Recording) -> Option<String> {
    let mut recorded = recording.records.lines();

    let dir = tempfile::tempdir().unwrap();
    let event_log = EventLog::open(tenon_journal::disk::real(), dir.path(), 1).unwrap();
    let reader = event_log.reader();
    let store = Arc::new(MemoryStore::new());
    let mut replica = Replica::open(store, |_| Ok(Recorder::Log(event_log))).unwrap();
    replica.bootstrap("recorded", 1, Member { name: "c1".to_owned(), url: String::new() }).unwrap();

    for &(Position { index, term }, ref data) in &recording.raft_log {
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
pub(crate) fn extract_json(record: &[u8]) -> String {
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
