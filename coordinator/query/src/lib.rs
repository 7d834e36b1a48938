//! Queries for many runs: filters with the variables and rules of Tekton Results, and an index in
//! memory.
//!
//! Filters are written in the Common Expression Language (CEL). A query first evaluates its filter
//! for the run's row in the index. If the row does not contain all fields of the filter, the query
//! evaluates it again for the stored documents of the run.
//!
//! The crate `cel` only parses the filters. They are evaluated here, because a value can be
//! unknown, because missing values are handled as in a database, and because texts can be compared
//! with times.
//!
//! This crate is pure: it has no I/O and no clock.

#![forbid(unsafe_code)]

pub mod comparison;
pub mod event_filter;
pub mod fields;
pub mod filter;
pub mod index;
pub mod lines;
pub mod page_token;
mod run_documents;
pub mod run_events;
mod run_facts;
mod run_pipeline;
mod run_search;
pub mod runs;
pub mod summary;
pub mod task_outcomes;
pub mod test_reports;
pub mod trends;
pub mod usage;

pub use filter::{Filter, FilterError, FilterResult, FilteredRecord};
pub use index::{
    CandidateRun, Index, IndexedRun, ListPosition, SearchScope, SearchTimeout, SortField, SortOrder,
};
pub use run_documents::{ResultsRecord, RunDocuments};
pub use run_facts::{LOG_TYPE, RecordRole, RunFacts, created, is_name, type_of};
pub use run_pipeline::{is_unrepresentative, pipeline_key};
pub use summary::{RecordStatistics, StatisticsSample};
