//! Limits, and the accounting that enforces them.

#![forbid(unsafe_code)]

#[cfg(feature = "pool")]
mod evicting_pool;
mod limit;
mod meter;
mod per_key;
#[cfg(feature = "pool")]
mod pool;

#[cfg(feature = "pool")]
pub use evicting_pool::{Charge, EvictingPool, EvictionOrder};
pub use limit::{Bytes, Count, Limit, LimitExceeded, Unit};
pub use meter::Meter;
pub use per_key::PerKey;
#[cfg(feature = "pool")]
pub use pool::{Permit, Pool};
