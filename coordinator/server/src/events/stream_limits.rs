//! Limits the event streams, watches and log downloads that a coordinator serves at once.

use std::collections::BTreeSet;

use tenon_fault::{Fault, Result, codes};
use tenon_limits::{Limit, Permit, Pool};
use tenon_replica::metrics::OpenStreamGuard;

use crate::access::Caller;
use crate::api::Api;

/// A team can open at most `1 / SHARES` of a coordinator's streams, so that it cannot block other
/// teams. A team consists of all callers whose access is restricted to the same namespaces.
const SHARES: u64 = 4;

/// The open streams, by the namespaces of each team.
pub type StreamShares = Pool<BTreeSet<String>>;

/// A guard that makes a stream count towards the limits until the guard is dropped.
pub struct CountedStream {
    _permit: Permit,
    _in_metric: OpenStreamGuard,
}

/// Creates the pool for at most `max_streams` streams.
pub fn new_stream_shares(max_streams: i64) -> StreamShares {
    let streams = |name, value| Limit::count(name, value, "event streams");
    let total = u64::try_from(max_streams).unwrap_or(0);
    Pool::new(
        streams("this coordinator", total),
        streams("your namespaces", total.div_ceil(SHARES)),
    )
}

impl Api {
    /// Counts a new stream. Fails if this coordinator already serves the maximum number of streams,
    /// in total or for the caller's namespaces.
    pub(crate) fn count_event_stream(&self, caller: &Caller) -> Result<CountedStream> {
        let namespaces = caller.namespaces();
        // Strangers who read a public repository must not use up the streams of the team that owns
        // it. They have a separate limit.
        let has_share = !namespaces.is_empty() && caller.public_repository.is_none();
        let permit = self.stream_shares.try_acquire(has_share.then_some(namespaces), 1);
        let _permit = permit.map_err(|exceeded| {
            Fault::new(codes::OVERLOADED_SUBSCRIBERS, exceeded.to_string())
                .hint("connect to another coordinator")
        })?;
        Ok(CountedStream { _permit, _in_metric: OpenStreamGuard::new(self.metrics.clone()) })
    }
}
