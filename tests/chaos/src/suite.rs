//! Runs a complete chaos test, from starting the cluster to the last check.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tenon_client::{Client, Options as ClientOptions};
use tenon_proto::control::v1::GetRunRequest;
use tokio::signal::unix::{SignalKind, signal};

use crate::agent_faults::AgentHarm;
use crate::faults::Harm;
use crate::fleet::{Fleet, HEALING};
use crate::kinds::kinds;
use crate::listeners::Listeners;
use crate::placements::{self, Placements};
use crate::random::Random;
use crate::users::{UserRequest, Users};
use crate::{Backend, Failure, around, fence, infrastructure};

/// The number of agents in most tests.
const AGENTS: usize = 3;

/// The options of a chaos test.
#[derive(Clone, Debug)]
pub struct Options {
    /// The kind of test to run.
    pub work: Work,
    /// The seed that determines the injected faults. Their effects can still differ, because they
    /// depend on the timing.
    pub seed: u64,
    /// The backend with which agents run steps.
    pub backend: Backend,
    /// The number of simulated users. Each one submits one run after the other.
    pub users: usize,
    /// The path of the tested program `tenon`.
    pub binary: PathBuf,
    /// Whether to keep logs and data even if the test succeeds.
    pub keep: bool,
}

/// The kind of a chaos test.
#[derive(Clone, Debug)]
pub enum Work {
    /// Injects all kinds of faults while users submit runs.
    Harm {
        /// The number of leaders to kill.
        kills: usize,
        /// The number of faults to inject into agents.
        agents: usize,
    },
    /// Breaks Docker, the disks of agents and the object store during this number of correct runs.
    Infrastructure(usize),
    /// Disconnects agents this number of times, while steps write to a shared file.
    Partitions(usize),
    /// Injects all kinds of faults while a command uses the cluster.
    Around {
        /// The command and its arguments. The environment variable `TENON_SERVER` contains the URLs
        /// of the cluster.
        command: Vec<String>,
        /// Whether to run the command without any faults.
        calm: bool,
    },
}

/// The result of a chaos test.
#[derive(Debug, Default)]
pub struct Outcome {
    /// A summary of what the test has done.
    pub done: String,
    /// Acknowledged runs, events and written lines that were lost.
    pub lost: Vec<String>,
    /// Runs and tasks that were executed twice.
    pub doubled: Vec<String>,
    /// Differences between the events of two nodes, or of one node at different times.
    pub diverged: Vec<String>,
    /// All other problems, such as runs that do not end, processes that have crashed, or data that
    /// was not removed.
    pub faults: Vec<String>,
    /// The directory with logs and data, if it was kept.
    pub kept: Option<PathBuf>,
}

impl Outcome {
    /// Returns whether the test has found no problems.
    pub fn is_good(&self) -> bool {
        [&self.lost, &self.doubled, &self.diverged, &self.faults].iter().all(|list| list.is_empty())
    }
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            out,
            "{}, {} lost, {} doubled, {} diverged",
            self.done,
            self.lost.len(),
            self.doubled.len(),
            self.diverged.len()
        )
    }
}

/// Runs a chaos test. Returns an error if the cluster cannot be started.
pub fn run(options: &Options) -> Result<Outcome, Failure> {
    let dir = tempfile::Builder::new()
        .prefix("tenon-chaos-")
        .tempdir()
        .map_err(|error| format!("no directory for logs: {error}"))?;
    println!("seed {}, logs in {}", options.seed, dir.path().display());
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(|error| error.to_string())?;
    let mut outcome = Outcome::default();
    let mut began = false;
    // An interruption is handled like a failure, so that all processes are stopped.
    let result = runtime.block_on(async {
        tokio::select! {
            result = attempt(options, dir.path(), &mut outcome, &mut began) => result,
            _ = tokio::signal::ctrl_c() => Err("interrupted".to_owned()),
            () = terminated() => Err("told to end".to_owned()),
        }
    });
    drop(runtime);
    // The test of the infrastructure has removed its daemons, with their containers.
    if options.backend == Backend::Docker && !matches!(options.work, Work::Infrastructure(_)) {
        placements::clean_up(dir.path());
    }
    if let Err(error) = result {
        if !began {
            return Err(error);
        }
        outcome.faults.push(error);
    }
    if options.keep || !outcome.is_good() {
        outcome.kept = Some(dir.keep());
    }
    Ok(outcome)
}

/// Waits until this process receives SIGTERM.
async fn terminated() {
    match signal(SignalKind::terminate()) {
        Ok(mut terminate) => {
            terminate.recv().await;
        }
        // Without a handler, the signal ends the process.
        Err(_) => std::future::pending().await,
    }
}

