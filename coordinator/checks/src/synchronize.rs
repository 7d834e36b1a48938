//! Makes the forge show the derived statuses of a commit.
//!
//! A status is marked as unknown in the store before its request is sent. If the response is lost,
//! or the leader dies, it is therefore sent again, whatever the forge has received.

use tenon_forge::{Event, Forge};

use crate::carried_checks::update_carried_checks;
use crate::state::{Check, CommitChecks, ShownStatus, Suite, Verdict};
use crate::statuses::Status;
use crate::store::{Store, read_commit, update_commit};

/// The number of green statuses after which other commits get their turn.
const GREEN_BATCH_SIZE: usize = 5;
/// The maximum number of run IDs that are stored for one check.
const MAX_RUNS_OF_CHECK: usize = 100;

/// A run that repeats another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rerun {
    pub id: String,
    /// The ID of the run that it repeats.
    pub of: String,
}

/// The changes of a commit that the cluster has accepted, but that its record may still lack.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Inbox {
    /// The events of the deliveries that are not processed yet. Includes comments whose commit is
    /// not known yet.
    pub events: Vec<Event>,
    /// Reruns, from the oldest to the newest.
    pub reruns: Vec<Rerun>,
}

/// The forge's response to a status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SendOutcome {
    /// Contains the ID of the check run on GitHub, and is otherwise empty.
    Accepted(String),
    Rejected(String),
    /// The forge is unavailable or has asked for a pause. It may have stored the status.
    Postponed,
}

/// The runs of the cluster and the statuses of the forge.
pub trait StatusHost: Store {
    fn inbox(&self, commit: &str) -> Inbox;

    /// Returns whether the forge must get no requests at the moment.
    fn is_paused(&self) -> bool;

    /// Returns the current result of the run that owns a check.
    fn read_verdict(&self, check: &Check) -> impl Future<Output = Result<Verdict, Self::Error>>;

    /// Sends a status. `previous` is the status that it replaces.
    fn send_status(
        &self,
        commit: &str,
        forge: Option<Forge>,
        status: &Status,
        previous: Option<&ShownStatus>,
    ) -> impl Future<Output = SendOutcome>;
}

/// Says when [`synchronize`] must be called again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// After a change of the commit's record, inbox or runs.
    Agreed,
    /// At once.
    Unfinished,
    /// When the pause has ended.
    Paused,
    /// After a backoff.
    Failed,
}

/// The result of [`synchronize`].
pub struct SyncReport {
    pub progress: Progress,
    pub checks: CommitChecks,
    /// The checks whose final result this call has stored.
    pub ended: Vec<Check>,
}

impl SyncReport {
    /// Returns whether a pull request has the commit, but its webhook has not arrived.
    pub fn awaits_event(&self) -> bool {
        self.checks.suites.iter().any(Suite::awaits_event)
    }
}

/// Stores the results of a commit's runs, and sends the next statuses that differ.
pub async fn synchronize<H: StatusHost>(host: &H, commit: &str) -> Result<SyncReport, H::Error> {
    let is_paused = host.is_paused();
    let (inbox, before, checks, batch, ended) = loop {
        // An event leaves the inbox after its checks were stored, so the inbox must be read first.
        let inbox = host.inbox(commit);
        let (before, version) = read_commit(host, commit).await?;
        let mut checks = before.clone();
        inbox.reruns.iter().for_each(|rerun| checks.add_rerun(rerun));
        let ended = read_results(host, &mut checks).await?;
        // This comes before the commit's own record, so that a new leader repeats it.
        update_carried_checks(host, &checks).await?;
        let mut waiting = inbox.events.clone();
        waiting.retain(|event| event.commit == commit || checks.suite_of(event).is_some());
        checks.is_dormant &= waiting.is_empty();
        let batch = checks.next_batch(&waiting);
        if !is_paused {
            batch.iter().for_each(|status| checks.mark_unknown(status));
        }
        checks.is_settled = batch.is_empty()
            && checks.unfinished_runs().next().is_none()
            && (waiting.is_empty() || version == 0)
            && !checks.suites.iter().any(Suite::awaits_event);
        if checks == before || host.write(commit, Some(&checks), version).await? {
            break (inbox, before, checks, batch, ended);
        }
    };
    if batch.is_empty() || is_paused {
        let progress = if batch.is_empty() { Progress::Agreed } else { Progress::Paused };
        return Ok(SyncReport { progress, checks, ended });
    }
    let mut outcomes = Vec::new();
    for status in &batch {
        // Requests can take seconds, in which the commit may have got further checks.
        if status.verdict.is_green()
            && (read_commit(host, commit).await?.0 != checks || host.inbox(commit) != inbox)
        {
            break;
        }
        let previous = before.shown.get(&status.key);
        outcomes.push(host.send_status(commit, checks.forge, status, previous).await);
        if outcomes.last() == Some(&SendOutcome::Postponed) {
            break;
        }
    }
    let store_outcomes = |checks: &mut CommitChecks| {
        for (position, status) in batch.iter().enumerate() {
            match (outcomes.get(position), before.shown.get(&status.key)) {
                (Some(outcome), _) => checks.store_outcome(status, outcome),
                (None, Some(previous)) => {
                    checks.shown.insert(status.key.clone(), previous.clone());
                }
                (None, None) => _ = checks.shown.remove(&status.key),
            }
        }
    };
    let checks = update_commit(host, commit, store_outcomes).await?;
    let are_accepted = outcomes.iter().all(|outcome| matches!(outcome, SendOutcome::Accepted(_)));
    let progress = if are_accepted { Progress::Unfinished } else { Progress::Failed };
    Ok(SyncReport { progress, checks, ended })
}

