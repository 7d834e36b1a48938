//! The clock of the machine. The replicated state never reads it.

use std::time::{SystemTime, UNIX_EPOCH};

use tenon_engine::Time;

/// Returns the current wall-clock time.
pub fn now() -> Time {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Time(i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX))
}
