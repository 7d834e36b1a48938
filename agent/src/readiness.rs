//! Decides whether an agent of a cluster accepts tasks: its backend must respond, and must have
//! passed the self-check since it last failed.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tenon_backoff::Backoff;
use tenon_task::backend::Backend;
use tenon_task::cancel::Cancel;
use tenon_task::health::Health;
use tenon_task::self_check::{self, Verdict};
use tokio::task::JoinSet;

/// The reason why the agent is not ready before its first self-check has ended.
const UNTESTED: &str = "its first test step is still running";
/// The backoff between self-checks that fail.
const BACKOFF: Backoff = Backoff::from_millis(1_000, 30_000);
/// The maximum time for which a starting agent waits for its first self-check before it connects.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum time for which an exiting agent waits until its test step is removed.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the self-checks of an agent in the background.
pub(crate) struct Readiness {
    /// The state that the agent reports to the coordinators.
    pub(crate) health: Health,
    cancel: Cancel,
    checks: JoinSet<()>,
}

impl Readiness {
    /// Starts the first self-check. The agent is not ready until it has passed.
    pub(crate) fn start(backend: Arc<dyn Backend>) -> Readiness {
        let (health, cancel) = (Health::default(), Cancel::default());
        health.set_silently(UNTESTED);
        let mut checks = JoinSet::new();
        checks.spawn(keep_checking(backend, health.clone(), cancel.clone()));
        Readiness { health, cancel, checks }
    }

    /// Waits for the first result, so that a healthy agent does not appear as `not-ready` at first.
    pub(crate) async fn wait_for_first_result(&self) {
        let mut changes = self.health.changes();
        let tested = changes.wait_for(|trouble| trouble != UNTESTED);
        // After the timeout, the cluster shows that the check is still running.
        let _ = tokio::time::timeout(START_TIMEOUT, tested).await;
    }

    /// Ends the checks, and removes a running test step.
    pub(crate) async fn stop(mut self) {
        self.cancel.stop.cancel();
        // After the timeout, the next start of the agent removes the step.
        let _ = tokio::time::timeout(STOP_TIMEOUT, self.checks.join_next()).await;
    }
}

async fn keep_checking(backend: Arc<dyn Backend>, readiness: Health, cancel: Cancel) {
    let health = backend.health();
    let (mut failures, mut previous) = (0, Verdict::Works);
    while !cancel.stop.is_cancelled() {
        let started = Instant::now();
        let mut check = pin!(self_check::run(&*backend, &cancel));
        let verdict = tokio::select! {
            verdict = &mut check => verdict,
            trouble = health.until_trouble() => {
                readiness.set_silently(&trouble);
                check.await
            }
        };
        tracing::debug!(?verdict, duration = ?started.elapsed(), "the self-check has ended");
        if cancel.stop.is_cancelled() {
            return;
        }
        let is_broken = matches!(verdict, Verdict::Broken(_));
        if health.trouble().is_empty() {
            publish(&verdict, &previous, &readiness);
            previous = verdict;
        }
        let retry = is_broken.then(|| BACKOFF.delay(failures));
        failures = if is_broken { failures.saturating_add(1) } else { 0 };
        cancel.stop.run_until_cancelled(wait_for_next_check(&health, &readiness, retry)).await;
    }
}

/// Makes the agent ready or not, and logs what has changed since the `previous` verdict.
fn publish(verdict: &Verdict, previous: &Verdict, readiness: &Health) {
    match verdict {
        Verdict::Broken(why) => return readiness.set(&format!("a test step failed: {why}")),
        _ if verdict == previous => {}
        Verdict::Works => {}
        Verdict::NoGit(why) => tracing::warn!("this agent cannot check out repositories: {why}"),
        Verdict::NoNativeSteps(why) => {
            tracing::warn!("this agent cannot run native steps, such as checkouts: {why}");
        }
    }
    if matches!(previous, Verdict::Broken(_)) {
        readiness.set("");
    } else {
        readiness.set_silently("");
    }
}

/// Waits until the backend has returned from an outage, or until `retry` has passed. Without
/// `retry`, an attempt whose containers could not start also ends the wait.
async fn wait_for_next_check(health: &Health, readiness: &Health, retry: Option<Duration>) {
    let due = async {
        match retry {
            Some(delay) => tokio::time::sleep(delay).await,
            None => health.until_suspect().await,
        }
    };
    tokio::select! {
        () = due => {}
        _ = health.until_trouble() => {}
    }
    let mut changes = health.changes();
    loop {
        let trouble = changes.borrow_and_update().clone();
        if trouble.is_empty() {
            return;
        }
        // The backend has already logged this.
        readiness.set_silently(&trouble);
        if changes.changed().await.is_err() {
            return;
        }
    }
}
