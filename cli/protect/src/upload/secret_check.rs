//! Searches files for Secrets and credentials, and remembers the files that have none.

use std::char::REPLACEMENT_CHARACTER;
use std::collections::{BTreeSet, HashSet};
use std::os::unix::ffi::OsStrExt as _;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use encoding_rs::UTF_8;
use tenon_blobs::{ChunkId, FileState, ScanEntry, SnapshotIndex};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Source, load};
use tenon_tekton::object::Object;
use tenon_worktree::GitConfig;

/// The maximum size of a file that is searched for Secrets, in bytes.
const MAX_MANIFEST_BYTES: u64 = 16 << 20;
/// The name of the note in an index. No repository has this path.
const NOTE: &[u8] = b"/harmless";
/// The clock for files lags behind the system's clock by less than this.
const CLOCK_LAG: Duration = Duration::from_millis(20);

/// The search in the files of one upload.
pub struct SecretCheck {
    /// A hash for each state of a file in which the previous upload has found nothing.
    earlier: HashSet<[u8; 32]>,
    harmless: BTreeSet<[u8; 32]>,
    /// A time of the clock for files before the first search.
    begun: (i64, u32),
}

impl SecretCheck {
    pub fn new(index: &SnapshotIndex) -> SecretCheck {
        let now = SystemTime::now().duration_since(UNIX_EPOCH + CLOCK_LAG).unwrap_or_default();
        SecretCheck {
            earlier: index.note(NOTE).as_chunks::<32>().0.iter().copied().collect(),
            harmless: BTreeSet::new(),
            begun: (now.as_secs().cast_signed(), now.subsec_nanos()),
        }
    }

    /// Returns the name and the content of the note for the index.
    pub fn into_note(self) -> (Vec<u8>, Vec<u8>) {
        (NOTE.to_vec(), self.harmless.into_iter().flatten().collect())
    }

    /// Returns whether the settings of a repository have an HTTP header, or a URL with credentials.
    pub fn has_credentials(&mut self, entry: &ScanEntry) -> bool {
        let has_user = |text: &str| {
            let rest = text.split_once("http://").or_else(|| text.split_once("https://"));
            rest.is_some_and(|(_, rest)| rest.contains('@'))
        };
        self.search("credentials", entry, |bytes| {
            let settings = GitConfig::parse(bytes).0;
            settings.iter().any(|(key, value)| {
                key.ends_with(".extraheader") || has_user(key) || has_user(value)
            })
        })
    }

    pub fn defines_secrets(&mut self, entry: &ScanEntry) -> bool {
        self.search("Secrets", entry, |bytes| {
            // A file that Tenon would refuse as text can still reveal a Secret.
            let text = UTF_8.decode(bytes).0.replace(['\0', REPLACEMENT_CHARACTER], "");
            if !text.contains("Secret") {
                return false;
            }
            let source = Source { name: entry.path.display().to_string(), text: (*text).into() };
            let loaded = load(&[source], &FeatureFlags::default());
            // The bundle lacks invalid documents, such as a Secret with an unquoted number.
            if loaded.has_errors() && resembles_secret(&text) {
                return true;
            }
            loaded.bundle.documents.iter().any(|document| match &document.object {
                Object::Secret(secret) => !secret.data.is_empty() || !secret.string_data.is_empty(),
                _ => false,
            })
        })
    }

    fn search(&mut self, what: &str, entry: &ScanEntry, finds: impl FnOnce(&[u8]) -> bool) -> bool {
        let FileState { size, inode, mtime, ctime } = entry.state;
        if size > MAX_MANIFEST_BYTES {
            return false;
        }
        // Another release can recognise more.
        let version = env!("CARGO_PKG_VERSION");
        let state = format!("{version} {what} {size} {inode} {mtime:?} {ctime:?} ");
        let id = ChunkId::of(&[state.as_bytes(), entry.path.as_os_str().as_bytes()].concat()).0;
        if !self.earlier.contains(&id) {
            // An unreadable file makes the upload itself fail.
            let bytes =
                entry.open().and_then(|file| tenon_input::read_limited(file, MAX_MANIFEST_BYTES));
            let Ok(bytes) = bytes else { return false };
            if finds(&bytes) {
                return true;
            }
        }
        self.harmless.extend(entry.state.is_settled(self.begun).then_some(id));
        false
    }
}

/// Returns whether a text has the kind and the values of a Secret, in YAML or JSON.
fn resembles_secret(text: &str) -> bool {
    let words = text.split(|sign: char| sign.is_whitespace() || "\"':,{}".contains(sign));
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    words.windows(2).any(|pair| pair[0] == "kind" && pair[1] == "Secret")
        && words.iter().any(|word| ["data", "stringData"].contains(word))
}
