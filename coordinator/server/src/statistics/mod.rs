//! Statistics about past runs.

pub(crate) mod badges;
pub(crate) mod pipelines;
pub(crate) mod recent_runs;
pub(crate) mod repositories;
pub(crate) mod trends;
mod usage;
