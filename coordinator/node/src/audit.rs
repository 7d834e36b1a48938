//! The audit log. It contains every call that could change something, rejected calls, and
//! reads of sensitive data by users.
//!
//! The file `audit/audit.ndjson` in the data directory contains one JSON object per line. A full
//! file is renamed to `audit-TIME.ndjson`, and the oldest files are deleted.
//!
//! Each entry is written before the response is sent. Entries about trust and membership are also
//! synced to the disk by then, and entries about runs within a second. The audit log never contains
//! secrets.

mod other_members;
mod recorded_reads;
mod refusals;
mod token_uses;

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use tenon_replica::wall_clock::now;
use tenon_replica::{Error, Result};
use tokio::sync::oneshot;

use recorded_reads::RecordedReads;
use refusals::RefusalLimit;
use tenon_fault::codes;
pub use token_uses::TokenUses;

/// Size, in bytes, after which the audit log begins a new file.
const MAX_FILE_BYTES: u64 = 16 << 20;
/// Number of full audit log files that are kept. Older ones are deleted.
const MAX_FULL_FILES: usize = 16;
/// Maximum time between writing an audit log entry and syncing it to the disk.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// Access to the audit log of a coordinator. All clones of this value use the same log.
#[derive(Clone, Debug)]
pub struct Audit {
    entries: Sender<PendingEntry>,
    /// The directory with the audit log files.
    dir: Arc<Path>,
    reads: RecordedReads,
    /// Recent connections and reads without credentials. They must not displace the reads of users.
    anonymous_reads: RecordedReads,
    uses: TokenUses,
}

#[derive(Debug)]
struct PendingEntry {
    line: AuditLogEntry,
    /// Whether the entry must be synced to the disk before the response is sent.
    must_sync: bool,
    refused: bool,
    written: oneshot::Sender<()>,
}

/// A line of the audit log.
#[derive(Debug, Serialize, Deserialize)]
pub struct AuditLogEntry {
    /// The time of the entry (RFC 3339).
    pub time: String,
    /// The name of the token, agent or coordinator that has made the request.
    pub who: String,
    /// The network address from which the request came.
    pub from: String,
    /// The name of the API method or of the action.
    pub what: String,
    /// The objects that the request concerns, such as the ID of a run.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub about: String,
    /// `ok`, or the error code of the response.
    pub outcome: String,
}

