//! Measures whether the memory of coordinators grows with the number of runs that they have
//! executed, if their retention keeps only a few hundred.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use crate::Result;
use crate::agent::Fleet;
use crate::cluster::{Cluster, PATIENCE};
use crate::figure::{Figure, Goal, median};
use crate::load::{Load, task_run};
use crate::setting::Setting;

/// The benchmark executes the runs of many days in minutes. With the default interval of five
/// minutes between deletions, a coordinator would store far more than 600 runs.
const OPTIONS: [&str; 4] = ["--keep-runs", "600", "--tidy-ms", "1000"];
/// The number of runs that are in progress at the same time.
const CONCURRENT_RUNS: usize = 32;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// The number of equal periods into which the runs are divided. The first and the last are compared.
const PERIODS: usize = 10;

pub async fn measure(setting: &Setting) -> Result<Vec<Figure>> {
    let cluster = Cluster::start_with(setting, "growth", 1, &OPTIONS).await?;
    let period = setting.scale(100_000).div_ceil(PERIODS);
    let total = period * PERIODS;
    let fleet = Fleet::start(&cluster.urls(), 2, 64);
    let (client, board) = (cluster.client()?, fleet.board());
    let manifest = |number| task_run(&format!("short-{number}"));
    let mut load = Load::start(&client, board, CONCURRENT_RUNS, CONCURRENT_RUNS, total, manifest);
    let mut memory = Vec::new();
    for end in (period..=total).step_by(period) {
        // The memory rises and falls with each deletion and each write of the state, so a single
        // sample says little. The median covers the last fifth of the period.
        let mut samples = Vec::new();
        let mut progress = (board.runs(), Instant::now());
        while samples.is_empty() || progress.0 < end {
            sleep(SAMPLE_INTERVAL).await;
            if let Some(failure) = load.failure() {
                return Err(failure);
            }
            if board.runs() > progress.0 {
                progress = (board.runs(), Instant::now());
            } else if progress.1.elapsed() > PATIENCE {
                return Err(format!("only {} of {total} runs have ended", progress.0));
            }
            if progress.0 >= end - period / 5 {
                samples.push((cluster.resident(0)?, cluster.anonymous(0)?));
            }
        }
        let (resident, anonymous) = samples.into_iter().unzip();
        let (resident, anonymous) = (median(resident), median(anonymous));
        eprintln!("{end} runs: {resident:.1} MB, of which {anonymous:.1} MB are anonymous");
        memory.push([resident, anonymous]);
    }
    // The pages of the program do not grow, so they make the growth of the total look smaller.
    let compare = |(index, kind): (usize, &str)| {
        let (first, last) = (memory[0][index], memory[PERIODS - 1][index]);
        let name = |runs| format!("{kind} memory after {runs} runs, of which 600 are kept");
        [
            Figure::new(name(period), first, "MB", Goal::None),
            Figure::new(name(total), last, "MB", Goal::AtMost(first * 1.1)),
        ]
    };
    Ok(["resident", "anonymous"].into_iter().enumerate().flat_map(compare).collect())
}
