//! Adds up the time that the runs of each namespace have spent on agents, by day or week.
//!
//! A run counts for the period in which it ended, so that a new run never changes an earlier period.

use std::collections::BTreeMap;

use tenon_engine::Time;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::{GetUsageResponse, NamespaceUsage};

use crate::trends::{DAY_MS, FIRST_MONDAY_MS, WEEK_MS};

/// Default number of periods in a report.
const DEFAULT_PERIODS: u32 = 7;
/// Maximum number of periods in a report.
const MAX_PERIODS: u32 = 100;

/// The usage of an ended run.
#[derive(Clone, Copy, Debug)]
pub struct UsageSample<'a> {
    pub namespace: &'a str,
    pub ended: Time,
    /// The run's time on agents in milliseconds, or `None` if it was not measured.
    pub agent_ms: Option<u64>,
}

/// Consecutive days or weeks in UTC. Weeks begin on Monday.
#[derive(Clone, Copy, Debug)]
pub struct UsagePeriods {
    first_start_ms: i64,
    length_ms: i64,
    count: i64,
}

impl UsagePeriods {
    /// Creates `count` periods, of which the last one contains `now`. `period` is `day`, `week`, or
    /// empty for days.
    pub fn new(now: Time, period: &str, count: Option<u32>) -> Result<UsagePeriods> {
        let length_ms = match period {
            "" | "day" => DAY_MS,
            "week" => WEEK_MS,
            _ => {
                let message = "the period must be day or week";
                return Err(Fault::new(codes::INVALID_PERIOD, message).field("period"));
            }
        };
        let count = i64::from(count.unwrap_or(DEFAULT_PERIODS));
        if !(1..=i64::from(MAX_PERIODS)).contains(&count) {
            let message =
                format!("the number of days or weeks must be from 1 to {MAX_PERIODS}, not {count}");
            return Err(Fault::new(codes::INVALID_PERIOD, message).field("count"));
        }
        let last_start_ms = now.0 - (now.0 - FIRST_MONDAY_MS).rem_euclid(length_ms);
        let first_start_ms = last_start_ms - (count - 1) * length_ms;
        Ok(UsagePeriods { first_start_ms, length_ms, count })
    }

    /// Returns the usage of each namespace in each period in which one of its runs has ended.
    pub fn add_up<'a>(self, samples: impl Iterator<Item = UsageSample<'a>>) -> GetUsageResponse {
        let mut totals: BTreeMap<(&str, i64), NamespaceUsage> = BTreeMap::new();
        for sample in samples {
            let period =
                sample.ended.0.saturating_sub(self.first_start_ms).div_euclid(self.length_ms);
            if !(0..self.count).contains(&period) {
                continue;
            }
            let total = totals.entry((sample.namespace, period)).or_default();
            total.runs += 1;
            match sample.agent_ms {
                Some(time) => {
                    total.agent_ms = Some(total.agent_ms.unwrap_or(0).saturating_add(time));
                }
                None => total.unmeasured_runs += 1,
            }
        }
        let usage = totals.into_iter().map(|((namespace, period), total)| NamespaceUsage {
            namespace: namespace.to_owned(),
            start: self.first_day(period),
            ..total
        });
        GetUsageResponse {
            starts: (0..self.count).map(|period| self.first_day(period)).collect(),
            usage: usage.collect(),
        }
    }

    /// Returns the first day of a period, in the form `2026-12-21`.
    fn first_day(self, period: i64) -> String {
        let start = Time(self.first_start_ms + period * self.length_ms).to_seconds_string();
        start.split('T').next().unwrap_or_default().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The start of Monday, 2026-12-21.
    const MONDAY_MS: i64 = 1_797_811_200_000;

    fn report(period: &str, count: u32) -> Vec<String> {
        let samples = [
            ("web", -8 * DAY_MS, Some(9000)),
            ("web", -1, Some(1)),
            ("web", 0, Some(20)),
            ("web", DAY_MS, Some(300)),
            ("web", DAY_MS, None),
            ("api", 5, None),
        ];
        let samples = samples.into_iter().map(|(namespace, offset, agent_ms)| UsageSample {
            namespace,
            ended: Time(MONDAY_MS + offset),
            agent_ms,
        });
        let periods = UsagePeriods::new(Time(MONDAY_MS + DAY_MS), period, Some(count)).unwrap();
        let describe = |usage: &NamespaceUsage| {
            let NamespaceUsage { namespace, start, runs, agent_ms, unmeasured_runs } = usage;
            format!("{namespace} {start} {runs} {agent_ms:?} {unmeasured_runs}")
        };
        periods.add_up(samples).usage.iter().map(describe).collect()
    }

    #[test]
    fn runs_count_for_the_period_of_their_end_and_unmeasured_ones_are_not_zero() {
        let unknown = "api 2026-12-21 1 None 1";
        let days = [unknown, "web 2026-12-21 1 Some(20) 0", "web 2026-12-22 2 Some(300) 1"];
        assert_eq!(report("day", 2), days);
        let weeks = [unknown, "web 2026-12-14 1 Some(1) 0", "web 2026-12-21 3 Some(320) 1"];
        assert_eq!(report("week", 2), weeks);
    }

    #[test]
    fn invalid_periods_are_refused() {
        for (period, count) in [("month", 1), ("day", 0), ("week", MAX_PERIODS + 1)] {
            let fault = UsagePeriods::new(Time(MONDAY_MS), period, Some(count)).unwrap_err();
            assert_eq!(fault.code(), "invalid/period");
        }
    }
}
