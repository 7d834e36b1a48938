//! Benchmarks of clusters with real coordinator processes on the loopback interface. The suite
//! `control-plane` uses simulated agents, and `fleet` also uses real ones. `cargo xtask bench
//! SUITE` runs this program, which prints each result as one line of JSON.
//!
//! Other programs are measured in the same run and on the same disk. Random seeds are fixed. A
//! missed goal is reported, but is not an error.

#![forbid(unsafe_code)]

mod agent;
mod artifacts;
mod backlog;
mod busy_agents;
mod cached;
mod churn;
mod cluster;
mod connected;
mod deliveries;
mod etcd;
mod events;
mod failover;
mod figure;
mod files;
mod followers;
mod footprint;
mod git_server;
mod growth;
mod http;
mod journal;
mod latency;
mod lean;
mod lines;
mod load;
mod logs;
mod merge;
mod neighbour;
mod next_commit;
mod objects;
mod output;
mod past;
mod process;
mod project;
mod proposals;
mod real;
mod secured;
mod setting;
mod spread;
mod start;
mod tasks;
mod watch;

use std::process::ExitCode;

use figure::Figure;
use mimalloc::MiMalloc;
use setting::Setting;

/// A fast allocator, so that the clients take little CPU time from the coordinators.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// An error message for the user.
type Failure = String;
type Result<T, E = Failure> = std::result::Result<T, E>;

/// The names of the benchmarks in each suite, in the order in which they run.
const SUITES: [(&str, &[&str]); 2] = [
    (
        "control-plane",
        &[
            "journal",
            "proposals",
            "tasks",
            "latency",
            "deliveries",
            "cached",
            "followers",
            "failover",
            "footprint",
            "growth",
            "objects",
            "artifacts",
            "past",
            "logs",
            "events",
        ],
    ),
    (
        "fleet",
        &[
            "start",
            "lines",
            "output",
            "connected",
            "secured",
            "churn",
            "files",
            "jobs",
            "readers",
            "writers",
            "commit",
            "merge",
            "backlog",
            "neighbour",
            "agents",
        ],
    ),
];

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    let mut arguments = std::env::args().skip(1).peekable();
    if arguments.next_if_eq(merge::SUBCOMMAND).is_some() {
        return merge::merge_and_print(arguments);
    }
    let setting = Setting::of_arguments(arguments)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| format!("cannot start: {error}"))?;
    runtime.block_on(measure(&setting))
}

async fn measure(setting: &Setting) -> Result<()> {
    for name in setting.names() {
        eprintln!("==> {name}");
        let figures: Vec<Figure> = match *name {
            "journal" => journal::measure(setting)?,
            "proposals" => proposals::measure(setting).await?,
            "tasks" => tasks::measure(setting).await?,
            "latency" => latency::measure(setting).await?,
            "deliveries" => deliveries::measure(setting).await?,
            "cached" => cached::measure(setting).await?,
            "followers" => followers::measure(setting).await?,
            "failover" => failover::measure(setting).await?,
            "footprint" => footprint::measure(setting).await?,
            "growth" => growth::measure(setting).await?,
            "objects" => objects::measure(setting).await?,
            "artifacts" => artifacts::measure(setting).await?,
            "past" => past::measure(setting).await?,
            "logs" => logs::measure(setting).await?,
            "events" => events::measure(setting).await?,
            "start" => start::measure(setting).await?,
            "lines" => lines::measure(setting).await?,
            "output" => output::measure(setting).await?,
            "churn" => churn::measure(setting).await?,
            "connected" => connected::measure(setting).await?,
            "files" => files::measure(setting).await?,
            "jobs" => spread::measure_jobs(setting).await?,
            "readers" => spread::measure_readers(setting).await?,
            "writers" => spread::measure_writers(setting).await?,
            "commit" => next_commit::measure(setting).await?,
            "merge" => merge::measure(setting)?,
            "backlog" => backlog::measure(setting).await?,
            "neighbour" => neighbour::measure(setting).await?,
            "agents" => busy_agents::measure(setting).await?,
            _ => secured::measure(setting).await?,
        };
        figures.iter().for_each(Figure::print);
    }
    setting.clean()
}
