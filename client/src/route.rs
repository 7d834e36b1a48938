//! Decides which coordinator a client tries next, and how long it waits before. This module uses no
//! clock and no network.

use std::time::Duration;

use tenon_backoff::{Backoff, Delays};

/// The initial backoff delay, used after every coordinator has failed once.
const MIN_DELAY: Duration = Duration::from_millis(50);
/// The maximum time that a client waits between two attempts to reach the coordinators.
const MAX_DELAY: Duration = Duration::from_secs(2);
/// The backoff policy for when all coordinators have failed. The delay grows slowly, because a
/// leader election takes only a few tenths of a second.
const BACKOFF: Backoff = Backoff::new(MIN_DELAY, MAX_DELAY).growing_by(30);

/// Decides which coordinator a client tries next.
///
/// The client stays with a coordinator until it fails. If that coordinator names the leader, the
/// client tries the leader next. Otherwise, it moves on to the next coordinator in the list. Once
/// all have failed, the client backs off with increasing delays and random jitter.
#[derive(Clone, Debug)]
pub struct Route {
    urls: Vec<String>,
    /// The index in `urls` of the coordinator that the client tries next.
    next_index: usize,
    /// The number of coordinators that have failed since the last backoff delay.
    failed_count: usize,
    /// The leader URL suggested by a coordinator, if the client has not tried it yet.
    named_leader: Option<String>,
    /// Whether the last request followed a coordinator's redirect to the leader.
    is_named_leader: bool,
    delays: Delays,
    /// The state of the random number generator for the jitter of the delays.
    jitter: u64,
}

/// The next attempt to send a request to a coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Try {
    /// The URL of the coordinator to use for this attempt.
    pub url: String,
    /// The time to wait before the attempt.
    pub pause: Duration,
}

impl Route {
    /// Creates a route that tries these coordinators. `seed` determines the random jitter of the
    /// delays.
    ///
    /// Without any coordinators, each attempt has an empty URL, and therefore fails.
    pub fn new(urls: Vec<String>, seed: u64) -> Route {
        Route {
            urls,
            next_index: 0,
            failed_count: 0,
            named_leader: None,
            is_named_leader: false,
            delays: BACKOFF.delays(),
            // With the state 0, the Xorshift generator would only return 0.
            jitter: seed | 1,
        }
    }

    /// Returns the URLs of all known coordinators.
    pub fn urls(&self) -> &[String] {
        &self.urls
    }

    /// Returns the URL of the next coordinator in the list, or `None` if the list is empty. This
    /// ignores any pending redirect to the leader, which would be tried first.
    pub fn current(&self) -> Option<&str> {
        self.urls.get(self.next_index).map(String::as_str)
    }

    /// Returns the coordinator to try next and the delay before that attempt.
    pub fn next_try(&mut self) -> Try {
        if let Some(url) = self.named_leader.take() {
            self.is_named_leader = true;
            return Try { url, pause: Duration::ZERO };
        }
        self.is_named_leader = false;
        let pause = match self.failed_count >= self.urls.len().max(1) {
            true => self.next_delay(),
            false => Duration::ZERO,
        };
        let url = self.urls.get(self.next_index).cloned().unwrap_or_default();
        Try { url, pause }
    }

    /// Records that a coordinator works, so that the next request also uses it.
    pub fn worked(&mut self, url: &str) {
        self.learn([url.to_owned()]);
        self.next_index = self.urls.iter().position(|known| known == url).unwrap_or(0);
        self.failed_count = 0;
        self.delays.reset();
        self.named_leader = None;
    }

    /// Records that a coordinator has failed, so that the next attempt uses another one. `leader`
    /// is the URL of the leader, if the failed coordinator has named it.
    pub fn failed(&mut self, url: &str, leader: Option<&str>) {
        let leader = leader.filter(|leader| !leader.is_empty() && *leader != url);
        // If a named leader names yet another leader, this is ignored. Otherwise two coordinators
        // that name each other would be tried forever.
        if let Some(leader) = leader
            && !self.is_named_leader
        {
            self.named_leader = Some(leader.to_owned());
        }
        if !self.is_named_leader {
            self.failed_count = self.failed_count.saturating_add(1);
            self.next_index = (self.next_index + 1) % self.urls.len().max(1);
        }
    }

    /// Adds coordinator URLs to the list, skipping duplicates.
    pub fn learn(&mut self, urls: impl IntoIterator<Item = String>) {
        for url in urls {
            if !url.is_empty() && !self.urls.contains(&url) {
                self.urls.push(url);
            }
        }
    }

    fn next_delay(&mut self) -> Duration {
        self.failed_count = 0;
        self.jitter ^= self.jitter << 13;
        self.jitter ^= self.jitter >> 7;
        self.jitter ^= self.jitter << 17;
        let part = (self.jitter % 1024) as f64 / 1024.0;
        self.delays.next_delay().mul_f64(0.75 + 0.25 * part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route() -> Route {
        Route::new(["a", "b", "c"].map(str::to_owned).into(), 7)
    }

    fn fail(route: &mut Route, leader: Option<&str>) -> (String, bool) {
        let tried = route.next_try();
        route.failed(&tried.url, leader);
        (tried.url, tried.pause > Duration::ZERO)
    }

    #[test]
    fn delays_only_after_all_coordinators_have_failed() {
        let mut route = route();
        let tried: Vec<_> = (0..7).map(|_| fail(&mut route, None)).collect();
        let names: String = tried.iter().map(|(url, _)| url.as_str()).collect();
        assert_eq!(names, "abcabca");
        let paused: Vec<usize> = (0..7).filter(|at| tried[*at].1).collect();
        assert_eq!(paused, [3, 6]);
    }

    #[test]
    fn delays_grow_to_their_limit() {
        let mut route = Route::new(vec!["a".into()], 1);
        let mut pauses = Vec::new();
        for _ in 0..60 {
            let tried = route.next_try();
            pauses.push(tried.pause);
            route.failed(&tried.url, None);
        }
        assert!(pauses[1] <= MIN_DELAY && pauses[1] >= MIN_DELAY.mul_f64(0.75));
        assert!(pauses.iter().all(|pause| *pause <= MAX_DELAY));
        assert!(pauses[59] >= MAX_DELAY.mul_f64(0.75));
    }

    #[test]
    fn tries_a_named_leader_immediately_and_keeps_it() {
        let mut route = route();
        assert_eq!(fail(&mut route, Some("c")), ("a".into(), false));
        assert_eq!(route.next_try(), Try { url: "c".into(), pause: Duration::ZERO });
        route.worked("c");
        assert_eq!(route.next_try().url, "c");
    }

    #[test]
    fn coordinators_that_name_each_other_cause_delays() {
        let mut route = route();
        let mut pauses = 0;
        for _ in 0..40 {
            let tried = route.next_try();
            pauses += u32::from(tried.pause > Duration::ZERO);
            let other = if tried.url == "a" { "b" } else { "a" };
            route.failed(&tried.url, Some(other));
        }
        assert!(pauses >= 5, "{pauses}");
    }

    #[test]
    fn adds_unknown_coordinators() {
        let mut route = route();
        route.worked("d");
        assert_eq!(route.urls(), ["a", "b", "c", "d"]);
        route.learn(["a".to_owned(), String::new(), "e".to_owned()]);
        assert_eq!(route.urls().len(), 5);
    }
}
