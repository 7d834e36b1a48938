//! Detects pushes that no webhook has reported. For this, the leader regularly compares the
//! branches and tags of each repository with an earlier snapshot.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use tenon_backoff::Backoff;
use tenon_checks::PollScope;
use tenon_fault::{Fault, Result, codes};
use tenon_forge::{
    Activity, BranchSnapshot, Repository, has_webhook_delivery, parse_ref_name, to_full_ref,
};
use tenon_service::StepError;
use tenon_service::object_keys::{branches_key, delivery_key};
use tokio::time::{Duration, Instant};

use super::deliveries::{MAX_DELIVERY_AGE_MS, MAX_STORED_DELIVERIES};
use super::git_commands::{git_error, run_with_credentials};
use super::{RepositoryWorker, lock, now};

/// How long to wait for a push's webhook before the push is treated as missed.
const WEBHOOK_GRACE_PERIOD: Duration = Duration::from_secs(60);
/// The maximum time to wait between attempts to read the branches of a repository after failures.
const MAX_BACKOFF: Duration = Duration::from_secs(3_600);
/// The interval for a member of a connection whose listing shows no change. Some events, such as a
/// push to a fork, change nothing in the listing.
const IDLE_INTERVAL: Duration = Duration::from_secs(4 * 3_600);
/// The age at which the stored list of a repository's branches is rewritten even if unchanged, in
/// milliseconds.
const REFRESH_MS: i64 = 24 * 3_600_000;
/// The maximum number of missed pushes (pushes without a webhook) for which runs are started. If
/// more branches change at once, the repository was probably mirrored.
const MAX_MISSED_PUSHES: usize = 1_000;
/// The maximum number of changed branches and tags that are compared with the stored deliveries.
const MAX_COMPARED_CHANGES: usize = 10_000;

/// The schedule for polling a repository's branches, to detect changes since the last snapshot.
pub struct ComparisonSchedule {
    interval: Duration,
    due: Instant,
    /// The result of [`Repository::access_digest`] for the settings that the schedule was created for.
    access: String,
    /// Whether the earlier failures happened with other settings, and therefore do not count.
    has_new_access: bool,
    /// For a member of a connection: its stamp at the last poll, and when it is polled regardless.
    rest: Option<(String, Instant)>,
}

/// Returns a number between 0 and 1 that spreads the polls of repositories over an interval.
fn stagger(name: &str) -> f64 {
    let mut hasher = DefaultHasher::new();
    name.hash(&mut hasher);
    f64::from(u16::try_from(hasher.finish() >> 48).unwrap_or_default()) / 65_536.0
}

impl ComparisonSchedule {
    /// Creates a repository's polling schedule when this node becomes the leader. The first polls
    /// are staggered across the interval. A new repository is polled immediately, because its first
    /// snapshot is the baseline for detecting pushes.
    fn new(repository: &Repository, interval: Duration) -> ComparisonSchedule {
        let age_ms = u64::try_from(now().0 - repository.created_ms).unwrap_or_default();
        let is_new = Duration::from_millis(age_ms) < interval;
        let wait =
            if is_new { Duration::ZERO } else { interval.mul_f64(stagger(&repository.name)) };
        let access = repository.access_digest();
        ComparisonSchedule {
            interval,
            due: Instant::now() + wait,
            access,
            has_new_access: false,
            rest: None,
        }
    }

    /// Returns whether it is time to compare the branches of a repository. Creates or updates the
    /// schedule if necessary. New credentials are tried at once, because no push is detected until
    /// the branches have been read for the first time.
    pub fn is_due(known: &mut Option<ComparisonSchedule>, repository: &Repository) -> bool {
        let interval = repository.poll_interval();
        let access = repository.access_digest();
        match (interval, known.as_ref()) {
            (None, _) => *known = None,
            (Some(interval), Some(schedule))
                if schedule.interval == interval && schedule.access == access => {}
            (Some(interval), Some(schedule)) => {
                let has_new_access = schedule.access != access;
                *known = Some(ComparisonSchedule {
                    interval,
                    due: Instant::now(),
                    access,
                    has_new_access,
                    rest: None,
                });
            }
            (Some(interval), None) => *known = Some(ComparisonSchedule::new(repository, interval)),
        }
        known.as_ref().is_some_and(|schedule| schedule.due <= Instant::now())
    }

    /// Returns whether the listing of a connection shows that a due poll would find nothing.
    pub fn is_resting(&self, activity: Option<&Activity>) -> bool {
        activity.zip(self.rest.as_ref()).is_some_and(|(activity, (stamp, until))| {
            activity.stamp == *stamp
                && activity.active_until_ms < now().0
                && *until > Instant::now()
        })
    }

    /// Records what the listing showed when a poll began. The first rest is staggered.
    pub fn rest(&mut self, name: &str, activity: Option<Activity>) {
        let now = Instant::now();
        let until = match &self.rest {
            None => now + IDLE_INTERVAL.mul_f64(stagger(name)),
            Some((_, until)) if *until > now => *until,
            Some(_) => now + IDLE_INTERVAL,
        };
        self.rest = activity.map(|activity| (activity.stamp, until));
    }

