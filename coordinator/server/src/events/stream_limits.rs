//! Limits the event streams, watches and log downloads that a coordinator serves at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tenon_fault::{Fault, Result, codes};
use tenon_replica::metrics::OpenStreamGuard;

use crate::access::Caller;
use crate::api::Api;

/// A team can open at most `1 / SHARES` of a coordinator's streams, so that it cannot block other
/// teams. A team consists of all callers whose access is restricted to the same namespaces.
const SHARES: usize = 4;

/// Counts the open streams of each team, by its namespaces. Each stream holds a clone of the team's
/// `Arc`, so the reference count is the number of streams.
#[derive(Default)]
pub struct StreamShares(Mutex<BTreeMap<BTreeSet<String>, Weak<()>>>);

/// A guard that makes a stream count towards the limits until the guard is dropped.
pub struct CountedStream {
    _in_total: OpenStreamGuard,
    _in_share: Option<Arc<()>>,
}

impl StreamShares {
    /// Counts another stream for these namespaces. Fails if they already have `limit` streams.
    fn count(&self, namespaces: BTreeSet<String>, limit: usize) -> Result<Arc<()>> {
        let mut shares = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        shares.retain(|_, streams| streams.strong_count() > 0);
        let streams = shares.entry(namespaces).or_default();
        if streams.strong_count() >= limit {
            return Err(limit_error(format!("{limit} event streams for your namespaces")));
        }
        let stream = streams.upgrade().unwrap_or_default();
        *streams = Arc::downgrade(&stream);
        Ok(stream)
    }
}

impl Api {
    /// Counts a new stream. Fails if this coordinator already serves the maximum number of streams,
    /// in total or for the caller's namespaces.
    pub(crate) fn count_event_stream(&self, caller: &Caller) -> Result<CountedStream> {
        let (open, limit) = (self.metrics.subscribers(), self.limits.max_event_streams);
        if open >= limit {
            return Err(limit_error(format!("{open} event streams")));
        }
        let namespaces = caller.namespaces();
        // Strangers who read a public repository must not use up the streams of the team that owns
        // it. They have a separate limit.
        let has_share = !namespaces.is_empty() && caller.public_repository.is_none();
        let share = usize::try_from(limit).unwrap_or_default().div_ceil(SHARES);
        let in_share =
            has_share.then(|| self.stream_shares.count(namespaces, share)).transpose()?;
        let in_total = OpenStreamGuard::new(self.metrics.clone());
        Ok(CountedStream { _in_total: in_total, _in_share: in_share })
    }
}

fn limit_error(streams: impl std::fmt::Display) -> Fault {
    let message = format!("this coordinator already serves {streams}, which is the limit");
    Fault::new(codes::OVERLOADED_SUBSCRIBERS, message).hint("connect to another coordinator")
}
