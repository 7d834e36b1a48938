//! Limits how often reads of sensitive data are logged: once per hour for each user and object.
//! Otherwise these entries would displace all others.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Minimum time between two audit log entries about the same read of sensitive data.
const LOG_INTERVAL: Duration = Duration::from_secs(3600);
/// Maximum number of logged reads that are remembered to avoid duplicates.
const MAX_READS: usize = 20_000;

/// A read of sensitive data, identified by the user, the kind of data, and the object.
type SensitiveRead = (String, &'static str, String);

/// The recently logged reads of sensitive data, with the time each was logged. Used to keep
/// repeated reads out of the audit log.
#[derive(Clone, Debug, Default)]
pub struct RecordedReads(Arc<Mutex<HashMap<SensitiveRead, Instant>>>);

impl RecordedReads {
    /// Returns true if this read of sensitive data has not been logged within the last hour. In
    /// that case, it is also marked as logged.
    pub fn is_due(&self, who: &str, what: &'static str, about: &str) -> bool {
        let now = Instant::now();
        let mut reads = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let read = (who.to_owned(), what, about.to_owned());
        if reads.get(&read).is_some_and(|at| now.duration_since(*at) < LOG_INTERVAL) {
            return false;
        }
        if reads.len() >= MAX_READS {
            reads.retain(|_, at| now.duration_since(*at) < LOG_INTERVAL);
        }
        if reads.len() >= MAX_READS {
            reads.clear();
        }
        reads.insert(read, now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_user_and_object_is_logged_once_per_interval() {
        let reads = RecordedReads::default();
        assert!(reads.is_due("ann", "output", "run 1"));
        assert!(!reads.is_due("ann", "output", "run 1"));
        assert!(reads.is_due("ann", "files", "run 1"));
        assert!(reads.is_due("ann", "output", "run 2"));
        assert!(reads.is_due("bob", "output", "run 1"));
        for number in 0..2 * MAX_READS {
            reads.is_due("ann", "output", &number.to_string());
        }
        assert!(reads.0.lock().unwrap().len() <= MAX_READS);
    }
}
