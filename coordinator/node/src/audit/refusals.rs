//! Limits the audit log entries for refused requests, so that a flood of them cannot displace the
//! other entries. The requests that are left out are counted in a summary entry.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use tenon_fault::codes;

use super::{AuditLogEntry, current_time};

/// The period for which refusals are counted and summarized.
const PERIOD: Duration = Duration::from_secs(1);
/// Maximum number of refused requests per period that get an entry of their own.
const MAX_ENTRIES: u32 = 50;
/// Maximum number of addresses that a summary names.
const MAX_ADDRESSES: usize = 10;

/// The refusals of the current period.
pub(super) struct RefusalLimit {
    began: Instant,
    written: u32,
    omitted: u64,
    omitted_by_address: BTreeMap<IpAddr, u64>,
}

impl RefusalLimit {
    pub fn new(now: Instant) -> RefusalLimit {
        RefusalLimit { began: now, written: 0, omitted: 0, omitted_by_address: BTreeMap::new() }
    }

    /// Counts a refusal, and returns whether its entry may be written.
    pub fn admit(&mut self, entry: &AuditLogEntry) -> bool {
        if self.written < MAX_ENTRIES {
            self.written += 1;
            return true;
        }
        self.omitted += 1;
        let counts = &mut self.omitted_by_address;
        if let Ok(from) = entry.from.parse::<SocketAddr>()
            && (counts.len() < MAX_ADDRESSES || counts.contains_key(&from.ip()))
        {
            *counts.entry(from.ip()).or_default() += 1;
        }
        false
    }

    /// Returns the time until a summary must be written, or `None` if nothing was left out.
    pub fn summary_due_in(&self, now: Instant) -> Option<Duration> {
        (self.omitted > 0).then(|| PERIOD.saturating_sub(now - self.began))
    }

    /// Begins a new period if the current one is over. Returns the summary of the ended period.
    pub fn advance(&mut self, now: Instant) -> Option<AuditLogEntry> {
        if now - self.began < PERIOD {
            return None;
        }
        (self.began, self.written) = (now, 0);
        self.take_summary()
    }

    /// Returns the entry that counts the omitted refusals, or `None` if there are none.
    pub fn take_summary(&mut self) -> Option<AuditLogEntry> {
        let omitted = Some(std::mem::take(&mut self.omitted)).filter(|count| *count > 0)?;
        let addresses = std::mem::take(&mut self.omitted_by_address).into_iter();
        let addresses = addresses.map(|(address, count)| format!(", {count} from {address}"));
        Some(AuditLogEntry {
            time: current_time(),
            who: "anybody".to_owned(),
            from: String::new(),
            what: "omitted entries".to_owned(),
            about: format!("{omitted} more refused requests{}", addresses.collect::<String>()),
            outcome: codes::DENIED_OMITTED.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::audit::Audit;

    #[tokio::test]
    async fn every_refusal_is_written_or_counted_even_if_no_request_follows() {
        let dir = tempfile::tempdir().unwrap();
        let audit = Audit::open(dir.path()).unwrap();
        let from = "192.0.2.1:7".parse().unwrap();
        // The second round is omitted, because it repeats the reasons.
        let reasons: Vec<String> = (0..1000).map(|number| (number % 500).to_string()).collect();
        let refusals = reasons.iter().map(|why| audit.log_refused_connection(from, why));
        futures_util::future::join_all(refusals).await;
        let count = |line: &str| {
            let entry: super::AuditLogEntry = serde_json::from_str(line).ok()?;
            let Some((count, rest)) = entry.about.split_once(" more refused requests") else {
                return Some(1);
            };
            assert_eq!(rest, format!(", {count} from 192.0.2.1"));
            count.parse::<usize>().ok()
        };
        let complete = async {
            loop {
                let log = std::fs::read_to_string(audit.dir().join("audit.ndjson")).unwrap();
                if log.lines().filter_map(count).sum::<usize>() == 500 {
                    return log;
                }
                tokio::time::sleep(super::PERIOD / 20).await;
            }
        };
        let log = tokio::time::timeout(super::PERIOD * 60, complete).await.unwrap();
        assert!(log.lines().count() < 500, "{log}");
    }
}
