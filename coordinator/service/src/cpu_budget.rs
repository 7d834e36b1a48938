//! Limits the CPU time of all Git commands and parsers of one delivery or request.
//!
//! A small commit can make Git work for minutes, while the repository's other deliveries wait. The
//! budget belongs to the current task, so it covers every command, including those for the files of
//! other repositories.

use std::cell::Cell;
use std::time::Duration;

use crate::StepError;

/// The budget for code that a trusted user has pushed or approved.
pub const TRUSTED: Duration = Duration::from_secs(60);
/// The budget for a fork that has not been approved.
pub const UNAPPROVED: Duration = Duration::from_secs(10);
/// The additional budget for each further branch or tag of a delivery.
pub const PER_REF: Duration = Duration::from_millis(500);
/// The parsing time per byte of pipeline files that is not charged to the budget. It lets slow
/// machines accept files that are within the size limits.
const FREE_TIME_PER_BYTE: Duration = Duration::from_micros(5);

#[derive(Default)]
struct CpuBudget {
    limit: Cell<Duration>,
    used: Cell<Duration>,
    /// The time that parsers can still take without being charged.
    parsing_credit: Cell<Duration>,
}

tokio::task_local! {
    static BUDGET: CpuBudget;
}

/// Runs `work`, whose Git commands and parsers may take `limit` together.
pub fn scope<F: Future>(limit: Duration, work: F) -> impl Future<Output = F::Output> {
    BUDGET.scope(CpuBudget { limit: Cell::new(limit), ..Default::default() }, Box::pin(work))
}

/// Runs `work` on a thread that belongs to no scope, and returns the time that it has charged.
pub fn measure<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    BUDGET.sync_scope(CpuBudget::default(), || (work(), BUDGET.with(|budget| budget.used.get())))
}

/// Raises the limit of the current scope to at least `limit`.
pub fn raise(limit: Duration) {
    let _ = BUDGET.try_with(|budget| budget.limit.update(|old| old.max(limit)));
}

/// Counts the CPU time of a command.
pub fn charge(time: Duration) {
    let _ = BUDGET.try_with(|budget| budget.used.update(|used| used + time));
}

/// Lets parsers process this many bytes without being charged.
pub fn allow_parsing(bytes: usize) {
    let time = FREE_TIME_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX);
    let _ = BUDGET.try_with(|budget| budget.parsing_credit.update(|credit| credit + time));
}

/// Counts the CPU time of a parser, as far as it exceeds the credit.
pub fn charge_parsing(time: Duration) {
    let _ = BUDGET.try_with(|budget| {
        let credit = budget.parsing_credit.get();
        budget.parsing_credit.set(credit.saturating_sub(time));
        charge(time.saturating_sub(credit));
    });
}

/// Returns the limit of the current scope. Outside of a scope, it applies to each command.
pub fn limit() -> Duration {
    BUDGET.try_with(|budget| budget.limit.get()).unwrap_or(TRUSTED)
}

/// Returns the CPU seconds that the next command may take. Fails if the budget is used up.
pub fn remaining_seconds() -> Result<u64, StepError> {
    let used = BUDGET.try_with(|budget| budget.used.get()).unwrap_or_default();
    let remaining = limit().checked_sub(used).ok_or_else(|| {
        StepError::Permanent(format!(
            "fetching and parsing the files exceeds the limit of {} CPU seconds; push fewer branches \
             at once, or refer to fewer files",
            limit().as_secs()
        ))
    })?;
    Ok(remaining.as_secs().max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn large_files_get_more_time_for_parsing_but_not_for_git() {
        let work = async {
            allow_parsing(20_000_000);
            charge(Duration::from_secs(10));
            charge_parsing(Duration::from_secs(90));
            assert_eq!(remaining_seconds(), Ok(50));
            charge_parsing(Duration::from_secs(61));
            assert!(remaining_seconds().is_err());
        };
        scope(TRUSTED, work).await;
    }
}
