//! Combines the progress of parallel downloads and unpacking into one value for the user.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// The interval at which unchanged progress is reported again, because a display can miss a report.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

/// The function that receives the progress of a pull.
pub(crate) type ProgressCallback<'a> = &'a (dyn Fn(Progress) + Send + Sync + 'a);

/// The progress of getting an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The current activity.
    pub phase: Phase,
    /// The number of bytes that this phase has processed.
    pub done: u64,
    /// The number of bytes that this phase must process, or 0 if that is unknown.
    pub total: u64,
}

/// An activity of the store while it gets an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The store looks up the manifest of the image.
    Resolving,
    /// The store copies the image from a container engine, a pipe or a compressed archive.
    Exporting,
    /// The store downloads layers from a registry.
    Downloading,
    /// The store unpacks layers.
    Unpacking,
    /// The store waits before it repeats a failed request.
    Retrying,
}

impl fmt::Display for Phase {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Phase::Resolving => "resolving",
            Phase::Exporting => "copying",
            Phase::Downloading => "downloading",
            Phase::Unpacking => "unpacking",
            Phase::Retrying => "waiting to retry",
        })
    }
}

/// A counter of the bytes processed by one activity, such as a download. Clones share the same
/// count.
#[derive(Clone, Default)]
pub(crate) struct ByteCounter(Arc<AtomicU64>);

impl ByteCounter {
    pub(crate) fn set(&self, bytes: u64) {
        self.0.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

struct Activity {
    phase: Phase,
    done: ByteCounter,
    total: u64,
}

/// Collects the progress of all activities for one image.
#[derive(Default)]
pub(crate) struct ProgressTracker {
    activities: Mutex<Vec<Activity>>,
}

impl ProgressTracker {
    /// Adds an activity that processes `total` bytes. If `total` is 0, the activity lasts until its
    /// counter is dropped.
    pub(crate) fn start(&self, phase: Phase, total: u64) -> ByteCounter {
        let done = ByteCounter::default();
        self.activities().push(Activity { phase, done: done.clone(), total });
        done
    }

    /// Returns whether the download or the unpacking of a layer has started.
    pub(crate) fn has_started_layers(&self) -> bool {
        self.activities().iter().any(|activity| activity.total > 0)
    }

    /// Clears all tracked progress, before a retry or before the next image.
    pub(crate) fn reset(&self) {
        self.activities().clear();
    }

    /// Runs `work`, and calls `callback` at the start, after each change, and every second.
    pub(crate) async fn report<T>(
        &self,
        callback: ProgressCallback<'_>,
        work: impl Future<Output = T>,
    ) -> T {
        let mut work = Box::pin(work);
        let mut reported = self.current();
        let mut reported_at = Instant::now();
        callback(reported);
        loop {
            let result = tokio::time::timeout(REPORT_INTERVAL, &mut work).await;
            let current = self.current();
            if current != reported || reported_at.elapsed() >= REPEAT_INTERVAL {
                (reported, reported_at) = (current, Instant::now());
                callback(current);
            }
            if let Ok(result) = result {
                return result;
            }
        }
    }

    fn activities(&self) -> MutexGuard<'_, Vec<Activity>> {
        self.activities.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the progress of the earliest phase that is not finished.
    fn current(&self) -> Progress {
        let mut activities = self.activities();
        activities.retain(|activity| activity.total > 0 || Arc::strong_count(&activity.done.0) > 1);
        let mut current = Progress { phase: Phase::Resolving, done: 0, total: 0 };
        for phase in [Phase::Retrying, Phase::Exporting, Phase::Downloading, Phase::Unpacking] {
            let matching = activities.iter().filter(|activity| activity.phase == phase);
            let counts = matching.map(|activity| (activity.done.get(), activity.total));
            let sum = counts.reduce(|a, b| (a.0.saturating_add(b.0), a.1.saturating_add(b.1)));
            let Some((done, total)) = sum else { continue };
            current = Progress { phase, done, total };
            if total == 0 || done < total {
                break;
            }
        }
        current
    }
}
