//! Decides when the leader compares a repository with its forge: after a connection, an election or a
//! webhook, and at the polling interval.

use std::hash::{DefaultHasher, Hash, Hasher};

use tenon_backoff::Backoff;
use tenon_checks::Comparison;
use tenon_forge::{Activity, Repository};
use tenon_replica::wall_clock;
use tokio::time::{Duration, Instant};

/// The maximum time between attempts to read the branches of a repository after failures.
const MAX_BACKOFF: Duration = Duration::from_secs(3_600);
/// The interval for a member of a connection that has no open pull requests, and whose listing shows
/// no change.
const IDLE_INTERVAL: Duration = Duration::from_secs(4 * 3_600);
/// The average time between the polls of all unchanged members of a connection that have open pull
/// requests. It limits them to 1,000 per hour, a fifth of GitHub's rate limit.
const CONNECTION_POLL_SPACING: Duration = Duration::from_millis(3_600);
/// The average time between the first comparisons of a new leader's repositories.
const ELECTION_SPACING: Duration = Duration::from_secs(1);
/// The shortest time from one comparison to the next one that a webhook causes.
const WEBHOOK_SPACING: Duration = Duration::from_secs(60);
/// The shortest time between two lists of pull requests, unless a difference was found or a user has
/// set the polling interval. Unlike Git's requests, these count against the rate limit.
pub(super) const MIN_LIST_INTERVAL: Duration = Duration::from_secs(240);

/// The times and results of a repository's comparisons. Only the leader has them.
pub(super) struct ComparisonSchedule {
    interval: Option<Duration>,
    /// The result of [`Repository::access_digest`] for the current settings.
    access: String,
    next_poll: Instant,
    /// The time of a comparison that a webhook or an earlier comparison has asked for.
    requested: Option<Instant>,
    last_start: Option<Instant>,
    /// For a member of a connection: its stamp at the last poll, and when it is polled regardless.
    rest: Option<(String, Instant)>,
    /// The number of consecutive failures.
    failures: u32,
    /// The time of the latest list of pull requests, and its ETag if it had no differences.
    listed: Option<(Instant, Option<String>)>,
    latest: Comparison,
}

/// The facts about a repository's connection that decide whether an unchanged member is polled.
#[derive(Clone, Copy)]
pub(super) struct Listing<'a> {
    pub activity: &'a Activity,
    /// The number of members that have open pull requests.
    pub busy_members: u32,
}

/// The input of one comparison.
pub(super) struct ComparisonStart {
    pub previous: Comparison,
    /// Whether the webhook of a pull request is overdue.
    pub is_urgent: bool,
    pub is_list_due: bool,
    pub etag: Option<String>,
}

/// Returns a number between 0 and 1 that spreads the polls of repositories over an interval.
fn stagger(name: &str) -> f64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    f64::from(u16::try_from(hasher.finish() >> 48).unwrap_or_default()) / 65_536.0
}

impl ComparisonSchedule {
    /// Creates the schedule for one of `count` repositories. A new repository is compared at once,
    /// because no push is detected until its branches have been read for the first time.
    pub fn new(repository: &Repository, count: usize) -> ComparisonSchedule {
        let interval = repository.poll_interval();
        let age_ms = u64::try_from(wall_clock::now().0 - repository.created_ms).unwrap_or_default();
        let others = u32::try_from(count.saturating_sub(1)).unwrap_or(u32::MAX);
        let window = interval.filter(|interval| *interval <= Duration::from_millis(age_ms));
        let window = window.unwrap_or_default().min(ELECTION_SPACING * others);
        ComparisonSchedule {
            interval,
            access: repository.access_digest(),
            next_poll: Instant::now() + window.mul_f64(stagger(&repository.name)),
            requested: None,
            last_start: None,
            rest: None,
            failures: 0,
            listed: None,
            latest: Comparison::default(),
        }
    }

    /// Compares the repository at once if its credentials or its interval have changed.
    pub fn apply_settings(&mut self, repository: &Repository) {
        let (interval, access) = (repository.poll_interval(), repository.access_digest());
        if self.access != access {
            // The backoff ends, but a success must still count as a recovery.
            self.failures = self.failures.min(1);
        } else if self.interval == interval {
            return;
        }
        *self = ComparisonSchedule { failures: self.failures, ..Self::new(repository, 1) };
    }

    /// Asks for a comparison, because the webhooks before and after the latest one may be lost.
    pub fn notice_webhook(&mut self) {
        if let (Some(last), Some(_), 0) = (self.last_start, self.interval, self.failures) {
            self.requested.get_or_insert(last + WEBHOOK_SPACING);
        }
    }

    pub fn has_open_requests(&self) -> bool {
        self.latest.has_open_requests
    }

    pub fn is_due(&self, listing: Option<Listing<'_>>, now: Instant) -> bool {
        let is_resting =
            self.failures == 0 && listing.is_some_and(|listing| self.is_resting(listing, now));
        self.requested.is_some_and(|time| time <= now)
            || self.interval.is_some() && self.next_poll <= now && !is_resting
    }

