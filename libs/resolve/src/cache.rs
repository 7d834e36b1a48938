//! The cache of fetched references on the disk. Contents are stored in files that are named by
//! their hash. Other files store which reference led to which content, and when it was fetched.
//!
//! Files are not synced, because a damaged or missing file only causes another fetch.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::fetch::sha256;
use crate::{RefSource, Reference, ResolvedObject, redact};

/// An on-disk cache of fetched remote objects, such as Tasks and Pipelines. It lives in the state
/// directory and is readable only by its owner.
#[derive(Clone, Debug)]
pub struct ReferenceCache {
    dir: PathBuf,
}

/// A cache entry: a reference, and information about the content that was fetched for it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CacheEntry {
    /// The reference without credentials.
    pub reference: Reference,
    /// The source from which the content was fetched.
    pub source: RefSource,
    /// The SHA-256 hash of the content, which is also the name of its file.
    pub content: String,
    /// The size of the content in bytes.
    pub size: u64,
    /// The time when the content was fetched, in seconds since the Unix epoch.
    pub fetched: u64,
    /// Whether the reference is immutable, for example because it names a commit.
    pub pinned: bool,
}

impl CacheEntry {
    /// The time since the content was fetched.
    pub fn age(&self) -> Duration {
        Duration::from_secs(now().saturating_sub(self.fetched))
    }
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

impl ReferenceCache {
    /// Creates a handle for the cache in `state_dir`. The directory is only created when the first
    /// entry is stored.
    pub fn new(state_dir: &Path) -> ReferenceCache {
        ReferenceCache { dir: state_dir.join("resolved") }
    }

    fn answers(&self) -> PathBuf {
        self.dir.join("answers")
    }

    fn contents(&self) -> PathBuf {
        self.dir.join("contents")
    }

    /// Creates a temporary directory, which is removed when the returned value is dropped.
    pub(crate) fn temporary_dir(&self) -> io::Result<tempfile::TempDir> {
        self.create_dir(&self.dir)?;
        tempfile::Builder::new().prefix("fetch-").tempdir_in(&self.dir)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
    }

    pub(crate) fn find(&self, key: &str) -> Option<(CacheEntry, ResolvedObject)> {
        let entry = fs::read(self.answers().join(format!("{key}.json"))).ok()?;
        let entry: CacheEntry = serde_json::from_slice(&entry).ok()?;
        let text = fs::read_to_string(self.contents().join(&entry.content)).ok()?;
        let answer = ResolvedObject { text, source: entry.source.clone(), cached: true };
        (sha256(answer.text.as_bytes()) == entry.content).then_some((entry, answer))
    }

    pub(crate) fn store(
        &self,
        key: &str,
        reference: &Reference,
        answer: &ResolvedObject,
        pinned: bool,
    ) -> io::Result<()> {
        let content = sha256(answer.text.as_bytes());
        let mut reference = reference.clone();
        reference.params.values_mut().for_each(|text| *text = redact(text));
        let entry = CacheEntry {
            reference,
            source: answer.source.clone(),
            size: answer.text.len() as u64,
            fetched: now(),
            pinned,
            content,
        };
        self.write(&self.contents(), &entry.content, answer.text.as_bytes())?;
        self.write(&self.answers(), &format!("{key}.json"), &serde_json::to_vec(&entry)?)
    }

    /// Writes a file atomically, so that other processes never read an incomplete file.
    fn write(&self, dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.create_dir(dir)?;
        let mut file = tempfile::NamedTempFile::new_in(dir)?;
        file.write_all(bytes)?;
        file.persist(dir.join(name))?;
        Ok(())
    }

    /// Returns all cache entries, with the latest one first.
    pub fn list(&self) -> io::Result<Vec<CacheEntry>> {
        let mut entries: Vec<CacheEntry> =
            self.files()?.into_iter().filter_map(|(_, entry)| entry).collect();
        entries.sort_by_key(|entry| std::cmp::Reverse(entry.fetched));
        Ok(entries)
    }

    /// Lists the cache's entry files, each with its parsed entry. The entry is `None` if the file
    /// is unreadable.
    fn files(&self) -> io::Result<Vec<(PathBuf, Option<CacheEntry>)>> {
        let dir = match fs::read_dir(self.answers()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            dir => dir?,
        };
        dir.map(|file| {
            let path = file?.path();
            let entry = fs::read(&path).ok().and_then(|text| serde_json::from_slice(&text).ok());
            Ok((path, entry))
        })
        .collect()
    }

    /// Removes all entries that are older than `older_than`, and returns their number.
    pub fn prune(&self, older_than: Duration) -> io::Result<usize> {
        let mut removed = 0;
        let mut used_contents = std::collections::BTreeSet::new();
        for (path, entry) in self.files()? {
            match entry {
                Some(entry) if entry.age() <= older_than => {
                    used_contents.insert(entry.content);
                }
                _ => {
                    fs::remove_file(path)?;
                    removed += 1;
                }
            }
        }
        let contents = match fs::read_dir(self.contents()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(removed),
            contents => contents?,
        };
        for file in contents {
            let file = file?;
            if !file.file_name().to_str().is_some_and(|name| used_contents.contains(name)) {
                fs::remove_file(file.path())?;
            }
        }
        Ok(removed)
    }

    /// Removes all entries, and returns their number.
    pub fn clear(&self) -> io::Result<usize> {
        let count = self.files()?.len();
        match fs::remove_dir_all(&self.dir) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(count),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn answer(text: &str) -> ResolvedObject {
        ResolvedObject { text: text.to_owned(), source: RefSource::default(), cached: false }
    }

    #[test]
    fn stored_entries_are_found_until_they_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let cache = ReferenceCache::new(dir.path());
        assert!(cache.list().unwrap().is_empty() && cache.clear().unwrap() == 0);
        let params = BTreeMap::from([("url".to_owned(), "https://u:secret@h/x".to_owned())]);
        let reference = Reference { resolver: "http".to_owned(), params };
        cache.store("a", &reference, &answer("one"), true).unwrap();
        cache.store("b", &reference, &answer("one"), false).unwrap();
        assert_eq!(cache.find("a").unwrap().1.text, "one");
        assert!(cache.find("c").is_none());
        let mode = fs::metadata(dir.path().join("resolved")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        let stored = fs::read_to_string(cache.answers().join("a.json")).unwrap();
        assert!(!stored.contains("secret"), "{stored}");

        // A modified file is treated like a missing one. The next fetch replaces it.
        let content = cache.contents().join(&cache.list().unwrap()[0].content);
        fs::write(&content, "two").unwrap();
        assert!(cache.find("a").is_none());
        cache.store("a", &reference, &answer("one"), true).unwrap();
        assert!(cache.find("b").is_some());

        assert_eq!(cache.prune(Duration::from_secs(3600)).unwrap(), 0);
        fs::write(cache.answers().join("broken.json"), "{").unwrap();
        assert_eq!(cache.prune(Duration::from_secs(3600)).unwrap(), 1);
        assert_eq!(cache.clear().unwrap(), 2);
        assert!(cache.find("a").is_none());
    }
}