    /// Sets the time of the next comparison. The interval doubles with each consecutive failure.
    pub fn advance(&mut self, failures: u32) {
        let failures = if std::mem::take(&mut self.has_new_access) { 0 } else { failures };
        let backoff = Backoff::new(self.interval, MAX_BACKOFF.max(self.interval));
        self.due = Instant::now() + backoff.delay(failures);
    }
}

impl RepositoryWorker {
    /// Compares the branches of a repository with the last snapshot. Only the first of several
    /// consecutive failures is logged.
    pub(super) async fn compare_branches(&self, repository: &Repository) -> Result<(), StepError> {
        let name = &repository.name;
        match self.find_missed_pushes(repository).await {
            Ok(()) => {
                if lock(&self.state).failed_comparisons.remove(name).is_some() {
                    tracing::info!(
                        repository = name,
                        "the branches of this repository can be read again"
                    );
                    self.retry_deliveries(name, &self.deliveries_of(name).await?, "").await?;
                }
            }
            Err(error) => {
                let mut state = lock(&self.state);
                let failures = state.failed_comparisons.entry(name.clone()).or_default();
                *failures += 1;
                if *failures > 1 {
                    // A first refusal can mean that the token is too new.
                    self.handle.forget_token(name);
                } else {
                    tracing::warn!(
                        repository = name,
                        %error,
                        "cannot read the branches of this repository, so pushes that no webhook reports start no runs"
                    );
                }
            }
        }
        Ok(())
    }

    /// Finds pushes that no webhook reported, and stores a delivery for each. The new snapshot of
    /// the branches is stored last, so that the same pushes are found again after an interruption.
    async fn find_missed_pushes(&self, repository: &Repository) -> Result<(), StepError> {
        // The time is taken before the branches are read, because a webhook may report the same
        // pushes meanwhile.
        let taken_ms = now().0;
        let branches = self.read_branches(repository).await?;
        let mut later = BranchSnapshot {
            branches,
            taken_ms,
            has_requests: false,
            registration: repository.registration(),
        };
        let key = branches_key(&repository.name);
        let (earlier, version) = match self.read::<BranchSnapshot>(key.clone()).await? {
            Some((earlier, version)) => (earlier, version),
            None => (BranchSnapshot::default(), 0),
        };
        // Earlier releases stored no time, and only compared branches if an interval was set.
        let is_usable = match earlier.taken_ms {
            0 => version > 0 && repository.poll_ms.is_some(),
            taken => taken_ms - taken < MAX_DELIVERY_AGE_MS,
        };
        let is_usable = is_usable && repository.accepts(&earlier.registration);
        let has_changed = earlier.branches != later.branches;
        if !is_usable {
            self.compare_heads(repository, &later.branches, PollScope::Baseline).await?;
        } else if has_changed {
            self.handle.confirm_member(repository).await?;
            self.report_missed_pushes(repository, &earlier, &later, version).await?;
        } else {
            self.compare_heads(repository, &later.branches, PollScope::All).await?;
        }
        later.has_requests = is_usable && earlier.has_requests;
        let scope = if later.has_requests { PollScope::All } else { PollScope::Baseline };
        match self.compare_requests(repository, scope, has_changed).await {
            Ok(is_listed) => later.has_requests |= is_listed,
            Err(error) => {
                self.share_rate_limit(&repository.name, &error);
                tracing::warn!(repository = repository.name, %error, "cannot compare the open pull requests; will retry");
            }
        }
        let is_stale = !is_usable || taken_ms - earlier.taken_ms >= REFRESH_MS;
        if is_stale || has_changed || later.has_requests != earlier.has_requests {
            self.write(key, &later, version).await?;
        }
        Ok(())
    }

    async fn report_missed_pushes(
        &self,
        repository: &Repository,
        earlier: &BranchSnapshot,
        later: &BranchSnapshot,
        version: u64,
    ) -> Result<()> {
        let name = &repository.name;
        let changes = earlier.count_changes_until(later);
        if changes > MAX_COMPARED_CHANGES {
            tracing::warn!(
                repository = name,
                changes,
                "too many branches have changed at once to search for missed pushes"
            );
            return Ok(());
        }
        let mut deliveries = self.deliveries_of(name).await?;
        let mut missed = earlier.find_missed_pushes_until(later, &deliveries, version);
        // If a user has set an interval, or still has to create the webhook, there may be none.
        let lacks_webhook = repository.awaits_webhook && repository.webhook_id.is_none();
        let has_webhook =
            repository.poll_ms.is_none() && !lacks_webhook || has_webhook_delivery(&deliveries);
        if has_webhook && !missed.is_empty() {
            let interval = repository.poll_interval().unwrap_or(WEBHOOK_GRACE_PERIOD);
            tokio::time::sleep(WEBHOOK_GRACE_PERIOD.min(interval)).await;
            deliveries = self.deliveries_of(name).await?;
            missed = earlier.find_missed_pushes_until(later, &deliveries, version);
        }
        let oldest_ms = deliveries.first().map_or(i64::MAX, |it| it.received_ms);
        let are_forgotten =
            deliveries.len() >= MAX_STORED_DELIVERIES && oldest_ms > earlier.taken_ms;
        if missed.len() > MAX_MISSED_PUSHES || are_forgotten && !missed.is_empty() {
            let pushes = missed.len();
            tracing::warn!(
                repository = name,
                pushes,
                "too many branches have changed at once, so none of these pushes starts runs"
            );
            return Ok(());
        }
        if !self.handle.is_still_registered(repository).await? {
            return Ok(());
        }
        for mut delivery in missed {
            delivery.registration = repository.registration();
            delivery.missed = has_webhook && delivery.can_start();
            if delivery.missed {
                self.handle.cluster.metrics().missed_webhooks.add(1, &[]);
                tracing::warn!(
                    repository = name,
                    what = delivery.describe(),
                    "no webhook has reported this push, so its runs start late; check the webhook in the settings of the repository"
                );
            }
            self.write(delivery_key(name, &delivery.id), &delivery, 0).await?;
        }
        Ok(())
    }

