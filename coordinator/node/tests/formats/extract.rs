//! Creates the test data of a format from directories that a release has written. It removes only
//! framing, compression and encryption, and never decodes a record with the current types.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Seek, SeekFrom};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tenon_journal::{Journal, Options};
use tenon_replica::event_log::{DocumentKind, Record};
use tenon_replica::seal::SealKey;
use tenon_store::{SledStore, Store, prefix};

/// The byte in front of the JSON text of an active run.
pub const ENGINE_VERSION: u8 = 1;
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
/// The kinds of stored objects whose decrypted content becomes a record.
const EXTRACTED_OBJECTS: [&str; 9] = [
    "CommitChecks",
    "Delivery",
    "Head",
    "IdTokenIssuer",
    "Repository",
    "Schedule",
    "ScheduledCommit",
    "Sink",
    "StatusRejection",
];
/// The kinds of values in the state that have no JSON fields: binary data, flags and numbers.
const SKIPPED_KINDS: &[&str] = &[
    "engine",
    "events",
    "has-build-caches",
    "has-claim-copies",
    "has-required-objects",
    "has-run-context",
    "has-warm-caches",
    "materials",
    "milestones",
    "name",
    "run-number",
    "run-number-total",
    "shortened",
];

/// The distinct records of each kind, in the order in which they were found.
#[derive(Default)]
struct Records(BTreeMap<String, Vec<String>>);

#[test]
#[ignore = "writes test data; see tests/stored-formats/README.md"]
fn extract_a_format() {
    let path = |name| PathBuf::from(std::env::var_os(name).expect(name));
    let data = path("DATA_DIR");
    let key = SealKey::parse(&fs::read_to_string(data.join("secrets.key")).unwrap()).unwrap();
    let mut records = Records::default();
    records.add_file("identity", &data.join("node.json"));
    records.add_file("token-uses", &data.join("token-uses.json"));
    records.add_lines("audit", &fs::read(data.join("audit/audit.ndjson")).unwrap());
    records.add_raft_log(&data.join("log"), &key);
    records.add_events(&data.join("events"));
    records.add_active_runs(&data.join("state"));
    records.add_state(&data.join("state"));
    records.add_local_history(&path("STATE_DIR"));

    let folder = super::check::root().join(path("FORMAT"));
    fs::create_dir(&folder).unwrap();
    for (kind, lines) in records.0 {
        fs::write(folder.join(format!("{kind}.ndjson")), lines.join("\n") + "\n").unwrap();
    }
}

fn read_journal(folder: &Path) -> Vec<Vec<u8>> {
    let (journal, _) = Journal::open(folder, Options::default()).unwrap();
    journal.iter(journal.first_index()).map(|record| record.unwrap().1).collect()
}

