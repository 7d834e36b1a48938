//! Logs with line numbers, which are read from the event log of the cluster. The module
//! [`tenon_query::lines`] defines the requests and results.

mod cache;
mod operations;
mod stream;

pub use cache::LogIndexCache;
