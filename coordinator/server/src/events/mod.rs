//! Reads the event stream for clients.

pub(crate) mod batch;
pub(crate) mod event_buffer;
pub mod event_filter;
pub mod record_selector;
pub(crate) mod stream_limits;
pub(crate) mod subscribe;
pub(crate) mod subscription;
