//! Tests that a request or a run only affects what its sender or its origin allows.

mod budgets;
mod forks;
mod labels;
mod moves;
mod origins;
mod references;
mod renewal;
mod slow_forges;
mod snapshots;
mod verdicts;
