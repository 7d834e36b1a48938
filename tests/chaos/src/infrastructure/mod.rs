//! Breaks the infrastructure of a cluster while pipelines run: Docker, the disks of agents and the
//! object store. No correct pipeline may end as `failed`, and no broken one may succeed.
//!
//! The test needs root, `dockerd`, `curl`, SeaweedFS in `TENON_WEED`, and a running Docker daemon
//! from which it copies the image `busybox`. It only stops the daemons that it has started.

mod faults;
mod pipelines;
mod runs;
mod schedule;
mod testbed;
mod verdict;

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use self::runs::User;
use self::schedule::Schedule;
use self::testbed::Testbed;
use crate::random::Random;
use crate::watch::read_all;
use crate::{Failure, Options, Outcome, fleet};

/// Runs this number of correct pipelines, and some broken ones, while the infrastructure fails.
/// Sets `began` when the cluster is ready.
pub async fn run(
    options: &Options,
    runs: usize,
    dir: &Path,
    outcome: &mut Outcome,
    began: &mut bool,
) -> Result<(), Failure> {
    let mut testbed = Testbed::start(&options.binary, dir).await?;
    *began = true;
    let user = User::new(testbed.url(), options.binary.clone(), dir.to_owned())?;
    let schedule = Arc::new(Schedule::new(runs, user, testbed.machines.clone()));
    let mut random = Random::new(options.seed);
    let result = tokio::try_join!(
        schedule.submit_runs(options.users, Random::new(random.bits())),
        schedule.break_machines(Random::new(random.bits())),
        schedule.break_store(&testbed.store, Random::new(random.bits())),
    );
    {
        let verdict = lock(&schedule.verdict);
        print!("{verdict}");
        outcome.done = verdict.summarize();
        outcome.faults.extend(verdict.list_problems(&schedule.expected_faults()));
    }
    result?;

    let events = dir.join("c1.events");
    read_all(testbed.url(), &events).await?;
    let mut history = fleet::read(&events)?;
    outcome.doubled.append(&mut history.doubled);
    outcome.faults.append(&mut history.faults);
    // All faults are repaired, so each agent must recover without a restart.
    outcome.faults.extend(testbed.wait_for_agents().await.err());
    outcome.faults.extend(testbed.stop().await);
    Ok(())
}

/// Runs a function that blocks its thread. The helpers of `tenon_tests` panic if they fail, which
/// becomes an error here.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
