//! The commits of one repository whose statuses may differ from those on the forge.
//!
//! Only the leader has this queue. A new leader rebuilds it from the stored deliveries and checks.

use std::collections::{BTreeMap, VecDeque};

use tenon_backoff::Backoff;
use tenon_checks::{Inbox, Rerun};
use tenon_forge::{CommentCommand, Delivery, Event, Stage};
use tokio::time::{Duration, Instant};

use super::organisations::SharedPause;

/// The pause after an error. It is short, because the error may concern only one commit.
const ERROR_BACKOFF: Backoff = Backoff::from_millis(2_000, 30_000);
/// The upper limit on the delay that a forge can request before the next API call.
pub(super) const MAX_REQUESTED_PAUSE: Duration = Duration::from_secs(7_200);
/// The maximum number of reruns that wait for their statuses.
const MAX_RERUNS: usize = 10_000;

#[derive(Default)]
pub(super) struct StatusQueue {
    due: VecDeque<String>,
    /// For each commit that is due later, the time and the number of consecutive failures.
    delayed: BTreeMap<String, (Instant, u32)>,
    /// The events of the waiting deliveries, by the ID of the delivery.
    waiting: BTreeMap<String, Vec<Event>>,
    /// Reruns with their commits.
    reruns: VecDeque<(String, Rerun)>,
    /// The end of the pause for all requests, and the number of consecutive pauses.
    pause: Option<(Instant, u32)>,
    /// The pause of the repository's connection.
    pub shared_pause: Option<SharedPause>,
    /// Whether the stored checks were searched for unsettled commits.
    pub is_loaded: bool,
    /// Whether deliveries may contain statuses of an earlier release that are not imported yet.
    pub needs_import: bool,
    /// The number of events since old checks were last deleted.
    pub new_events: usize,
    /// The reason why the forge rejects a status, for each affected commit.
    pub rejections: BTreeMap<String, String>,
    /// For each commit whose pull request has sent no webhook, the time at which the forge is asked.
    pub awaited: BTreeMap<String, Instant>,
    /// The ID of a GitLab project that has moved.
    pub project_id: Option<u64>,
    /// Whether the forge is known to have the state `skipped`.
    pub accepts_skipped: bool,
}

impl StatusQueue {
    pub fn push(&mut self, commit: &str) {
        if self.due.iter().all(|due| due != commit) {
            self.due.push_back(commit.to_owned());
        }
    }

    /// Adds a commit whose record has changed, unless it waits for a retry.
    pub fn push_changed(&mut self, commit: &str) {
        if self.delayed.get(commit).is_none_or(|(_, failures)| *failures == 0) {
            self.push(commit);
        }
    }

    /// Puts a commit first, because the forge may show it as green although it needs new checks.
    fn push_urgent(&mut self, commit: &str) {
        self.due.retain(|due| due != commit);
        self.due.push_front(commit.to_owned());
    }

    /// Records the current state of a delivery, which is `None` if it was deleted, and the events that
    /// it implies.
    pub fn update_delivery(&mut self, id: &str, delivery: Option<&Delivery>, implied: Vec<Event>) {
        let events = delivery.iter().flat_map(|delivery| &delivery.events);
        let may_start =
            |event: &&Event| !event.is_comment() || CommentCommand::parse(&event.comment).is_some();
        let events: Vec<Event> = events.filter(may_start).cloned().chain(implied).collect();
        let earlier = self.waiting.remove(id);
        self.new_events += events.len();
        for event in
            events.iter().chain(earlier.iter().flatten()).filter(|event| event.has_full_commit())
        {
            self.push_urgent(&event.commit);
        }
        if delivery.is_some_and(|delivery| delivery.stage == Stage::Waiting) {
            self.waiting.insert(id.to_owned(), events);
        }
    }

    /// Returns the IDs of the waiting deliveries.
    pub fn waiting_ids(&self) -> Vec<String> {
        self.waiting.keys().cloned().collect()
    }

    /// Returns whether a waiting delivery reports the state of an event's source.
    pub fn has_waiting_event(&self, event: &Event) -> bool {
        self.waiting
            .values()
            .flatten()
            .any(|waiting| waiting.has_same_source(event) && !waiting.target_branch.is_empty())
    }

    /// Returns whether the webhook of a pull request should have arrived by now.
    pub fn has_overdue_request(&self) -> bool {
        self.awaited.values().any(|due| *due <= Instant::now())
    }

