//! Keeps the pipeline files of recent commits. Most pushes do not change them, and then need no
//! second session with the Git server.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use tenon_tekton::load::Source;

/// The maximum size in bytes of the files of one commit that are kept.
const MAX_ENTRY_BYTES: usize = 256 << 10;
/// The maximum number of different sets of files.
const MAX_ENTRIES: usize = 64;

/// Sets of files by a key that identifies their repository and content. The least recently used set
/// is evicted first. Clones share the entries.
#[derive(Clone, Default)]
pub struct FileCache(Arc<Mutex<VecDeque<Entry>>>);

type Entry = (String, Vec<Source>);

impl FileCache {
    pub fn get(&self, key: &str) -> Option<Vec<Source>> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let position = entries.iter().position(|(known, _)| known == key)?;
        let (key, files) = entries.remove(position)?;
        entries.push_front((key, files.clone()));
        Some(files)
    }

    pub fn insert(&self, key: String, files: &[Source]) {
        let bytes: usize = files.iter().map(|file| file.name.len() + file.text.len()).sum();
        if bytes <= MAX_ENTRY_BYTES {
            let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            entries.retain(|(known, _)| *known != key);
            entries.truncate(MAX_ENTRIES - 1);
            entries.push_front((key, files.to_vec()));
        }
    }
}
