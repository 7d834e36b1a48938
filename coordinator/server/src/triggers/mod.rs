//! The API for the repositories and schedules that start runs.

mod connection;
pub(crate) mod deliveries;
pub(crate) mod repositories;
pub(crate) mod reviews;
pub(crate) mod schedules;