fn list(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

fn length_at(bytes: &[u8], offset: usize) -> usize {
    u32::from_le_bytes(*bytes[offset..].first_chunk().unwrap()) as usize
}

impl Records {
    fn add(&mut self, kind: &str, json: &[u8]) {
        serde_json::from_slice::<Value>(json).expect(kind);
        let line: String = str::from_utf8(json).unwrap().lines().map(str::trim).collect();
        let lines = self.0.entry(kind.to_owned()).or_default();
        if !lines.contains(&line) {
            lines.push(line);
        }
    }

    fn add_lines(&mut self, kind: &str, lines: &[u8]) {
        str::from_utf8(lines).unwrap().lines().for_each(|line| self.add(kind, line.as_bytes()));
    }

    fn add_file(&mut self, kind: &str, file: &Path) {
        if file.exists() {
            self.add(kind, &fs::read(file).unwrap());
        }
    }

    /// The layouts are described in `libs/consensus/src/log/record.rs` and `tenon_replica::entry`.
    fn add_raft_log(&mut self, folder: &Path, key: &SealKey) {
        let is_normal_entry = |record: &Vec<u8>| record[0] == 1 && record[17] == 0;
        for record in read_journal(folder).into_iter().filter(is_normal_entry) {
            let mut proposals = record.get(23 + length_at(&record, 18)..).unwrap_or_default();
            while !proposals.is_empty() {
                let (json, rest) = proposals[24..].split_at(length_at(proposals, 16));
                let (bytes, rest) = rest.split_at(length_at(proposals, 20));
                self.add("command", json);
                self.add_encrypted_data(&serde_json::from_slice(json).unwrap(), bytes, key);
                proposals = rest;
            }
        }
    }

    fn add_encrypted_data(&mut self, command: &Value, bytes: &[u8], key: &SealKey) {
        let text = |pointer: &str| command.pointer(pointer).and_then(Value::as_str);
        let part = |name: &str| text(&format!("/ChangeObject/key/{name}")).unwrap_or_default();
        let kind = part("kind");
        if bytes.is_empty() {
            return;
        }
        let run = text("/Submit/submission/run_id")
            .or_else(|| text("/SubmitNumbered/submit/submission/run_id"));
        if let Some(run) = run {
            self.add("materials", &key.open_bytes(run, bytes).unwrap());
        } else if EXTRACTED_OBJECTS.contains(&kind) {
            let name = format!("object/{kind}/{}/{}", part("namespace"), part("name"));
            let is_sealed = command["ChangeObject"]["change"]["Put"]["sealed"] == true;
            let content =
                if is_sealed { key.open_bytes(&name, bytes).unwrap() } else { bytes.to_vec() };
            self.add(&format!("object-{kind}"), &content);
        }
    }

    fn add_events(&mut self, folder: &Path) {
        for record in read_journal(folder) {
            match Record::parse(&record).unwrap() {
                Record::Event(event) => self.add("event", event.header()),
                Record::Document { kind: DocumentKind::Objects, content, .. } => {
                    self.add_lines("final-object", &content);
                }
                // The command `Submit` contains the same JSON.
                Record::Document { kind: DocumentKind::Submission, .. } => {}
            }
        }
    }

    /// Searches the database files for compressed states of runs. Unlike a scan of the store, this
    /// also finds the states of runs that have ended since.
    fn add_active_runs(&mut self, folder: &Path) {
        let databases = list(folder).into_iter().flat_map(|it| [it.join("db"), it.join("values")]);
        for database in databases.filter(|database| database.exists()) {
            let bytes = fs::read(&database).unwrap();
            for (offset, _) in (0..).zip(bytes.windows(4)).filter(|(_, head)| *head == ZSTD_MAGIC) {
                let mut file = fs::File::open(&database).unwrap();
                file.seek(SeekFrom::Start(offset)).unwrap();
                // `zstd` prints the first frame, and then fails at the bytes that follow it.
                let state = Command::new("zstd").arg("-dc").stdin(file).output().unwrap().stdout;
                if let [ENGINE_VERSION, json @ ..] = state.as_slice() {
                    // If another state follows without a gap, `zstd` prints that one too.
                    self.add("engine", json.split(|byte| *byte == ENGINE_VERSION).next().unwrap());
                }
            }
        }
    }

    fn add_state(&mut self, folder: &Path) {
        let mut add = |key: &[u8], value: &[u8]| {
            let kind = str::from_utf8(key).unwrap().split('/').next().unwrap();
            if !SKIPPED_KINDS.contains(&kind) {
                // The content of an object follows on a second line.
                self.add(kind, value.split(|byte| *byte == b'\n').next().unwrap());
            }
            ControlFlow::Continue(())
        };
        SledStore::open(folder).unwrap().scan(prefix(b""), false, &mut add).unwrap();
    }

    fn add_local_history(&mut self, folder: &Path) {
        self.add_file("agent-image-uses", &folder.join("agent/images.json"));
        self.add_file("remembered", &folder.join("remembered.json"));
        for file in list(&folder.join("kept/runs")) {
            self.add_file("local-saved-directories", &file);
        }
        for run in list(&folder.join("runs")) {
            for name in ["artifacts", "request", "run"] {
                self.add_file(&format!("local-{name}"), &run.join(format!("{name}.json")));
            }
            self.add_lines("final-object", &fs::read(run.join("objects.json")).unwrap_or_default());
            self.add_events(&run.join("events"));
        }
    }
}
