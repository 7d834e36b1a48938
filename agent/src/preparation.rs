//! Measures the time that an attempt needs before its first step starts, for example to pull
//! images. The agent reports this time when the first step starts.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tenon_proto::agent::v1::{Prepared, Pull, report::What};
use tenon_task::clock::now_ms;

/// The minimum preparation time that is reported for a task attempt, in milliseconds. Shorter
/// preparations are only reported if they pulled an image.
const MIN_REPORTED_MS: u64 = 1_000;

/// Measures how long a task attempt takes to reach its first step, including image pulls. Holds
/// `None` if the attempt started before the agent was restarted.
#[derive(Debug, Default)]
pub(crate) struct PreparationTimer(Mutex<Option<Preparation>>);

#[derive(Debug)]
struct Preparation {
    began_ms: i64,
    pulls: Vec<Pull>,
}

fn between(from_ms: i64, to_ms: i64) -> u64 {
    u64::try_from(to_ms - from_ms).unwrap_or(0)
}

impl PreparationTimer {
    /// Records the time at which the preparation of the attempt begins.
    pub(crate) fn begin(&self, began_ms: i64) {
        *self.lock() = Some(Preparation { began_ms, pulls: Vec::new() });
    }

    /// Records that an image pull has ended. `since_ms` is the time at which it started.
    pub(crate) fn pulled(&self, image: &str, since_ms: i64, failed: bool) {
        if let Some(since) = &mut *self.lock() {
            since.pulls.push(Pull {
                image: image.to_owned(),
                after_ms: between(since.began_ms, since_ms),
                duration_ms: between(since_ms, now_ms()),
                failed,
            });
        }
    }

    /// Returns the preparation report, which is sent once, when the task attempt has finished
    /// preparing. `what` is the attempt's next report.
    ///
    /// Returns `None` if the report was already taken, or if the preparation was short and pulled
    /// no image.
    pub(crate) fn take_report(&self, what: &What, time_ms: i64) -> Option<What> {
        let is_over = match what {
            What::StepStarted(_) | What::StepEnded(_) | What::Ended(_) => true,
            What::Output(output) => !output.sidecar,
            _ => false,
        };
        if !is_over {
            return None;
        }
        let Preparation { began_ms, pulls } = self.lock().take()?;
        let duration_ms = between(began_ms, time_ms);
        let is_told = duration_ms >= MIN_REPORTED_MS || !pulls.is_empty();
        is_told.then_some(What::Prepared(Prepared { duration_ms, pulls }))
    }

    fn lock(&self) -> MutexGuard<'_, Option<Preparation>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use tenon_proto::agent::v1::{Ended, StepStarted};

    use super::*;

    #[test]
    fn only_long_preparations_and_pulls_are_reported() {
        let (step, end) =
            (What::StepStarted(StepStarted::default()), What::Ended(Ended::default()));
        let preparing = PreparationTimer::default();
        assert_eq!(preparing.take_report(&step, 5_000), None);
        preparing.begin(1_000);
        assert_eq!(preparing.take_report(&step, 1_200), None);
        assert_eq!(preparing.take_report(&end, 9_000), None);
        preparing.begin(1_000);
        preparing.pulled("busybox", 1_100, false);
        let Some(What::Prepared(told)) = preparing.take_report(&step, 1_200) else { panic!() };
        assert_eq!((told.duration_ms, told.pulls[0].after_ms), (200, 100));
        preparing.begin(1_000);
        let Some(What::Prepared(told)) = preparing.take_report(&end, 3_000) else { panic!() };
        assert_eq!((told.duration_ms, told.pulls.len()), (2_000, 0));
    }
}
