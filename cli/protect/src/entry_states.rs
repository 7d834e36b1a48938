//! Sets of file paths, as they are stored in the records of saved directories. In JSON, each set is
//! a single Base64 text, because paths may not be valid UTF-8.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use tenon_blobs::{Fingerprint, Inventory};

/// The resulting state of each path changed by a run or a restore. `None` means that the path was
/// removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntryStates(pub BTreeMap<PathBuf, Option<Fingerprint>>);

impl EntryStates {
    /// Compares two states of a directory. Returns the files and directories that differ, with
    /// their state in `after`.
    pub fn changed(before: &Inventory, after: &Inventory) -> EntryStates {
        let mut states = BTreeMap::new();
        for (path, fingerprint) in before.iter() {
            let now = after.get(path);
            if now != Some(fingerprint) {
                states.insert(path.to_owned(), now);
            }
        }
        for (path, fingerprint) in after.iter() {
            if before.get(path).is_none() {
                states.insert(path.to_owned(), Some(fingerprint));
            }
        }
        EntryStates(states)
    }

    /// Returns the resulting state of `path`, falling back to its state in `before` if it did not
    /// change.
    pub fn state(&self, path: &Path, before: &Inventory) -> Option<Fingerprint> {
        self.0.get(path).copied().unwrap_or_else(|| before.get(path))
    }

    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (path, state) in &self.0 {
            bytes.extend_from_slice(path.as_os_str().as_bytes());
            // Paths never contain NUL bytes, so NUL separates the entries.
            bytes.push(0);
            bytes.push(u8::from(state.is_some()));
            bytes.extend(state.iter().flat_map(|state| state.to_bytes()));
        }
        bytes
    }

    fn from_bytes(mut bytes: &[u8]) -> Option<EntryStates> {
        let mut states = BTreeMap::new();
        while !bytes.is_empty() {
            let end = bytes.iter().position(|byte| *byte == 0)?;
            let path = PathBuf::from(OsStr::from_bytes(&bytes[..end]));
            let (exists, rest) = bytes[end + 1..].split_first()?;
            bytes = rest;
            let state = match exists {
                0 => None,
                _ => {
                    let (state, rest) = bytes.split_first_chunk::<{ Fingerprint::BYTES }>()?;
                    bytes = rest;
                    Some(Fingerprint::from_bytes(state)?)
                }
            };
            states.insert(path, state);
        }
        Some(EntryStates(states))
    }
}

/// A set of file paths. A directory in the set stands for everything inside it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PathSet(BTreeSet<PathBuf>);

impl PathSet {
    /// Adds a path to the set.
    pub fn insert(&mut self, path: &Path) {
        self.0.insert(path.to_owned());
    }

    /// Returns whether the set contains this path or one of its parent directories.
    pub fn covers(&self, path: &Path) -> bool {
        !self.0.is_empty() && path.ancestors().any(|above| self.0.contains(above))
    }

    /// Returns whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn to_bytes(&self) -> Vec<u8> {
        let paths = self.0.iter().map(|path| path.as_os_str().as_bytes());
        paths.flat_map(|path| path.iter().chain(&[0])).copied().collect()
    }

    fn from_bytes(bytes: &[u8]) -> Option<PathSet> {
        let paths = bytes.strip_suffix(&[0]).map(|bytes| bytes.split(|byte| *byte == 0));
        let paths = paths.into_iter().flatten();
        Some(PathSet(paths.map(|path| PathBuf::from(OsStr::from_bytes(path))).collect()))
    }
}

/// Implements Base64 serialization for a type that converts to and from bytes.
macro_rules! serialize_as_base64 {
    ($name:ident) => {
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&STANDARD.encode(self.to_bytes()))
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<$name, D::Error> {
                let text = String::deserialize(deserializer)?;
                let bytes = STANDARD.decode(text).map_err(de::Error::custom)?;
                $name::from_bytes(&bytes).ok_or_else(|| de::Error::custom("damaged paths"))
            }
        }
    };
}

serialize_as_base64!(EntryStates);
serialize_as_base64!(PathSet);

#[cfg(test)]
mod tests {
    use tenon_blobs::{EntryKind, Options};

    use super::*;

    #[test]
    fn paths_without_valid_utf8_are_preserved() {
        let dir = tempfile::tempdir().unwrap();
        let inventory = Inventory::of_directory(dir.path(), None, &Options::default()).unwrap();
        let state = inventory.get(Path::new("")).unwrap();
        assert_eq!(state.kind, EntryKind::Directory);
        let path = Path::new(OsStr::from_bytes(b"a/\xff\n"));
        let states = [(path.to_owned(), Some(state)), (PathBuf::new(), None)];
        let states = EntryStates(states.into_iter().collect());
        let json = serde_json::to_string(&states).unwrap();
        assert_eq!(serde_json::from_str::<EntryStates>(&json).unwrap(), states);

        let mut paths = PathSet::default();
        for count in 0..3 {
            let json = serde_json::to_string(&paths).unwrap();
            assert_eq!(serde_json::from_str::<PathSet>(&json).unwrap(), paths, "{count} paths");
            paths.insert(if count == 0 { path } else { Path::new("b") });
        }
        assert!(paths.covers(&path.join("c")) && paths.covers(Path::new("b")));
        assert!(!paths.covers(Path::new("a")) && !paths.covers(Path::new("bc")));
    }
}
