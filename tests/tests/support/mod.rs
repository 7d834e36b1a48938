//! Helpers that several tests share.

pub mod secured;
pub mod tls;