/// Updates the checks of unfinished runs, and returns those that have ended.
async fn read_results<H: StatusHost>(
    host: &H,
    checks: &mut CommitChecks,
) -> Result<Vec<Check>, H::Error> {
    let mut ended = Vec::new();
    for check in checks.checks_mut().collect::<Vec<_>>() {
        if !check.runs.is_empty() && !check.verdict.is_final() {
            check.verdict = host.read_verdict(check).await?;
            if check.verdict.is_final() {
                ended.push(check.clone());
            }
        }
    }
    Ok(ended)
}

impl CommitChecks {
    /// Gives a rerun the check of the run that it repeats. The rerun of a run that a later event has
    /// replaced gets none, because it may lack the current target or labels.
    fn add_rerun(&mut self, rerun: &Rerun) {
        let Some(check) = self.checks_mut().find(|check| check.runs.contains(&rerun.of)) else {
            return;
        };
        let is_forgotten =
            check.runs.len() >= MAX_RUNS_OF_CHECK && check.runs.last() > Some(&rerun.id);
        if check.runs.contains(&rerun.id) || is_forgotten {
            return;
        }
        if check.runs.len() >= MAX_RUNS_OF_CHECK {
            check.runs.remove(1);
        }
        check.runs.push(rerun.id.clone());
        check.verdict = Verdict::default();
        self.is_dormant = false;
    }

    /// Returns the statuses to send now. Green ones wait until the forge has accepted all others.
    fn next_batch(&self, waiting: &[Event]) -> Vec<Status> {
        let mut batch = if self.is_dormant { Vec::new() } else { self.derive_statuses(waiting) };
        batch.retain(|status| !self.shows(status));
        if batch.iter().all(|status| status.verdict.is_green()) {
            batch.truncate(GREEN_BATCH_SIZE);
        } else {
            batch.retain(|status| !status.verdict.is_green());
        }
        batch
    }

    pub(crate) fn shows(&self, status: &Status) -> bool {
        self.shown.get(&status.key).is_some_and(|shown| shown.digest == status.verdict.digest())
    }

    fn mark_unknown(&mut self, status: &Status) {
        let shown = self.shown.entry(status.key.clone()).or_default();
        shown.name.clone_from(&status.name);
        shown.place.clone_from(&status.place);
        shown.state = None;
        shown.digest.clear();
    }

    fn store_outcome(&mut self, status: &Status, outcome: &SendOutcome) {
        self.mark_unknown(status);
        let shown = self.shown.entry(status.key.clone()).or_default();
        match outcome {
            SendOutcome::Accepted(id) => {
                shown.state = Some(status.verdict.state);
                shown.digest = status.verdict.digest();
                shown.id = if status.verdict.is_final() { String::new() } else { id.clone() };
                shown.rejection.clear();
            }
            SendOutcome::Rejected(why) => shown.rejection.clone_from(why),
            SendOutcome::Postponed => {}
        }
    }
}
