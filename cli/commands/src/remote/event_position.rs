//! Finds the events of a run on a cluster with which the last lines or a certain time begin.
//!
//! Coordinators can only read events forwards. Therefore, the search first reads the newest events,
//! and then a larger range if these were not sufficient.

use std::collections::VecDeque;

use serde::Deserialize;
use tenon_client::{Client, Error};
use tenon_engine::Time;
use tenon_proto::control::v1::SubscribeRequest;

use crate::codes;

/// The initial size of the search window, in events. It counts the events of all runs in the
/// cluster.
const INITIAL_RANGE: u64 = 1000;
/// The factor by which the search window grows when the wanted event is not in it.
const RANGE_FACTOR: u64 = 8;

#[derive(Deserialize)]
struct EventHead {
    seq: u64,
    time: Time,
}

/// Finds where the last `wanted` lines of a run begin. Returns the sequence number of the preceding
/// event. `newest` is the run's latest sequence number.
pub async fn find_last_lines(
    client: &Client,
    newest: u64,
    request: &SubscribeRequest,
    wanted: u64,
) -> Result<u64, Error> {
    if wanted == 0 {
        return Ok(newest.max(request.since));
    }
    let room = usize::try_from(wanted).unwrap_or(usize::MAX);
    let mut back = INITIAL_RANGE.max(wanted.saturating_mul(2));
    loop {
        let since = newest.saturating_sub(back).max(request.since);
        let mut found = VecDeque::new();
        let seen = read_events(client, request, since, |head| {
            if found.len() == room {
                found.pop_front();
            }
            found.push_back(head.seq);
            true
        });
        let whole = !seen.await? || since == request.since;
        match found.front() {
            Some(first) if whole || found.len() == room => return Ok(first - 1),
            None if whole => return Ok(newest.max(request.since)),
            _ => back = back.saturating_mul(RANGE_FACTOR),
        }
    }
}

/// Finds the first event at or after `time`, and returns the sequence number just before it.
/// `newest` is the run's latest sequence number.
pub async fn find_time(
    client: &Client,
    newest: u64,
    request: &SubscribeRequest,
    time: Time,
) -> Result<u64, Error> {
    let mut back = INITIAL_RANGE;
    loop {
        let since = newest.saturating_sub(back).max(request.since);
        let (mut older, mut first) = (false, None);
        let seen = read_events(client, request, since, |head| {
            older |= head.time < time;
            first = (head.time >= time).then_some(head.seq);
            first.is_none()
        });
        let whole = !seen.await? || since == request.since;
        if whole || older {
            return Ok(first.map_or(newest.max(request.since), |first| first - 1));
        }
        back = back.saturating_mul(RANGE_FACTOR);
    }
}

/// Calls `take` for each event after sequence number `since`, until `take` returns `false`.
///
/// If the cluster has already deleted some of those events, starts at the oldest remaining one and
/// returns `false`.
async fn read_events(
    client: &Client,
    request: &SubscribeRequest,
    since: u64,
    mut take: impl FnMut(EventHead) -> bool,
) -> Result<bool, Error> {
    let mut events = client.events(SubscribeRequest { since, ..request.clone() });
    let mut kept = true;
    loop {
        let batch = match events.next().await {
            Err(error) if kept && error.code() == codes::GONE_EVENTS => {
                kept = false;
                events = client.events(SubscribeRequest { since: 0, ..request.clone() });
                continue;
            }
            batch => batch?,
        };
        let Some(batch) = batch else { return Ok(kept) };
        for line in &batch.lines {
            if let Ok(head) = serde_json::from_slice(line)
                && !take(head)
            {
                return Ok(kept);
            }
        }
    }
}