impl Audit {
    /// Opens the audit log in the data directory of a coordinator. The log is closed when the last
    /// clone of the handle is dropped.
    pub fn open(data_dir: &Path) -> Result<Audit> {
        let dir = data_dir.join("audit");
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&dir)
            .map_err(Error::io("create", &dir))?;
        let path = dir.join("audit.ndjson");
        let files = AuditLogFiles::open(&dir).map_err(Error::io("open", &path))?;
        let (sender, entries) = channel();
        std::thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || write_entries(files, &entries))
            .map_err(Error::io("start the thread of", &path))?;
        let (reads, uses) = (RecordedReads::default(), TokenUses::open(data_dir));
        Ok(Audit {
            entries: sender,
            dir: dir.into(),
            reads,
            anonymous_reads: RecordedReads::default(),
            uses,
        })
    }

    /// Returns the directory with the audit log files.
    pub fn dir(&self) -> Arc<Path> {
        self.dir.clone()
    }

    /// Returns the times at which each API token was last used on this coordinator.
    pub fn uses(&self) -> &TokenUses {
        &self.uses
    }

    /// Adds an audit log entry for an API call. If a user reads the same sensitive data repeatedly,
    /// only one read per hour is logged. The same applies to all reads without credentials from one
    /// address, because each page that a visitor opens sends several.
    pub async fn log_call(&self, call: AuditedCall) {
        let AuditedCall { line, must_sync, refused, reveals, is_mutating } = call;
        let is_due = match line.from.parse::<SocketAddr>() {
            Ok(from) if !is_mutating && line.outcome == codes::UNAUTHENTICATED_MISSING => {
                self.anonymous_reads.is_due(&from.ip().to_string(), "", "")
            }
            _ => reveals.is_none_or(|what| self.reads.is_due(&line.who, what, &line.about)),
        };
        if is_due {
            self.write(line, must_sync, refused).await;
        }
    }

    /// Adds an audit log entry for a connection that was rejected before its first request. Each
    /// reason is logged once per address and hour, because a browser opens many connections.
    pub async fn log_refused_connection(&self, from: SocketAddr, why: &str) {
        if !self.anonymous_reads.is_due(&from.ip().to_string(), "connection", why) {
            return;
        }
        let line = AuditLogEntry {
            time: current_time(),
            who: "anybody".to_owned(),
            from: from.to_string(),
            what: "connection".to_owned(),
            about: why.to_owned(),
            outcome: codes::DENIED_CONNECTION.to_owned(),
        };
        self.write(line, false, true).await;
    }

    /// Adds an audit log entry for a change made by a local command on the coordinator's machine,
    /// bypassing the API.
    pub async fn local_change(&self, who: &str, what: &str, about: String) {
        let line = AuditLogEntry {
            time: current_time(),
            who: who.to_owned(),
            from: "this machine".to_owned(),
            what: what.to_owned(),
            about,
            outcome: "ok".to_owned(),
        };
        self.write(line, true, false).await;
    }

    /// Adds an audit log entry for an agent that reported on another agent's task attempt.
    pub fn forged_report(&self, agent: &str, about: String) {
        let line = AuditLogEntry {
            time: current_time(),
            who: format!("agent {agent}"),
            from: String::new(),
            what: "report".to_owned(),
            about,
            outcome: codes::DENIED_FORGED.to_owned(),
        };
        let (written, _) = oneshot::channel();
        // Sending fails only while the coordinator is stopping.
        let _ = self.entries.send(PendingEntry { line, must_sync: false, refused: true, written });
    }

    async fn write(&self, line: AuditLogEntry, must_sync: bool, refused: bool) {
        let (written, done) = oneshot::channel();
        if self.entries.send(PendingEntry { line, must_sync, refused, written }).is_ok() {
            let _ = done.await;
        }
    }
}

/// An API call together with its audit log entry.
pub struct AuditedCall {
    pub line: AuditLogEntry,
    /// Whether the entry must be synced to the disk before the response is sent.
    pub must_sync: bool,
    /// Whether the call was rejected for lack of credentials or permissions.
    pub refused: bool,
    /// The kind of sensitive data that the call has read, or `None` if it has read none.
    pub reveals: Option<&'static str>,
    /// Whether the called method can change something.
    pub is_mutating: bool,
}

/// Returns the current time in the format of the audit log.
pub fn current_time() -> String {
    now().to_string()
}

struct AuditLogFiles {
    dir: PathBuf,
    file: File,
    bytes: u64,
}

impl AuditLogFiles {
    fn open(dir: &Path) -> io::Result<AuditLogFiles> {
        let mut options = OpenOptions::new();
        let file = options.append(true).create(true).mode(0o600).open(dir.join("audit.ndjson"))?;
        let bytes = file.metadata()?.len();
        File::open(dir)?.sync_all()?;
        Ok(AuditLogFiles { dir: dir.to_owned(), file, bytes })
    }

    fn write(&mut self, line: &AuditLogEntry) -> io::Result<()> {
        let mut text = serde_json::to_vec(line)?;
        text.push(b'\n');
        if self.bytes + text.len() as u64 > MAX_FILE_BYTES {
            self.rotate()?;
        }
        self.bytes += text.len() as u64;
        self.file.write_all(&text)
    }

    fn write_or_log(&mut self, line: &AuditLogEntry) {
        if let Err(error) = self.write(line) {
            tracing::error!(%error, "cannot write the audit log");
        }
    }

