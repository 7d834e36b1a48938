//! The API for agents and executors, and for the people who manage them.

pub(crate) mod credentials;
pub(crate) mod departures;
pub(crate) mod evictions;
pub(crate) mod fleet;
pub(crate) mod shells;
