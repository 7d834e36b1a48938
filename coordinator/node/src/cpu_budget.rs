//! Limits the CPU time of all Git commands and parsers of one delivery or request.
//!
//! A small commit can make Git work for minutes, while the repository's other deliveries wait. The
//! budget belongs to the current task, so it covers every command, including those for the files of
//! other repositories.

use std::cell::Cell;
use std::time::Duration;

use crate::repositories::StepError;

/// The budget for code that a trusted user has pushed or approved.
pub const TRUSTED: Duration = Duration::from_secs(60);
/// The budget for a fork that has not been approved.
pub const UNAPPROVED: Duration = Duration::from_secs(10);
/// The additional budget for each further branch or tag of a delivery.
pub const PER_REF: Duration = Duration::from_millis(500);

struct CpuBudget {
    limit: Cell<Duration>,
    used: Cell<Duration>,
}

tokio::task_local! {
    static BUDGET: CpuBudget;
}

/// Runs `work`, whose Git commands and parsers may take `limit` together.
pub fn scope<F: Future>(limit: Duration, work: F) -> impl Future<Output = F::Output> {
    BUDGET.scope(CpuBudget { limit: Cell::new(limit), used: Cell::default() }, Box::pin(work))
}

/// Runs `work` on a thread that belongs to no scope, and returns the time that it has charged.
pub fn measure<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let budget = CpuBudget { limit: Cell::new(TRUSTED), used: Cell::default() };
    BUDGET.sync_scope(budget, || (work(), BUDGET.with(|budget| budget.used.get())))
}

/// Raises the limit of the current scope to at least `limit`.
pub fn raise(limit: Duration) {
    let _ = BUDGET.try_with(|budget| budget.limit.update(|old| old.max(limit)));
}

/// Counts the CPU time of a command or job.
pub fn charge(time: Duration) {
    let _ = BUDGET.try_with(|budget| budget.used.update(|used| used + time));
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