    /// Returns the latest commit of each branch and tag.
    pub(super) async fn read_branches(
        &self,
        repository: &Repository,
    ) -> Result<BTreeMap<String, String>> {
        let _slot = self.slots.comparisons.acquire(&repository.namespace).await;
        self.read_refs(repository, &[]).await
    }

    /// Removes a deleted branch from the stored snapshot. The next poll then notices if it was
    /// created again with the same commit.
    pub(super) async fn remove_from_snapshot(
        &self,
        repository: &Repository,
        name: &str,
    ) -> Result<()> {
        let key = branches_key(&repository.name);
        while let Some((mut snapshot, version)) = self.read::<BranchSnapshot>(key.clone()).await? {
            if snapshot.branches.remove(name).is_none()
                || self.write(key.clone(), &snapshot, version).await?
            {
                break;
            }
        }
        Ok(())
    }

    /// Returns whether a branch or tag exists. `name` has the form that events use.
    pub(super) async fn has_ref(&self, repository: &Repository, name: &str) -> Result<bool> {
        Ok(self.read_refs(repository, &[&to_full_ref(name)]).await?.contains_key(name))
    }

    async fn read_refs(
        &self,
        repository: &Repository,
        patterns: &[&str],
    ) -> Result<BTreeMap<String, String>> {
        let unavailable =
            |error: StepError| Fault::new(codes::UNAVAILABLE_REPOSITORY, error.to_string());
        let repository = &self.handle.with_valid_token(repository).await.map_err(unavailable)?;
        std::fs::create_dir_all(&self.checkout_dir).map_err(Fault::internal)?;
        let mut git = self.handle.configure_git(repository).await.map_err(unavailable)?;
        let list = ["ls-remote", "--quiet", "--heads", "--tags", "--", &repository.url];
        let list = [&list, patterns].concat();
        let output = run_with_credentials(&mut git, repository, &self.checkout_dir, &list)
            .await
            .map_err(unavailable)?;
        if output.too_much {
            let why = "the repository has too many branches and tags to compare them";
            return Err(unavailable(StepError::Permanent(why.to_owned())));
        }
        if !output.status.success() {
            return Err(unavailable(git_error(&git, &output)));
        }
        Ok(parse_ls_remote(&String::from_utf8_lossy(&output.stdout)))
    }
}

/// Parses the output of `git ls-remote`. An annotated tag has a second line, which contains its
/// commit.
pub fn parse_ls_remote(text: &str) -> BTreeMap<String, String> {
    let line = |line: &str| {
        let (id, name) = line.split_once('\t')?;
        let name = name.strip_suffix("^{}").unwrap_or(name);
        Some((parse_ref_name(name)?, id.to_owned()))
    };
    text.lines().filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_of_a_connection_rests_until_its_listing_changes() {
        let mut schedule = ComparisonSchedule::new(&Repository::default(), Duration::ZERO);
        let idle = Activity { stamp: "a".to_owned(), ..Activity::default() };
        assert!(!schedule.is_resting(Some(&idle)));
        schedule.rest("app", Some(idle.clone()));
        assert!(schedule.is_resting(Some(&idle)) && !schedule.is_resting(None));
        assert!(!schedule.is_resting(Some(&Activity { stamp: "b".to_owned(), ..idle })));
        assert!(!schedule.is_resting(Some(&Activity { active_until_ms: i64::MAX, ..idle })));
    }

    #[test]
    fn a_new_token_ends_the_backoff() {
        let mut repository = Repository { created_ms: now().0, ..Repository::default() };
        let mut schedule = None;
        assert!(ComparisonSchedule::is_due(&mut schedule, &repository));
        schedule.as_mut().unwrap().advance(10);
        assert!(!ComparisonSchedule::is_due(&mut schedule, &repository));

        repository.token = Some("token".to_owned());
        assert!(ComparisonSchedule::is_due(&mut schedule, &repository));
        let schedule = schedule.as_mut().unwrap();
        schedule.advance(10);
        assert!(schedule.due <= Instant::now() + schedule.interval);
    }
}
