//! The API for the repositories, listeners and schedules that start runs.

mod connection;
pub(crate) mod deliveries;
pub(crate) mod listeners;
mod manual_start;
mod organisation_settings;
mod organisations;
pub(crate) mod repositories;
mod repository_settings;
pub(crate) mod reviews;
pub(crate) mod schedules;
mod shared_webhooks;
mod verdicts;