async fn attempt(
    options: &Options,
    dir: &Path,
    outcome: &mut Outcome,
    began: &mut bool,
) -> Result<(), Failure> {
    let mut start_fleet =
        async |agents| Fleet::start(options, dir, agents).await.inspect(|_| *began = true);
    match &options.work {
        Work::Harm { kills, agents } => {
            harm(options, (*kills, *agents), start_fleet(AGENTS).await?, dir, outcome).await
        }
        Work::Infrastructure(runs) => {
            infrastructure::run(options, *runs, dir, outcome, began).await
        }
        Work::Partitions(count) => {
            let fleet = start_fleet(fence::AGENTS).await?;
            fence::partitions(options, *count, fleet, dir, outcome).await
        }
        Work::Around { command, calm } => {
            let fleet = start_fleet(AGENTS).await?;
            around::around(options, command, *calm, fleet, dir, outcome).await
        }
    }
}

/// Injects faults into coordinators and agents while users submit runs, and checks the result.
async fn harm(
    options: &Options,
    (kills, faults): (usize, usize),
    mut fleet: Fleet,
    dir: &Path,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let mut random = Random::new(options.seed);
    let placements = Placements::record(options.backend, dir)?;
    let (urls, marks) = (fleet.urls.clone(), placements.marks());
    let mut listeners = Listeners::start(&options.binary, &fleet, dir).await?;
    let users = Users::start(options.users, &urls, kinds(options.backend), marks, &mut random);
    let (mut harm, mut agent_harm) = (Harm::default(), AgentHarm::default());
    let mut other = Random::new(random.bits());
    let harmed = async {
        tokio::try_join!(
            harm.until(kills, &mut fleet.processes, &users, &mut random),
            agent_harm.until(faults, &mut fleet.agents, &mut other),
        )
    };
    let harmed = tokio::select! {
        harmed = harmed => harmed.map(|_| ()),
        ended = listeners.for_ever(options.seed) => ended,
    };
    println!("{harm}; {}; {agent_harm}; {listeners}; healing", gaps(&mut harm.gaps));
    let faults =
        format!("{} kills, {} faults of agents, {listeners}", harm.kills, agent_harm.count());
    let done = |runs: usize| format!("{faults}, {runs} runs");
    outcome.done = done(users.acknowledged());
    harmed?;
    listeners.heal().await?;
    fleet.heal().await?;
    let (asked, faults) = users.finish(HEALING).await;
    outcome.faults.extend(faults);
    let runs = asked.iter().filter(|asked| asked.run.is_some()).count();
    outcome.done = done(runs);
    println!("{runs} runs were accepted; comparing");

    ask_again(&urls, &asked, outcome).await?;
    let mut read = fleet.compare(outcome).await?;
    outcome.lost.extend(read.compare(&asked));
    outcome.doubled.append(&mut read.doubled);
    outcome.faults.append(&mut read.faults);
    println!(
        "{} runs in the event log, {} placements were lost, {} runs given up for that",
        read.runs(),
        read.losses(),
        read.given_up
    );
    listeners.compare(&dir.join("c1.events"), outcome).await?;
    let found = placements.finish(dir, &read.lost)?;
    println!("{} placements or steps began, by what is seen without a coordinator", found.began);
    outcome.doubled.extend(found.doubled);
    fleet.end(outcome).await
}

/// Requests the status of each acknowledged run, and submits it again with the same idempotency
/// key.
async fn ask_again(
    urls: &[String],
    asked: &[UserRequest],
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let clients = urls.iter().map(|url| {
        let deadline = Duration::from_secs(30);
        let options = ClientOptions { deadline, ..ClientOptions::default() };
        Client::new(&[url], options).map_err(|error| error.to_string())
    });
    let clients = clients.collect::<Result<Vec<_>, _>>()?;
    for (index, asked) in asked.iter().enumerate() {
        let Some(run) = &asked.run else { continue };
        let client = &clients[index % clients.len()];
        match client.get_run(GetRunRequest { id: run.clone() }).await {
            Ok(_) => {}
            Err(error) if error.code().starts_with("not-found/") => {
                outcome.lost.push(format!("{} ({run}): {error}", asked.name));
            }
            Err(error) => outcome.faults.push(format!("{} ({run}): {error}", asked.name)),
        }
        match client.submit(asked.request.clone()).await {
            Ok(answer) => {
                let again = answer.run.unwrap_or_default().id;
                if again != *run || !answer.replayed {
                    outcome.doubled.push(format!("{} is {run}, and again {again}", asked.name));
                }
            }
            Err(error) => outcome.faults.push(format!("{} again: {error}", asked.name)),
        }
    }
    Ok(())
}

/// Describes how long the cluster had no leader.
fn gaps(gaps: &mut [u64]) -> String {
    gaps.sort_unstable();
    let at =
        |percent: usize| gaps.get((gaps.len() * percent / 100).min(gaps.len().saturating_sub(1)));
    match (at(50), at(99)) {
        (Some(half), Some(most)) => {
            format!("a new leader after {half} ms (half of the kills), {most} ms (99 of 100)")
        }
        _ => "no leader was replaced".to_owned(),
    }
}
