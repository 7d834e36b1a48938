//! Reads entries of the audit log for the API.

use std::path::{Path, PathBuf};
use std::{fs, io};

use tenon_engine::Time;
use tenon_fault::{Fault, Result, codes};
use tenon_node::audit::AuditLogEntry;
use tenon_proto::control::v1::{AuditEntry, AuditRequest, AuditResponse};
use tenon_service::blocking;

use super::super::access::sensitive_data;
use super::super::api::{Api, RequestContext};

/// Maximum number of audit log entries in a response, if the request does not specify a limit.
const DEFAULT_LIMIT: usize = 1000;
const MAX_LIMIT: usize = 10_000;

/// A line of an audit log file.
#[derive(serde::Deserialize)]
struct StoredEntry {
    #[serde(flatten)]
    entry: AuditLogEntry,
    /// The coordinator that has written the entry, if the entry was restored from a backup.
    node: Option<String>,
}

/// The conditions that audit log entries must meet to be returned.
#[derive(Clone, Debug, Default)]
pub struct AuditFilter {
    since: Option<Time>,
    until: Option<Time>,
    who: String,
    what: String,
    refused: bool,
    reads: bool,
    limit: usize,
}

impl AuditFilter {
    /// Creates the filter from the conditions in a request.
    pub fn parse(request: &AuditRequest) -> Result<AuditFilter> {
        let time = |field: &'static str, text: &str| match text {
            "" => Ok(None),
            text => serde_json::from_value(text.into()).map(Some).map_err(|_| {
                Fault::new(codes::INVALID_TIME, format!("invalid time {text:?}"))
                    .hint("use a time as in RFC 3339, for example 2026-11-30T09:00:00Z")
                    .field(field)
            }),
        };
        let limit = usize::try_from(request.limit).unwrap_or(MAX_LIMIT);
        Ok(AuditFilter {
            since: time("since", &request.since)?,
            until: time("until", &request.until)?,
            who: request.who.to_lowercase(),
            what: request.what.to_lowercase(),
            refused: request.refused,
            reads: request.reads,
            limit: if limit == 0 { DEFAULT_LIMIT } else { limit.min(MAX_LIMIT) },
        })
    }

    fn matches(&self, entry: &AuditLogEntry, time: Time) -> bool {
        let holds = |text: &str, part: &str| part.is_empty() || text.to_lowercase().contains(part);
        self.since.is_none_or(|since| time >= since)
            && self.until.is_none_or(|until| time < until)
            && holds(&entry.who, &self.who)
            && (holds(&entry.what, &self.what) || holds(&entry.about, &self.what))
            && !(self.refused && entry.outcome == "ok")
            && (self.reads || entry.outcome != "ok" || sensitive_data(&entry.what).is_none())
    }
}

/// Returns the newest audit log entries that match the filter, in chronological order. Skips
/// invalid lines in the files, for example an incomplete line after a crash.
pub fn read_entries(dir: &Path, filter: &AuditFilter, node: &str) -> io::Result<Vec<AuditEntry>> {
    let mut files: Vec<PathBuf> =
        fs::read_dir(dir)?.filter_map(|entry| Some(entry.ok()?.path())).collect();
    // The sorted order is chronological: the names of full files contain their time, and
    // `audit.ndjson` comes last.
    files.sort();
    let mut newest: Vec<AuditEntry> = Vec::new();
    'files: for path in files.iter().rev() {
        let text = match fs::read(path) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            // The file was renamed or deleted since the directory was listed. A renamed file was
            // already read under its new name.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        for line in text.lines().rev() {
            let Ok(StoredEntry { entry, node: writer }) = serde_json::from_str(line) else {
                continue;
            };
            let Ok(time) = serde_json::from_value::<Time>(entry.time.clone().into()) else {
                continue;
            };
            if filter.since.is_some_and(|since| time < since) {
                break 'files;
            }
            if filter.matches(&entry, time) {
                newest.push(AuditEntry {
                    time: entry.time,
                    who: entry.who,
                    from: entry.from,
                    what: entry.what,
                    about: entry.about,
                    outcome: entry.outcome,
                    node: writer.unwrap_or_else(|| node.to_owned()),
                });
            }
            if newest.len() == filter.limit {
                break 'files;
            }
        }
    }
    newest.reverse();
    Ok(newest)
}