    pub fn postpone_overdue_requests(&mut self, delay: Duration) {
        let now = Instant::now();
        self.awaited.values_mut().filter(|due| **due <= now).for_each(|due| *due = now + delay);
    }

    pub fn add_rerun(&mut self, commit: String, rerun: Rerun) {
        self.push_urgent(&commit);
        if self.reruns.len() >= MAX_RERUNS {
            self.reruns.pop_front();
        }
        self.reruns.push_back((commit, rerun));
    }

    pub fn inbox(&self, commit: &str) -> Inbox {
        let events = self.waiting.values().flatten().filter(|event| {
            event.commit == commit || event.commit.is_empty() && event.is_comment()
        });
        let reruns = self.reruns.iter().filter(|(of, _)| of == commit);
        Inbox {
            events: events.cloned().collect(),
            reruns: reruns.map(|(_, rerun)| rerun.clone()).collect(),
        }
    }

    pub fn has_work(&self) -> bool {
        !self.needs_import
            && (!self.is_loaded || !self.due.is_empty() || self.find_retry().is_some())
    }

    fn find_retry(&self) -> Option<&String> {
        let now = Instant::now();
        let found = self
            .delayed
            .iter()
            .filter(|(_, (due, _))| *due <= now)
            .min_by_key(|(_, (due, _))| *due);
        found.filter(|_| !self.is_paused()).map(|(commit, _)| commit)
    }

    /// Takes the next commit, and returns it with the number of its consecutive failures.
    pub fn pop(&mut self) -> Option<(String, u32)> {
        let Some(commit) = self.due.pop_front().or_else(|| self.find_retry().cloned()) else {
            if self.waiting.is_empty() {
                self.reruns.retain(|(commit, _)| self.delayed.contains_key(commit));
            }
            return None;
        };
        let failures = self.delayed.remove(&commit).map_or(0, |(_, failures)| failures);
        Some((commit, failures))
    }

    pub fn delay(&mut self, commit: String, delay: Duration, failures: u32) {
        self.delayed.insert(commit, (Instant::now() + delay, failures));
    }

    pub fn is_paused(&self) -> bool {
        self.pause.is_some_and(|(until, _)| until > Instant::now())
            || self.shared_pause.as_ref().is_some_and(SharedPause::is_active)
    }

    /// Stops all requests for a time. `seconds` is the pause that the forge has requested, if any.
    pub fn pause(&mut self, seconds: Option<u64>) {
        if let Some((shared, seconds)) = self.shared_pause.as_ref().zip(seconds) {
            shared.extend(seconds);
        }
        let count = self.pause.map_or(0, |(_, count)| count);
        // If the forge rejects requests again after the requested pause, the next pause is longer.
        let to_backoff = |seconds| Backoff::new(Duration::from_secs(seconds), MAX_REQUESTED_PAUSE);
        let delay = seconds.map_or(ERROR_BACKOFF, to_backoff).delay(count);
        self.pause = Some((Instant::now() + delay, count + 1));
    }

    pub fn end_pause(&mut self) {
        self.pause = None;
    }

    /// Tries all unsettled commits again at once, because the repository's settings have changed.
    pub fn restart(&mut self) {
        self.end_pause();
        self.rejections.clear();
        (self.is_loaded, self.accepts_skipped, self.project_id) = (false, false, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rate_limit_pauses_the_other_repositories_of_a_connection() {
        let shared = SharedPause::default();
        let create = || StatusQueue { shared_pause: Some(shared.clone()), ..Default::default() };
        let (mut limited, other) = (create(), create());
        limited.pause(None);
        assert!(!other.is_paused());
        limited.pause(Some(60));
        assert!(other.is_paused());
    }

    #[test]
    fn a_commit_that_keeps_failing_does_not_hold_up_the_others() {
        let mut queue = StatusQueue::default();
        let waiting_since = Instant::now() - Duration::from_secs(1);
        queue.delayed.insert("healthy".to_owned(), (waiting_since, 0));
        queue.delay("broken".to_owned(), Duration::ZERO, 9);
        (0..20).for_each(|_| queue.pause(None));
        assert!(queue.pause.unwrap().0 <= Instant::now() + Duration::from_secs(30));
        assert_eq!(queue.pop(), None);
        queue.end_pause();
        assert_eq!(queue.pop(), Some(("healthy".to_owned(), 0)));
    }
}
