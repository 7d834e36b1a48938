//! The results of each pipeline in the last hour, for alerts about pipelines that keep failing.
//!
//! Counters cannot provide these numbers: the time series of a pipeline begins with its first
//! result, and Prometheus never counts the first value of a series as an increase.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};

use opentelemetry::KeyValue;
use opentelemetry::metrics::{AsyncInstrument, Meter};

use super::lock;
use crate::wall_clock::now;

/// The time in seconds for which a result counts as recent.
const WINDOW_SECONDS: u64 = 3600;
/// Failures within this number of seconds are stored as one entry.
const RESOLUTION_SECONDS: u64 = 60;
/// Maximum number of pipelines with recent results. Further ones are reported as `other`, unless
/// they can replace a pipeline of an [`Owner`] that has more.
const MAX_PIPELINES: usize = 1000;

/// The recent results of one pipeline. Times are in seconds since 1970.
#[derive(Default)]
struct Results {
    /// The time and the number of failures, oldest first.
    failures: VecDeque<(u64, u64)>,
    /// The time of the last success, or 0.
    last_success: u64,
}

/// The namespace and the repository of a pipeline. The repository is empty for manual runs.
type Owner = (String, String);

/// The results by owner and pipeline.
#[derive(Default)]
struct Pipelines(BTreeMap<(Owner, String), Results>);

impl Pipelines {
    fn add(&mut self, mut key: (Owner, String), has_succeeded: bool, time: u64) {
        let is_full = |all: &Pipelines| all.0.len() >= MAX_PIPELINES && !all.0.contains_key(&key);
        if is_full(self) {
            self.expire(time);
        }
        if is_full(self) && !self.make_room_for(&key.0) {
            key = other_pipelines();
        }
        let results = self.0.entry(key).or_default();
        results.expire(time);
        match results.failures.back_mut() {
            _ if has_succeeded => results.last_success = time,
            Some((since, count)) if time < *since + RESOLUTION_SECONDS => *count += 1,
            _ => results.failures.push_back((time, 1)),
        }
    }

    /// Evicts a pipeline of the owner that has the most, if that owner has at least two more than
    /// `newcomer`. Returns whether a pipeline was evicted.
    fn make_room_for(&mut self, newcomer: &Owner) -> bool {
        let mut counts = BTreeMap::<&Owner, usize>::new();
        for (owner, _) in self.0.keys() {
            *counts.entry(owner).or_default() += 1;
        }
        let own = counts.get(newcomer).copied().unwrap_or(0);
        let largest = counts.into_iter().max_by_key(|(_, count)| *count);
        let Some((largest, _)) = largest.filter(|(_, count)| *count > own + 1) else {
            return false;
        };
        // The pipeline with the fewest failures is the least likely to have an alert.
        let evicted = (self.0.iter())
            .filter(|((owner, _), _)| owner == largest)
            .min_by_key(|(_, results)| (results.count_failures(), results.last_success))
            .map(|(key, _)| key.clone());
        evicted.is_some_and(|key| self.0.remove(&key).is_some())
    }

    fn expire(&mut self, time: u64) {
        self.0.retain(|_, results| {
            results.expire(time);
            !results.failures.is_empty() || time < results.last_success + WINDOW_SECONDS
        });
    }
}

fn other_pipelines() -> (Owner, String) {
    (("other".to_owned(), String::new()), "other".to_owned())
}

impl Results {
    fn expire(&mut self, time: u64) {
        self.failures.retain(|(since, _)| time < since + WINDOW_SECONDS);
    }

    fn count_failures(&self) -> u64 {
        self.failures.iter().map(|(_, count)| count).sum()
    }
}

type GaugeDefinition = (&'static str, &'static str, fn(&Results) -> u64);

const GAUGES: [GaugeDefinition; 2] = [
    (
        "tenon_pipeline_recent_failures",
        "PipelineRuns that have failed in the last hour; runs of a repository also have the label repository",
        Results::count_failures,
    ),
    (
        "tenon_pipeline_last_success_timestamp_seconds",
        "Unix time of the last success, or 0; only for pipelines with a result in the last hour",
        |it| it.last_success,
    ),
];

/// The gauges with the recent results of pipelines.
pub(crate) struct RecentResults(Arc<Mutex<Pipelines>>);

impl RecentResults {
    pub fn new(meter: &Meter) -> RecentResults {
        let all = Arc::<Mutex<Pipelines>>::default();
        for (name, help, value) in GAUGES {
            let all = Arc::clone(&all);
            let observe = move |gauge: &dyn AsyncInstrument<u64>| {
                let mut all = lock(&all);
                all.expire(now_seconds());
                for (((namespace, repository), pipeline), results) in &all.0 {
                    let labels = [
                        ("namespace", namespace),
                        ("pipeline", pipeline),
                        ("repository", repository),
                    ];
                    let labels = labels.into_iter().filter(|(_, text)| !text.is_empty());
                    let labels = labels.map(|(name, text)| KeyValue::new(name, text.clone()));
                    gauge.observe(value(results), &labels.collect::<Vec<_>>());
                }
            };
            meter.u64_observable_gauge(name).with_description(help).with_callback(observe).build();
        }
        RecentResults(all)
    }

    /// Adds a run that has just succeeded or failed.
    pub fn add(&self, owner: Owner, pipeline: &str, has_succeeded: bool) {
        lock(&self.0).add((owner, pipeline.to_owned()), has_succeeded, now_seconds());
    }
}

fn now_seconds() -> u64 {
    u64::try_from(now().0 / 1000).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(pipeline: &str) -> (Owner, String) {
        (("web".to_owned(), String::new()), pipeline.to_owned())
    }

    #[test]
    fn results_are_forgotten_after_an_hour() {
        let mut all = Pipelines::default();
        for time in [10_000, 10_001, 11_000] {
            all.add(key("build"), false, time);
        }
        all.add(key("build"), true, 12_000);
        let mut failures_at = |time| {
            all.expire(time);
            all.0.get(&key("build")).map(Results::count_failures)
        };
        assert_eq!(failures_at(13_599), Some(3));
        assert_eq!(failures_at(13_601), Some(1));
        assert_eq!(failures_at(15_599), Some(0));
        assert_eq!(failures_at(15_600), None);
    }

    #[test]
    fn two_busy_owners_get_half_of_the_series_each() {
        let mut all = Pipelines::default();
        for repository in ["", "shop"] {
            for number in 0..MAX_PIPELINES {
                let owner = ("web".to_owned(), repository.to_owned());
                all.add((owner, number.to_string()), number > 0, 10_000);
            }
        }
        let of_shop = all.0.keys().filter(|((_, repository), _)| repository == "shop");
        assert_eq!(of_shop.count(), MAX_PIPELINES / 2);
        assert!(all.0.contains_key(&key("0")), "the failing pipeline stays");
    }

    #[test]
    fn only_recent_pipelines_count_for_the_limit() {
        let mut all = Pipelines::default();
        for number in 0..MAX_PIPELINES + 5 {
            all.add(key(&number.to_string()), false, 10_000);
        }
        assert_eq!(all.0[&other_pipelines()].count_failures(), 5);
        all.add(key("later"), false, 10_000 + WINDOW_SECONDS);
        assert_eq!(all.0.keys().collect::<Vec<_>>(), [&key("later")]);
    }
}