impl Api {
    /// Returns audit log entries from all coordinators, or only from this coordinator if the
    /// request asks for that.
    pub async fn audit(
        &self,
        request: AuditRequest,
        context: RequestContext,
    ) -> Result<AuditResponse> {
        let filter = AuditFilter::parse(&request)?;
        let Some(audit) = &self.audit else {
            let message = "this cluster has no audit log, because it has no authentication";
            return Err(Fault::new(codes::CONFLICT_NO_AUDIT, message)
                .hint("create a cluster with authentication: `tenon cluster init --data-dir`"));
        };
        if request.token_uses {
            let token_uses = audit.uses().all();
            return Ok(AuditResponse { token_uses, ..AuditResponse::default() });
        }
        let status = self.node.status().await;
        let own = status.members.iter().find(|member| member.id == status.node);
        let name = own.map(|member| member.name.clone()).unwrap_or_default();
        let (dir, of_file) = (audit.dir(), filter.clone());
        let reading =
            blocking(move || read_entries(&dir, &of_file, &name).map_err(Fault::internal));
        let mut answer = AuditResponse::default();
        let others = async {
            match request.local {
                true => Vec::new(),
                false => self.node.query_other_audit_logs(request.clone(), context.deadline).await,
            }
        };
        let (entries, others) = tokio::join!(reading, others);
        answer.entries = entries?;
        for (member, theirs) in others {
            match theirs {
                Ok(theirs) => answer.entries.extend(theirs.entries),
                Err(error) => {
                    tracing::warn!(%member, %error, "cannot read the audit log of another member");
                    answer.missing.push(member);
                }
            }
        }
        // The timestamps all have the same format in UTC, so their alphabetical order is
        // chronological.
        answer.entries.sort_by(|a, b| a.time.cmp(&b.time));
        let older = answer.entries.len().saturating_sub(filter.limit);
        answer.entries.drain(..older);
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(time: &str, who: &str, what: &str, outcome: &str) -> String {
        format!(
            "{{\"time\":\"2026-11-30T{time}.000Z\",\"who\":\"{who}\",\"from\":\"127.0.0.1:1\",\
             \"what\":\"{what}\",\"outcome\":\"{outcome}\"}}\n"
        )
    }

    #[test]
    fn the_newest_matching_entries_of_all_files_are_returned() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let old = line("08:00:00", "ann (token 1)", "Control/Submit", "ok")
            + &line("08:30:00", "bob", "Trust/CreateToken", "ok");
        fs::write(dir.join("audit-2026-11-30T08-45-00.000Z.ndjson"), old).unwrap();
        let new = line("09:00:00", "ann (token 1)", "Cluster/Remove", "denied/role")
            + &line("09:30:00", "ann (token 1)", "Control/Submit", "ok")
            + "{\"time\":\"2026-11-30T09:3";
        fs::write(dir.join("audit.ndjson"), new).unwrap();
        let times = |request: AuditRequest| -> Vec<String> {
            let filter = AuditFilter::parse(&request).unwrap();
            let entries = read_entries(dir, &filter, "c1").unwrap();
            entries.iter().map(|entry| entry.time[11..16].to_owned()).collect()
        };
        let all = AuditRequest::default();
        assert_eq!(times(all.clone()), ["08:00", "08:30", "09:00", "09:30"]);
        assert_eq!(times(AuditRequest { limit: 2, ..all.clone() }), ["09:00", "09:30"]);
        assert_eq!(times(AuditRequest { limit: 3, ..all.clone() }), ["08:30", "09:00", "09:30"]);
        let since = "2026-11-30T08:30:00Z".to_owned();
        let until = "2026-11-30T09:30:00Z".to_owned();
        assert_eq!(times(AuditRequest { since, until, ..all.clone() }), ["08:30", "09:00"]);
        let who = "ANN".to_owned();
        assert_eq!(times(AuditRequest { who, refused: true, ..all.clone() }), ["09:00"]);
        let what = "submit".to_owned();
        assert_eq!(times(AuditRequest { what, ..all.clone() }), ["08:00", "09:30"]);
        let since = "yesterday".to_owned();
        let fault = AuditFilter::parse(&AuditRequest { since, ..all }).unwrap_err();
        assert_eq!(fault.code(), "invalid/time");
    }
}