    /// Returns whether the listing of a connection makes a poll unnecessary. It shows neither new
    /// targets of pull requests nor pushes to their forks.
    fn is_resting(&self, Listing { activity, busy_members }: Listing<'_>, now: Instant) -> bool {
        let Some(((stamp, until), last)) = self.rest.as_ref().zip(self.last_start) else {
            return false;
        };
        let has_turn = now - last >= CONNECTION_POLL_SPACING * busy_members;
        activity.stamp == *stamp
            && activity.active_until_ms < wall_clock::now().0
            && *until > now
            && !(self.has_open_requests() && has_turn)
    }

    /// Records the start of a comparison, and returns its input.
    pub fn begin(
        &mut self,
        repository: &Repository,
        listing: Option<Listing<'_>>,
        is_urgent: bool,
        now: Instant,
    ) -> ComparisonStart {
        let is_poll = self.next_poll <= now;
        if let (Some(interval), true) = (self.interval, is_poll) {
            let backoff = Backoff::new(interval, MAX_BACKOFF.max(interval));
            self.next_poll = now + backoff.delay(self.failures);
        }
        (self.requested, self.last_start) = (None, Some(now));
        let until = match &self.rest {
            None => now + IDLE_INTERVAL.mul_f64(stagger(&repository.name)),
            Some((_, until)) if *until > now => *until,
            Some(_) => now + IDLE_INTERVAL,
        };
        self.rest = listing.map(|listing| (listing.activity.stamp.clone(), until));
        let (time, etag) = self.listed.clone().unzip();
        let has_own_interval = repository.poll_ms.or(repository.listing_ms).is_some();
        ComparisonStart {
            previous: self.latest.clone(),
            is_urgent,
            is_list_due: is_poll && has_own_interval
                || time.is_none_or(|time| now - time >= MIN_LIST_INTERVAL),
            etag: etag.flatten(),
        }
    }

    /// Records the result of a comparison, which is `None` after an error. `listed` is set if it has
    /// asked for the pull requests, and contains their ETag. Returns the number of earlier failures.
    pub fn finish(&mut self, result: Option<Comparison>, listed: Option<Option<String>>) -> u32 {
        let has_agreed = result.as_ref().is_some_and(|result| !result.has_changed_request);
        if let Some(etag) = listed {
            self.listed = Some((Instant::now(), etag.filter(|_| has_agreed)));
        }
        let Some(result) = result else {
            self.failures += 1;
            return self.failures - 1;
        };
        let to_instant = |time_ms: i64| {
            let delay_ms = u64::try_from(time_ms - wall_clock::now().0).unwrap_or_default();
            Instant::now() + Duration::from_millis(delay_ms + 1)
        };
        self.requested = self.requested.into_iter().chain(result.continue_ms.map(to_instant)).min();
        self.latest = result;
        std::mem::take(&mut self.failures)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(start: Instant, minutes: u64) -> Instant {
        start + Duration::from_secs(60 * minutes)
    }

    /// Makes a comparison, which must be due.
    fn compare(
        schedule: &mut ComparisonSchedule,
        listing: Option<Listing<'_>>,
        now: Instant,
        has_open_requests: bool,
    ) {
        assert!(schedule.is_due(listing, now));
        schedule.begin(&Repository::default(), listing, false, now);
        let mut result = Comparison::default();
        result.has_open_requests = has_open_requests;
        schedule.finish(Some(result), None);
    }

    #[test]
    fn an_unchanged_member_is_polled_only_with_pull_requests_and_within_the_rate_limit() {
        let idle = Activity { stamp: "a".to_owned(), ..Activity::default() };
        let changed = Activity { stamp: "b".to_owned(), ..Activity::default() };
        let active = Activity { active_until_ms: i64::MAX, ..idle.clone() };
        let listing = |activity, busy_members| Some(Listing { activity, busy_members });
        let mut schedule = ComparisonSchedule::new(&Repository::default(), 1);
        let start = Instant::now();
        schedule.rest = Some((String::new(), after(start, 60)));
        compare(&mut schedule, listing(&idle, 0), start, false);
        assert!(!schedule.is_due(listing(&idle, 0), after(start, 5)));
        assert!(schedule.is_due(listing(&changed, 0), after(start, 5)));

        compare(&mut schedule, listing(&active, 0), after(start, 5), true);
        assert!(schedule.is_due(listing(&idle, 80), after(start, 10)));
        assert!(!schedule.is_due(listing(&idle, 90), after(start, 10)));
    }

    #[test]
    fn webhooks_cause_at_most_one_comparison_per_minute() {
        let mut schedule = ComparisonSchedule::new(&Repository::default(), 1);
        let start = Instant::now();
        compare(&mut schedule, None, start, false);
        schedule.notice_webhook();
        assert!(!schedule.is_due(None, start));
        compare(&mut schedule, None, after(start, 1), false);
        assert!(!schedule.is_due(None, after(start, 2)));
    }

    #[test]
    fn a_new_token_ends_the_backoff() {
        let mut repository = Repository::default();
        let mut schedule = ComparisonSchedule::new(&repository, 1);
        let start = Instant::now();
        schedule.failures = 10;
        schedule.begin(&repository, None, false, start);
        schedule.apply_settings(&repository);
        assert!(!schedule.is_due(None, after(start, 30)));

        repository.token = Some("token".to_owned());
        schedule.apply_settings(&repository);
        assert!(schedule.is_due(None, Instant::now()));
        assert_eq!(schedule.finish(Some(Comparison::default()), None), 1);
    }
}
