//! Compares the record of a command that is applied again after a crash with the existing record.
//!
//! If Tenon was upgraded after the crash, messages for users can have a new wording. Everything
//! else must be equal.

use serde_json::Value;
use tenon_history as history;

use super::removed::{is_removed, is_replaceable, run_of};
use super::{DocumentKind, EventLog, Record};
use crate::error::Result;

impl EventLog {
    /// Moves the log behind the records that no applied command has produced, so that they stay and
    /// become visible. Returns the index of the first one.
    pub(crate) fn keep_unapplied(&mut self) -> u64 {
        let first = self.next;
        self.installed(self.journal.last_index() + 1);
        first
    }

    /// Deletes the records that no applied command has produced. A new cluster needs this, because
    /// its commands produce other records.
    pub fn discard_unapplied(&mut self) -> Result<()> {
        self.existing.clear();
        if self.next < self.journal.first_index() {
            return Ok(self.journal.reset(self.next)?);
        }
        Ok(self.journal.truncate_suffix(self.next)?)
    }
}

/// Returns true if two event log records are equal except for the wording of messages.
///
/// The existing record can also be a tombstone from an interrupted transfer of a Raft snapshot. Such
/// a tombstone belongs to a run that a later command in the log removes.
pub(super) fn is_same_record(existing: &[u8], new: &[u8]) -> bool {
    let without_messages = |record| {
        split_record(record).map(|(mut content, rest)| {
            content.iter_mut().for_each(remove_messages);
            (content, rest)
        })
    };
    existing == new
        || is_removed(existing) && is_replaceable(new) && run_of(existing) == run_of(new)
        || without_messages(existing).is_some_and(|old| without_messages(new) == Some(old))
}

/// Splits an event log record into its JSON values and its binary payload. Returns `None` if the
/// record is damaged, or is of a type that never contains user-facing messages.
fn split_record(record: &[u8]) -> Option<(Vec<Value>, Vec<u8>)> {
    match Record::parse(record).ok()? {
        Record::Event(_) => {
            let (header, chunk) = history::decode(record).ok()?;
            Some((vec![serde_json::from_slice(header).ok()?], chunk.to_vec()))
        }
        Record::Document { kind: DocumentKind::Objects, run, content } => {
            let lines = content.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
            let objects =
                lines.map(serde_json::from_slice).collect::<serde_json::Result<_>>().ok()?;
            Some((objects, run.0.to_bytes().to_vec()))
        }
        Record::Document { .. } => None,
    }
}

pub(super) fn remove_messages(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.remove("message");
            fields.values_mut().for_each(remove_messages);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_messages),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use tenon_engine::{Event, RunId, Time};

    use super::*;

    fn open(dir: &std::path::Path) -> EventLog {
        EventLog::open(tenon_journal::disk::real(), dir, 1).unwrap()
    }

    #[test]
    fn a_new_cluster_replaces_the_records_that_its_state_does_not_contain() {
        let dir = tempfile::tempdir().unwrap();
        let event = |millis| Event::new(tenon_engine::event::Kind::AgentUp, Time(millis));
        for first_received in [1, 50] {
            let dir = dir.path().join(first_received.to_string());
            let mut log = open(&dir);
            log.receive(first_received, &[history::encode(&event(1)).into()]).unwrap();
            log.discard_unapplied().unwrap();
            assert_eq!(log.append_event(&event(2)).unwrap().0, 1);
            assert_eq!(log.last_index(), 1);
        }
    }

    #[test]
    fn after_an_upgrade_the_log_can_be_applied_again_with_other_messages() {
        let dir = tempfile::tempdir().unwrap();
        let run = RunId::default();
        let event = |message: &str, exit_code| Event {
            message: Some(message.to_owned()),
            exit_code: Some(exit_code),
            ..Event::new(tenon_engine::event::Kind::TaskEnd, Time(1))
        };
        let objects = |message: &str| {
            format!(
                "{{\"kind\":\"TaskRun\",\"status\":{{\"conditions\":[{{\"message\":\"{message}\"}}]}}}}\n"
            )
        };
        let mut log = open(dir.path());
        log.append_event(&event("given to agent a", 1)).unwrap();
        log.append_document(DocumentKind::Objects, run, objects("old").as_bytes()).unwrap();
        log.append_event(&event("the end", 1)).unwrap();
        log.sync().unwrap();
        drop(log);

        let mut log = open(dir.path());
        log.append_event(&event("assigned to agent a", 1)).unwrap();
        log.append_document(DocumentKind::Objects, run, objects("new").as_bytes()).unwrap();
        log.publish();
        let (_, first) = &log.reader().read(1, 1).unwrap()[0];
        assert!(String::from_utf8_lossy(first).contains("given to"), "readers see the stored text");

        let error = log.append_event(&event("the end", 2)).unwrap_err();
        assert_eq!(error.code(), "state/diverged");
    }
}
