//! Checks that the current code reads and writes the records of released formats without loss. The
//! tests of several crates include this file.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Decodes a stored record with the current code, and encodes it again.
pub type Rewrite = fn(&[u8]) -> Vec<u8>;

/// Values that the current code deliberately writes differently, as kind of record and path.
const MIGRATED: &[(&str, &str)] = &[
    // Only runs without an observer used these to find a TaskRun.
    ("agent-kubernetes-attempt", ".wanted.task"),
    ("agent-kubernetes-attempt", ".wanted.row"),
];

/// Returns the folder that contains one folder for each format.
pub fn root() -> PathBuf {
    let parents = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    parents.map(|parent| parent.join("tests/stored-formats")).find(|root| root.is_dir()).unwrap()
}

/// Decodes a record as `T`, and encodes it again.
pub fn rewrite<T: Serialize + DeserializeOwned>(json: &[u8]) -> Vec<u8> {
    serde_json::to_vec(&serde_json::from_slice::<T>(json).unwrap()).unwrap()
}

/// Returns the files of all formats, each with the kind of its records.
pub fn files() -> Vec<(String, PathBuf)> {
    let list = |folder: PathBuf| fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let files = list(root()).filter(|path| path.is_dir()).flat_map(list);
    files.map(|path| (path.file_stem().unwrap().to_str().unwrap().to_owned(), path)).collect()
}

/// Asserts that all records of these kinds keep every key and value when they are written again.
pub fn assert_nothing_is_lost(kinds: &[(&str, Rewrite)]) {
    let files = files();
    let mut losses = BTreeSet::new();
    for (kind, rewrite) in kinds {
        let mut records = 0;
        for (_, file) in files.iter().filter(|(other, _)| other == kind) {
            let format = file.parent().unwrap().file_name().unwrap().display();
            for (number, line) in (1..).zip(fs::read_to_string(file).unwrap().lines()) {
                println!("reading line {number} of {kind} in format {format}");
                let old = serde_json::from_str(line).unwrap();
                let new = serde_json::from_slice(&rewrite(line.as_bytes())).unwrap();
                let mut lost = lost_paths("", &old, Some(&new));
                lost.retain(|path| !MIGRATED.contains(&(kind, path)));
                losses.extend(lost.iter().map(|path| format!("format {format}, {kind}: {path}")));
                records += 1;
            }
        }
        assert!(records > 0, "no format has a record of the kind {kind}");
    }
    assert!(
        losses.is_empty(),
        "stored values are lost or changed; keep their names with #[serde(rename)]: {losses:#?}"
    );
}

/// Returns the paths of all values in `old` that are missing or different in `new`.
fn lost_paths(path: &str, old: &Value, new: Option<&Value>) -> Vec<String> {
    match (old, new) {
        (Value::Object(old), Some(Value::Object(new))) => old
            .iter()
            .flat_map(|(key, value)| lost_paths(&format!("{path}.{key}"), value, new.get(key)))
            .collect(),
        (Value::Array(old), Some(Value::Array(new))) if old.len() == new.len() => old
            .iter()
            .zip(new)
            .flat_map(|(old, new)| lost_paths(&format!("{path}[]"), old, Some(new)))
            .collect(),
        _ if new == Some(old) => Vec::new(),
        _ => vec![path.to_owned()],
    }
}

#[test]
fn missing_and_changed_values_are_losses_but_new_keys_are_not() {
    let old = serde_json::json!({"a": [{"b": null, "c": 1}], "d": [1], "e": true});
    let new = serde_json::json!({"a": [{"c": 2, "new": 0}], "d": [], "e": true});
    assert_eq!(lost_paths("", &old, Some(&new)), [".a[].b", ".a[].c", ".d"]);
}
