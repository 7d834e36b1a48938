//! Reads the event stream for clients.

pub(crate) mod batch;
pub(crate) mod client_stream;
pub(crate) mod event_buffer;
pub mod record_selector;
mod run_start;
pub(crate) mod stall_watch;
pub(crate) mod stream_limits;
pub(crate) mod subscribe;
pub(crate) mod subscription;

pub use tenon_query::event_filter;
