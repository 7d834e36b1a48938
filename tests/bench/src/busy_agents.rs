//! Kills the leader of 1,000 simulated agents, each of which executes four tasks that print a line
//! per second. Checks the leases and events, and measures how long new tasks wait.
//!
//! Runs arrive at a fixed rate, whether or not the cluster keeps up. Each agent has a fifth slot, so
//! that tasks do not wait for room.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Instant;

use serde_json::Value;
use tenon_client::{Access, Client};
use tenon_proto::control::v1::SubscribeRequest;
use tokio::task::JoinSet;
use tokio::time::{Duration, interval, sleep, timeout};

use crate::Result;
use crate::agent::{Fleet, Work};
use crate::cluster::{Cluster, PATIENCE};
use crate::connected::{allow_many_files, wait_for_agents};
use crate::figure::{Figure, Goal, quantile};
use crate::load::{STEP, submit_request, task_run};
use crate::setting::Setting;

const BUSY_SLOTS: u32 = 4;

/// What a subscriber has received of one run.
#[derive(Default)]
struct ObservedRun {
    started: Option<Instant>,
    events: u64,
    last_run_seq: u64,
    lines: u64,
    moves: u64,
    has_succeeded: bool,
}

pub async fn measure(setting: &Setting) -> Result<Vec<Figure>> {
    allow_many_files()?;
    let (agents, task_seconds) = (setting.scale(1_000), setting.count(60, 5) as u32);
    let mut cluster = Cluster::start(setting, "agents", 3).await?;
    let work = Work { steps: &[STEP], seconds: task_seconds };
    let fleet =
        Fleet::with_work(&cluster.urls(), vec![Access::default(); agents], BUSY_SLOTS + 1, work);
    wait_for_agents(&cluster, cluster.leader().await?, agents).await?;

    // The slots fill during the first period. The period after the kill is longer than a lease.
    let period = Duration::from_secs(task_seconds.into());
    let runs_per_period = agents as u32 * BUSY_SLOTS;
    let count = 5 * runs_per_period as usize / 2;
    let (submitter, subscriber) = (cluster.client()?, cluster.client()?);
    let replace_leader = async {
        sleep(period).await;
        let leader = cluster.leader().await?;
        let follower = (leader + 1) % cluster.size();
        let before = [cluster.processor_time(leader)?, cluster.processor_time(follower)?];
        sleep(period / 2).await;
        let after = [cluster.processor_time(leader)?, cluster.processor_time(follower)?];
        let cores = [0, 1].map(|index| (after[index] - before[index]) / (period / 2).as_secs_f64());
        let killed = Instant::now();
        cluster.kill(leader);
        cluster.leader().await?;
        Ok((killed..Instant::now(), cores))
    };
    let (submitted, observed, (election, [leader_cores, follower_cores])) = tokio::try_join!(
        submit_steadily(submitter, count, period / runs_per_period),
        observe(subscriber, count),
        replace_leader,
    )?;

    let (mut lost_events, mut moves, mut failed) = (0, 0, 0);
    let unseen = ObservedRun::default();
    for run in submitted.keys().map(|id| observed.get(id).unwrap_or(&unseen)) {
        let lines = run.lines.abs_diff(task_seconds.into());
        lost_events += lines.max(run.events.abs_diff(run.last_run_seq));
        moves += run.moves;
        failed += u64::from(!run.has_succeeded);
    }
    let delay = |share| quantile(find_delays(&submitted, &observed, &election), share);
    let figure = |name: &str, value, unit, goal| {
        Figure::new(format!("{agents} busy agents, leader killed: {name}"), value, unit, goal)
    };
    let none = Goal::AtMost(0.0);
    Ok(vec![
        figure("leader's processor time per second", leader_cores, "s", Goal::None)
            .beside("a follower's", follower_cores),
        figure("expired leases", fleet.board().expired_leases() as f64, "", none),
        figure("moved tasks", moves as f64, "", none),
        figure("lost or repeated events", lost_events as f64, "", none),
        figure("runs without success", failed as f64, "", none),
        figure("election", (election.end - election.start).as_secs_f64(), "s", Goal::None),
        figure(
            "submit → step-start outside the election, p99",
            delay(0.99),
            "s",
            Goal::AtMost(1.0),
        )
        .beside("median", delay(0.5)),
    ])
}

/// Submits a run after each `pause`. Returns the time of each submission by the ID of its run.
async fn submit_steadily(
    client: Client,
    count: usize,
    pause: Duration,
) -> Result<HashMap<String, Instant>> {
    let (mut ticks, mut requests) = (interval(pause), JoinSet::new());
    for number in 0..count {
        let (due, client) = (ticks.tick().await.into_std(), client.clone());
        requests.spawn(async move {
            let response = client.submit(submit_request(task_run(&format!("busy-{number}")))).await;
            let response = response.map_err(|error| format!("submit a run: {error}"))?;
            Ok((response.run.unwrap_or_default().id, due))
        });
    }
    requests.join_all().await.into_iter().collect()
}

/// Follows all events until `count` runs have ended, or until no more events arrive.
async fn observe(client: Client, count: usize) -> Result<HashMap<String, ObservedRun>> {
    let mut events = client.events(SubscribeRequest { follow: true, ..Default::default() });
    let (mut runs, mut ended) = (HashMap::<String, ObservedRun>::new(), 0);
    while ended < count {
        let Ok(batch) = timeout(PATIENCE, events.next()).await else { break };
        let batch = batch.map_err(|error| format!("follow the events: {error}"))?;
        let arrived = Instant::now();
        for line in batch.ok_or("the subscription ended")?.lines {
            let event: Value = serde_json::from_slice(&line).map_err(|error| error.to_string())?;
            let Some(id) = event["runId"].as_str() else { continue };
            let run = runs.entry(id.to_owned()).or_default();
            run.events += 1;
            run.last_run_seq = event["runSeq"].as_u64().unwrap_or(0);
            match event["kind"].as_str() {
                Some("step-start") => run.started = run.started.or(Some(arrived)),
                Some("step-log") => run.lines += 1,
                Some("task-lost") => run.moves += 1,
                Some("run-end") => {
                    run.has_succeeded = event["status"] == "succeeded";
                    ended += 1;
                }
                _ => {}
            }
        }
    }
    Ok(runs)
}

/// Returns how many seconds each task has waited, unless it has waited during the election.
fn find_delays(
    submitted: &HashMap<String, Instant>,
    observed: &HashMap<String, ObservedRun>,
    election: &Range<Instant>,
) -> Vec<f64> {
    let delay = |(id, submitted): (&String, &Instant)| {
        let Some(started) = observed.get(id).and_then(|run| run.started) else {
            return Some(f64::INFINITY);
        };
        let is_outside = started < election.start || *submitted > election.end;
        is_outside.then(|| started.duration_since(*submitted).as_secs_f64())
    };
    submitted.iter().filter_map(delay).collect()
}
