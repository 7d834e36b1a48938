//! Computes the weekly statistics of a pipeline.
//!
//! Success rates and durations come from the index, and include all runs. Waiting times and task
//! durations are only available in the events of a run, so they come from a sample of the runs.

mod selection;
mod tasks;

use tenon_engine::{RunId, Time};
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{TaskTrend, WeekStatistics};

use crate::index::{EndedRun, RunResult};
use crate::run_facts::created;
use crate::task_outcomes::{TaskOutcome, total_wait_ms};
pub use selection::{choose_pipeline, to_key, to_selector};

/// Default number of weeks in the statistics.
const DEFAULT_WEEKS: u32 = 8;
/// Maximum number of weeks in the statistics.
const MAX_WEEKS: u32 = 53;
/// Maximum number of runs in each week whose events are read.
const SAMPLES_PER_WEEK: usize = 20;

pub(crate) const DAY_MS: i64 = 24 * 3600 * 1000;
pub(crate) const WEEK_MS: i64 = 7 * DAY_MS;
/// The start of the first Monday after the Unix epoch, in milliseconds.
pub(crate) const FIRST_MONDAY_MS: i64 = 4 * DAY_MS;

/// Collects the runs of one pipeline by calendar week.
#[derive(Debug)]
pub struct WeeklyRuns {
    /// The weeks, oldest first.
    weeks: Vec<Week>,
}

#[derive(Debug)]
struct Week {
    start: Time,
    /// The ended runs that were submitted in this week, newest first.
    runs: Vec<EndedRun>,
    samples: Vec<SampledRun>,
}

/// A run whose events were read.
#[derive(Debug)]
struct SampledRun {
    id: RunId,
    wait_ms: i64,
    tasks: Vec<TaskOutcome>,
}

impl WeeklyRuns {
    /// Creates `count` empty weeks, of which the last one contains `now`. Fails if `count` is
    /// outside the supported range.
    pub fn new(now: Time, count: Option<u32>) -> Result<WeeklyRuns> {
        let count = count.unwrap_or(DEFAULT_WEEKS);
        if !(1..=MAX_WEEKS).contains(&count) {
            let message = format!("the number of weeks must be from 1 to {MAX_WEEKS}, not {count}");
            return Err(Fault::new(codes::INVALID_WEEKS, message).field("weeks"));
        }
        let monday = now.0 - (now.0 - FIRST_MONDAY_MS).rem_euclid(WEEK_MS);
        let week = |age: u32| Week {
            start: Time(monday - i64::from(age) * WEEK_MS),
            runs: Vec::new(),
            samples: Vec::new(),
        };
        Ok(WeeklyRuns { weeks: (0..count).rev().map(week).collect() })
    }

    /// Adds runs, which must be sorted from the newest to the oldest. Stops at the first run that
    /// is older than the first week.
    pub fn add_runs(&mut self, runs: impl Iterator<Item = EndedRun>) {
        for run in runs {
            let Some(week) = self.week_of(run.id) else { break };
            week.runs.push(run);
        }
    }

    /// Returns the runs whose events should be read, spread evenly over each week.
    ///
    /// Consecutive runs in the list belong to different weeks. All weeks therefore have samples
    /// even if the caller only has time for the beginning of the list.
    pub fn choose_samples(&self) -> Vec<EndedRun> {
        let by_week: Vec<Vec<EndedRun>> = self.weeks.iter().map(Week::choose_samples).collect();
        let round = |number| by_week.iter().filter_map(move |runs| runs.get(number).copied());
        (0..SAMPLES_PER_WEEK).flat_map(round).collect()
    }

    /// Adds the task outcomes of a run that [`WeeklyRuns::choose_samples`] returned.
    pub fn add_sample(&mut self, run: &EndedRun, mut tasks: Vec<TaskOutcome>) {
        // Trends do not use results, which can be large.
        tasks.iter_mut().for_each(|task| task.results.clear());
        let wait_ms = (run.started - created(run.id).0).max(0) + total_wait_ms(&tasks);
        if let Some(week) = self.week_of(run.id) {
            week.samples.push(SampledRun { id: run.id, wait_ms, tasks });
        }
    }

    /// Returns the statistics of each week, oldest first.
    pub fn statistics(&self) -> Vec<WeekStatistics> {
        self.weeks.iter().map(Week::statistics).collect()
    }

    /// Returns how the duration of each task has changed, with the largest increase first.
    pub fn task_trends(&self) -> Vec<TaskTrend> {
        tasks::task_trends(self.weeks.iter().flat_map(|week| &week.samples).collect())
    }

    fn week_of(&mut self, run: RunId) -> Option<&mut Week> {
        self.weeks.iter_mut().rev().find(|week| week.start <= created(run))
    }
}

impl Week {
    fn choose_samples(&self) -> Vec<EndedRun> {
        let runs: Vec<&EndedRun> =
            self.runs.iter().filter(|run| run.result != RunResult::Cancelled).collect();
        let count = runs.len().min(SAMPLES_PER_WEEK);
        (0..count).map(|number| *runs[number * runs.len() / count]).collect()
    }

    fn statistics(&self) -> WeekStatistics {
        let with_result = |result| self.runs.iter().filter(move |run| run.result == result);
        let count = |result| with_result(result).count() as u32;
        let (succeeded, failed) = (count(RunResult::Succeeded), count(RunResult::Failed));
        let mut durations: Vec<i64> =
            with_result(RunResult::Succeeded).map(|run| (run.ended - run.started).max(0)).collect();
        let mut waits: Vec<i64> = self.samples.iter().map(|sample| sample.wait_ms).collect();
        let start = self.start.to_seconds_string();
        WeekStatistics {
            start: start.split('T').next().unwrap_or_default().to_owned(),
            succeeded,
            failed,
            cancelled: count(RunResult::Cancelled),
            success_rate: (succeeded + failed > 0)
                .then(|| f64::from(succeeded) / f64::from(succeeded + failed)),
            median_duration_ms: percentile(&mut durations, 50),
            p90_duration_ms: percentile(&mut durations, 90),
            median_wait_ms: percentile(&mut waits, 50),
            sampled_runs: self.samples.len() as u32,
        }
    }
}

/// Returns the smallest value that is at least as large as `percent` percent of all values, or
/// `None` if there are no values. Changes the order of the values.
fn percentile<T: Copy + Ord>(values: &mut [T], percent: usize) -> Option<T> {
    let position = (values.len() * percent).div_ceil(100).checked_sub(1)?;
    Some(*values.select_nth_unstable(position).1)
}

#[cfg(test)]
mod tests;
