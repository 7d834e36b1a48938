//! Submits the runs of the test, and injects faults as they progress. The machines of agents and
//! the store fail independently, so their faults can overlap.

use std::sync::{Arc, Mutex};

use tenon_tests::seaweedfs::SeaweedFs;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::faults::{Fault, break_machine, break_store};
use super::lock;
use super::pipelines::Pipeline;
use super::runs::User;
use super::testbed::Machine;
use super::verdict::Verdict;
use crate::Failure;
use crate::random::Random;

/// The number of correct runs that end between two faults of machines.
const RUNS_BETWEEN_MACHINE_FAULTS: usize = 4;
/// The number of faults of the store, apart from the long outage, if the runs last long enough.
const STORE_FAULTS: usize = 8;
/// The smallest number of runs for which the store also has a long outage.
const MIN_RUNS_FOR_OUTAGE: usize = 100;
/// The number of correct runs for each broken one, and between two lines about the progress.
const BATCH_SIZE: usize = 10;

/// The state that the users and the faults share.
pub struct Schedule {
    /// The total number of runs of correct pipelines.
    runs: usize,
    user: User,
    machines: Vec<Machine>,
    pub verdict: Mutex<Verdict>,
    /// The number of finished runs of correct pipelines.
    progress: watch::Sender<usize>,
    start: Instant,
}

impl Schedule {
    pub fn new(runs: usize, user: User, machines: Vec<Machine>) -> Schedule {
        let (verdict, progress) = (Mutex::default(), watch::Sender::new(0));
        Schedule { runs, user, machines, verdict, progress, start: Instant::now() }
    }

    /// Returns the kinds of faults that this schedule must inject.
    pub fn expected_faults(&self) -> Vec<Fault> {
        let outage = (self.runs >= MIN_RUNS_FOR_OUTAGE).then_some(Fault::StoreOutage);
        Fault::OF_MACHINES.into_iter().chain(Fault::OF_STORE).chain(outage).collect()
    }

    /// Submits all runs, at most `users` at a time, and waits until they have ended.
    pub async fn submit_runs(
        self: &Arc<Self>,
        users: usize,
        mut random: Random,
    ) -> Result<(), Failure> {
        let mut pipelines = Vec::new();
        for number in 0..self.runs {
            pipelines.push(Pipeline::CORRECT[number % Pipeline::CORRECT.len()]);
            if number % BATCH_SIZE == 0 {
                pipelines.push(Pipeline::BROKEN[number / BATCH_SIZE % Pipeline::BROKEN.len()]);
            }
        }
        random.shuffle(&mut pipelines);
        let free_users = Arc::new(Semaphore::new(users));
        let mut tasks = JoinSet::new();
        for (number, pipeline) in pipelines.into_iter().enumerate() {
            let permit = Arc::clone(&free_users).acquire_owned().await;
            // A cluster prefers the agent that has the files, so half of the runs force a move.
            let mut agents: Vec<String> =
                self.machines.iter().map(|machine| machine.name.clone()).collect();
            random.shuffle(&mut agents);
            agents.truncate(if random.below(2) == 0 { agents.len() } else { 0 });
            let schedule = Arc::clone(self);
            tasks.spawn(async move {
                let _permit = permit;
                let name = format!("{}-{number}", pipeline.name());
                schedule.run_pipeline(pipeline, name, &agents, &CancellationToken::new()).await
            });
            while let Some(result) = tasks.try_join_next() {
                result.map_err(|error| error.to_string())??;
            }
        }
        join_all(tasks).await
    }

    async fn run_pipeline(
        &self,
        pipeline: Pipeline,
        name: String,
        agents: &[String],
        test_started: &CancellationToken,
    ) -> Result<(), Failure> {
        let run = self.user.run(pipeline, name, agents, test_started).await?;
        let mut verdict = lock(&self.verdict);
        if let Some(violation) = verdict.add_run(&run) {
            self.print(&format!("VIOLATION {violation}"));
        }
        if !pipeline.is_broken() && verdict.correct_runs().is_multiple_of(BATCH_SIZE) {
            self.print(&verdict.summarize());
        }
        self.progress.send_replace(verdict.correct_runs());
        Ok(())
    }

    /// Injects faults into the machines of agents until all runs have ended.
    pub async fn break_machines(self: &Arc<Self>, mut random: Random) -> Result<(), Failure> {
        let mut faults = Fault::OF_MACHINES;
        random.shuffle(&mut faults);
        let mut tests = JoinSet::new();
        for (number, fault) in faults.into_iter().cycle().enumerate() {
            let next = *self.progress.borrow() + RUNS_BETWEEN_MACHINE_FAULTS;
            if !self.wait_for_runs(next).await {
                break;
            }
            let is_suitable =
                |machine: &&Machine| fault == Fault::FullDisk || machine.docker.is_some();
            let machines: Vec<&Machine> = self.machines.iter().filter(is_suitable).collect();
            let machine = *random.pick(&machines);
            if fault != Fault::FullDisk {
                // Docker fails during a test that would report success if it were stopped.
                let test_started = CancellationToken::new();
                let (schedule, agents) = (Arc::clone(self), [machine.name.clone()]);
                let started = test_started.clone();
                tests.spawn(async move {
                    let _guard = started.drop_guard_ref();
                    let name = format!("interrupted-test-{number}");
                    schedule.run_pipeline(Pipeline::TrappingTest, name, &agents, &started).await
                });
                test_started.cancelled().await;
            }
            self.print(&format!("{} on {}", fault.description(), machine.name));
            break_machine(fault, machine, &mut random).await?;
            lock(&self.verdict).add_fault(fault);
        }
        join_all(tests).await
    }

    /// Injects faults into the store, spread evenly over the runs of the test.
    pub async fn break_store(
        &self,
        store: &Arc<Mutex<SeaweedFs>>,
        mut random: Random,
    ) -> Result<(), Failure> {
        let mut kinds = Fault::OF_STORE;
        random.shuffle(&mut kinds);
        let mut faults: Vec<Fault> = kinds.into_iter().cycle().take(STORE_FAULTS).collect();
        if self.expected_faults().contains(&Fault::StoreOutage) {
            faults.insert(random.among(kinds.len()), Fault::StoreOutage);
        }
        let distance = self.runs / (faults.len() + 1);
        for (index, fault) in faults.into_iter().enumerate() {
            if !self.wait_for_runs((index + 1) * distance).await {
                break;
            }
            self.print(fault.description());
            if break_store(fault, store, &mut random).await? {
                lock(&self.verdict).add_fault(fault);
            }
            self.print("the store works again");
        }
        Ok(())
    }

    /// Waits until this number of correct runs has ended. Returns false if all of them have.
    async fn wait_for_runs(&self, number: usize) -> bool {
        let mut progress = self.progress.subscribe();
        let ended = progress.wait_for(|ended| *ended >= number.min(self.runs)).await;
        ended.is_ok_and(|ended| *ended < self.runs)
    }

    fn print(&self, message: &str) {
        let seconds = self.start.elapsed().as_secs();
        println!("[{}:{:02}] {message}", seconds / 60, seconds % 60);
    }
}

async fn join_all(mut tasks: JoinSet<Result<(), Failure>>) -> Result<(), Failure> {
    while let Some(result) = tasks.join_next().await {
        result.map_err(|error| error.to_string())??;
    }
    Ok(())
}
