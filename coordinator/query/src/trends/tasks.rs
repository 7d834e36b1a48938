//! Finds the tasks of a pipeline that have become slower.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tenon_engine::RunId;
use tenon_proto::control::v1::TaskTrend;

use super::{SampledRun, percentile};

/// Maximum number of runs from which the earlier or the recent duration of a task is computed.
const MAX_WINDOW_RUNS: usize = 10;
/// Minimum number of successful runs of a task before its durations are compared.
const MIN_RUNS: usize = 4;
/// Minimum relative increase of its duration for which a task counts as slower.
const MIN_INCREASE_PERCENT: i64 = 20;
/// Minimum absolute increase of its duration for which a task counts as slower.
const MIN_INCREASE_MS: i64 = 1000;

/// Compares the durations of each task in the oldest and the newest runs. Tasks that count as
/// slower come first, and larger increases come before smaller ones.
pub(super) fn task_trends(mut samples: Vec<&SampledRun>) -> Vec<TaskTrend> {
    samples.sort_unstable_by_key(|sample| sample.id);
    let mut durations: BTreeMap<&str, Vec<(i64, RunId)>> = BTreeMap::new();
    for sample in samples {
        for (task, duration) in successful_durations(sample) {
            durations.entry(task).or_default().push((duration, sample.id));
        }
    }
    let mut trends: Vec<TaskTrend> =
        durations.iter_mut().filter_map(|(task, runs)| task_trend(task, runs)).collect();
    let increase = |trend: &TaskTrend| trend.earlier_ms.map(|earlier| trend.recent_ms - earlier);
    trends.sort_by_key(|trend| Reverse((trend.slower, increase(trend))));
    trends
}

/// Returns the duration of each task that succeeded in a run. For a task with a matrix, returns the
/// duration of the slowest successful combination.
fn successful_durations(sample: &SampledRun) -> BTreeMap<&str, i64> {
    let mut durations = BTreeMap::new();
    for task in sample.tasks.iter().filter(|task| task.status == "succeeded") {
        let longest = durations.entry(task.task.as_str()).or_insert(0);
        *longest = task.duration_ms.unwrap_or_default().max(*longest);
    }
    durations
}

/// Computes the trend of a task from its durations, which are sorted from the oldest run to the
/// newest.
fn task_trend(name: &str, durations: &mut [(i64, RunId)]) -> Option<TaskTrend> {
    let count = durations.len();
    let has_enough_runs = count >= MIN_RUNS;
    let window = if has_enough_runs { MAX_WINDOW_RUNS.min(count / 2) } else { count };
    let (recent_ms, recent_run) = percentile(&mut durations[count - window..], 50)?;
    let earlier = percentile(&mut durations[..window], 50).filter(|_| has_enough_runs);
    let slower = earlier.is_some_and(|(earlier_ms, _)| {
        recent_ms - earlier_ms >= MIN_INCREASE_MS.max(earlier_ms * MIN_INCREASE_PERCENT / 100)
    });
    Some(TaskTrend {
        name: name.to_owned(),
        earlier_ms: earlier.map(|(duration, _)| duration),
        earlier_run: earlier.map(|(_, run)| run.to_string()),
        recent_ms,
        recent_run: recent_run.to_string(),
        slower,
    })
}
