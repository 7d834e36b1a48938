//! Reads the audit logs of the coordinators for a backup, and merges them into one for a restore.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenon_proto::control::v1::backups_client::BackupsClient;
use tenon_proto::control::v1::{AuditFile, GetAuditFileRequest};
use tenon_trust::tls::ExpectedCoordinator;

use super::copy::ChunkSource;
use super::destination::AuditLog;
use super::stream::StreamReader;
use crate::audit::{AuditLogEntry, current_time};
use crate::{Handle, transport};

/// The timeout for another coordinator to return a file.
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);
/// The size in bytes after which a restore begins a new file, like a rotation of the log.
const RESTORED_FILE_BYTES: usize = 16 << 20;
/// The maximum size of a response with a file, in bytes.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Returns the first file of the audit log in `dir` whose name comes after `after`. The order of
/// the names is chronological.
pub fn read_audit_file(dir: &Path, after: &str) -> io::Result<AuditFile> {
    let mut next = find_next_file(dir, after)?;
    while let Some(name) = next {
        let content = fs::read(dir.join(&name));
        // If the log was rotated in the meantime, the name may now belong to another file.
        next = find_next_file(dir, after)?;
        if next.as_ref() == Some(&name) {
            let lines = String::from_utf8_lossy(&content?).into_owned();
            return Ok(AuditFile { name, lines, error: String::new() });
        }
    }
    Ok(AuditFile::default())
}

fn find_next_file(dir: &Path, after: &str) -> io::Result<Option<String>> {
    let mut names: Vec<String> = Vec::new();
    for entry in fs::read_dir(dir)? {
        names.extend(entry?.file_name().into_string().ok());
    }
    let is_log = |name: &String| name.starts_with("audit") && name.ends_with(".ndjson");
    Ok(names.into_iter().filter(|name| is_log(name) && name.as_str() > after).min())
}

impl Handle {
    /// Requests a file of the audit log from another member. If that fails, the response contains
    /// the reason.
    pub async fn fetch_audit_file(
        &self,
        request: GetAuditFileRequest,
    ) -> tenon_fault::Result<AuditFile> {
        let id = request.member;
        let member = self.require_member()?;
        let url = member.members.borrow().get(&id).map(|other| other.url.clone());
        let own = self.identity();
        let fetch = async {
            let url = url.ok_or_else(|| "it is no longer a member".to_owned())?;
            let channel =
                transport::open_channel(&url, ExpectedCoordinator::Node(id), own.as_ref()).await?;
            let mut client =
                BackupsClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
            let response = client.get_own_audit_file(request).await;
            response.map(tonic::Response::into_inner).map_err(|status| status.message().to_owned())
        };
        let result = tokio::time::timeout(FETCH_TIMEOUT, fetch).await;
        let result = result.unwrap_or_else(|_| Err("it did not respond in time".to_owned()));
        Ok(result.unwrap_or_else(|why| {
            let error = format!("cannot read the audit log: {why}");
            AuditFile { error, ..AuditFile::default() }
        }))
    }
}

/// An entry of a restored audit log.
#[derive(Serialize, Deserialize)]
struct RestoredEntry {
    #[serde(flatten)]
    entry: AuditLogEntry,
    /// The coordinator that has written the entry. Only an entry from an earlier restore has it.
    node: Option<String>,
}

/// Returns the next entry of a coordinator's log. Skips invalid lines, as queries do.
fn read_entry(log: &mut impl BufRead, node: &str) -> io::Result<Option<RestoredEntry>> {
    let mut line = Vec::new();
    while log.read_until(b'\n', &mut line)? > 0 {
        if let Ok(mut restored) = serde_json::from_slice::<RestoredEntry>(&line) {
            restored.node.get_or_insert_with(|| node.to_owned());
            return Ok(Some(restored));
        }
        line.clear();
    }
    Ok(None)
}

/// Writes the entries of all logs to the directory `dir` in chronological order, as full files of
/// one audit log. Skips damaged parts, and returns the number of entries.
pub(super) fn restore_audit_logs(
    logs: &[AuditLog],
    source: ChunkSource<'_>,
    dir: &Path,
) -> io::Result<u64> {
    let mut inputs = Vec::new();
    for log in logs {
        // The line break keeps the incomplete lines before and after a gap apart.
        let mut reader =
            BufReader::new(StreamReader::new(&log.lines, source).replace_defects(b"\n"));
        if let Some(first) = read_entry(&mut reader, &log.node)? {
            inputs.push((first, reader, log.node.as_str()));
        }
    }
    let time = current_time().replace(':', "-");
    let mut files = 0;
    let mut write_file = |content: &[u8]| -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        files += 1;
        let path = dir.join(format!("audit-{time}-{files:04}.ndjson"));
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all(content)?;
        file.sync_all()?;
        File::open(dir)?.sync_all()
    };
    let mut content: Vec<u8> = Vec::new();
    let mut entries = 0;
    while let Some(oldest) = (0..inputs.len()).min_by_key(|at| &inputs[*at].0.entry.time) {
        let (restored, reader, node) = &mut inputs[oldest];
        serde_json::to_writer(&mut content, &*restored)?;
        content.push(b'\n');
        entries += 1;
        match read_entry(reader, node)? {
            Some(next) => *restored = next,
            None => drop(inputs.remove(oldest)),
        }
        if content.len() >= RESTORED_FILE_BYTES || inputs.is_empty() {
            write_file(&std::mem::take(&mut content))?;
        }
    }
    Ok(entries)
}
