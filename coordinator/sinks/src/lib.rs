//! Messages to *sinks*: external servers that a cluster informs about its runs, such as webhooks
//! and chats.
//!
//! This crate does no I/O. [`Outbox`] decides when to read the event log, and when to send or
//! repeat a message. [`Delivery`] creates the messages for one [`Sink`] and interprets the
//! responses. The caller reads the log, sends the messages and stores the [`Progress`].

#![forbid(unsafe_code)]

mod chat;
mod cloud_event;
mod delivery;
mod message;
mod outbox;
#[cfg(test)]
mod pipeline_tests;
mod progress;
mod sink;
#[cfg(test)]
mod tests;
mod v1beta1;
mod webhook;

pub use chat::{ApprovalQuestion, RunDetails};
pub use delivery::{Delivery, RunLookup, SinkResponse};
pub use message::{MIN_RESTORED_SEQ, Message, Request, new_signing_key};
pub use outbox::{Outbox, Step};
pub use progress::{Health, Progress, SinkState};
pub use sink::{Format, InvalidSink, Sink};