    fn rotate(&mut self) -> io::Result<()> {
        self.file.sync_data()?;
        let full = format!("audit-{}.ndjson", current_time().replace(':', "-"));
        fs::rename(self.dir.join("audit.ndjson"), self.dir.join(full))?;
        *self = AuditLogFiles::open(&self.dir)?;
        let mut old: Vec<PathBuf> = fs::read_dir(&self.dir)?
            .filter_map(|entry| Some(entry.ok()?.path()))
            .filter(|path| {
                let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
                name.starts_with("audit-") && name.ends_with(".ndjson")
            })
            .collect();
        // The file names contain the time, so this sorts the oldest files first.
        old.sort();
        for path in &old[..old.len().saturating_sub(MAX_FULL_FILES)] {
            fs::remove_file(path)?;
        }
        Ok(())
    }
}

/// Writes entries to the audit log until the log is closed. Entries that arrive together are
/// written and synced to the disk together.
fn write_entries(mut files: AuditLogFiles, entries: &Receiver<PendingEntry>) {
    let mut unsynced: Option<Instant> = None;
    let mut refusals = RefusalLimit::new(Instant::now());
    loop {
        let wait = unsynced
            .map_or(Duration::from_secs(3600), |at| SYNC_INTERVAL.saturating_sub(at.elapsed()));
        let wait = refusals.summary_due_in(Instant::now()).map_or(wait, |due| due.min(wait));
        let first = match entries.recv_timeout(wait) {
            Ok(entry) => Some(entry),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => {
                refusals.take_summary().iter().for_each(|line| files.write_or_log(line));
                let _ = files.file.sync_data();
                return;
            }
        };
        let mut must_sync = false;
        let mut pending = Vec::new();
        refusals.advance(Instant::now()).iter().for_each(|line| files.write_or_log(line));
        for entry in first.into_iter().chain(entries.try_iter().take(1000)) {
            if !entry.refused || refusals.admit(&entry.line) {
                files.write_or_log(&entry.line);
            }
            must_sync |= entry.must_sync;
            pending.push(entry.written);
        }
        let began = *unsynced.get_or_insert_with(Instant::now);
        if must_sync || began.elapsed() >= SYNC_INTERVAL {
            if let Err(error) = files.file.sync_data() {
                tracing::error!(%error, "cannot sync the audit log");
            }
            unsynced = None;
        }
        for written in pending {
            // Sending fails if the client has disconnected.
            let _ = written.send(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reads_without_credentials_get_one_entry_for_each_address() {
        let dir = tempfile::tempdir().unwrap();
        let audit = Audit::open(dir.path()).unwrap();
        for (what, from, outcome) in [
            ("first read", "192.0.2.1:1", codes::UNAUTHENTICATED_MISSING),
            ("second read", "192.0.2.1:2", codes::UNAUTHENTICATED_MISSING),
            ("other address", "192.0.2.2:1", codes::UNAUTHENTICATED_MISSING),
            ("wrong token", "192.0.2.1:1", codes::UNAUTHENTICATED_TOKEN),
            ("change", "192.0.2.1:1", codes::UNAUTHENTICATED_MISSING),
        ] {
            let line = AuditLogEntry {
                time: current_time(),
                who: "anybody".to_owned(),
                from: from.to_owned(),
                what: what.to_owned(),
                about: String::new(),
                outcome: outcome.to_owned(),
            };
            let is_mutating = what == "change";
            let call =
                AuditedCall { line, must_sync: false, refused: true, reveals: None, is_mutating };
            audit.log_call(call).await;
        }
        let log = fs::read_to_string(audit.dir().join("audit.ndjson")).unwrap();
        let what = |line| serde_json::from_str::<AuditLogEntry>(line).unwrap().what;
        let logged: Vec<String> = log.lines().map(what).collect();
        assert_eq!(logged, ["first read", "other address", "wrong token", "change"]);
    }
}
