//! Transfers of workspaces, artifacts and caches to and from a chunk store: how long they wait for
//! the store, and when they are repeated or stopped.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tenon_backoff::Backoff;
use tenon_blobs::{ChunkStore, Error, LocalStore, Options};
use tenon_proto::agent::v1::ArtifactRequest;
use tokio_util::sync::CancellationToken;

use crate::backend::Sink;
use crate::cancel::Cancel;

/// The maximum time for which a transfer is retried without any progress.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum time for which the save of an attempt is retried without any progress. It is long,
/// because the steps would have to run again to replace the files.
const SAVE_RETRY_TIMEOUT: Duration = Duration::from_secs(600);
/// The time for which a transfer still waits for the store after its attempt was stopped.
const STOPPED_TIMEOUT: Duration = Duration::from_secs(10);
/// The time without progress after which users are warned. A change of the leader takes less.
const WARNING_DELAY: Duration = Duration::from_secs(10);
/// The time without a response after which users are warned, and a cache is given up.
const SLOW_RESPONSE: Duration = Duration::from_secs(20);
/// The delays between attempts to save or restore a snapshot.
const BACKOFF: Backoff = Backoff::from_millis(250, 5_000);
/// The disk space in bytes that the artifacts of a local run leave free for its events.
pub const MIN_FREE_BYTES: u64 = 100_000_000;

/// What a transfer is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The steps cannot start without the files.
    Restore,
    /// The steps can start without the files.
    RestoreCache,
    /// The attempt cannot succeed without the save. After a stop, it only continues while the store
    /// responds, because `finally` tasks and users need the files of a stopped task too.
    Save,
    /// No attempt depends on the save.
    OptionalSave,
}

/// Decides how long one transfer waits for the store.
#[derive(Clone, Debug)]
pub struct Patience {
    purpose: Purpose,
    cancel: Cancel,
    /// Cancelled when a request has had no response for [`SLOW_RESPONSE`].
    is_slow: CancellationToken,
}

/// The reason why a request was abandoned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interruption {
    Cancelled,
    TimedOut,
}

impl Patience {
    pub fn new(purpose: Purpose, cancel: &Cancel) -> Patience {
        Patience { purpose, cancel: cancel.clone(), is_slow: CancellationToken::new() }
    }

    /// Returns the token that ends the transfer immediately.
    fn stop(&self) -> &CancellationToken {
        match self.purpose {
            Purpose::Restore | Purpose::RestoreCache => &self.cancel.stop,
            Purpose::Save | Purpose::OptionalSave => &self.cancel.unwanted,
        }
    }

    /// Returns whether the cluster has stopped the attempt. If the agent only shuts down, its next
    /// process continues the save.
    fn is_stopped(&self) -> bool {
        self.cancel.stop.is_cancelled() && !self.cancel.leaving.is_cancelled()
    }

    /// Waits for the response to one request of the transfer, as long as this is useful.
    pub async fn wait_for<T>(&self, request: impl Future<Output = T>) -> Result<T, Interruption> {
        let slow = async {
            tokio::time::sleep(SLOW_RESPONSE).await;
            self.is_slow.cancel();
            if self.purpose != Purpose::RestoreCache {
                std::future::pending::<()>().await;
            }
        };
        let stopped = async {
            self.cancel.stop.cancelled().await;
            tokio::time::sleep(STOPPED_TIMEOUT).await;
            if !self.is_stopped() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            () = self.stop().cancelled() => Err(Interruption::Cancelled),
            response = request => Ok(response),
            () = slow => Err(Interruption::TimedOut),
            () = stopped => Err(Interruption::TimedOut),
        }
    }

    /// Returns whether a transfer is repeated that has made no progress for `stalled`.
    fn allows_retry(&self, error: &Error, stalled: Duration) -> bool {
        let is_remote = matches!(error, Error::Remote { .. });
        match self.purpose {
            _ if !error.is_transient() => false,
            Purpose::RestoreCache => is_remote && stalled < WARNING_DELAY,
            Purpose::OptionalSave => is_remote && stalled < SLOW_RESPONSE,
            _ if self.is_stopped() => stalled < STOPPED_TIMEOUT,
            // No coordinator could accept the failure anyway.
            _ if !self.cancel.lease.holds() => true,
            Purpose::Save if is_remote => stalled < SAVE_RETRY_TIMEOUT,
            Purpose::Save | Purpose::Restore => stalled < RETRY_TIMEOUT,
        }
    }

    /// Runs a transfer, and repeats it after transient errors. If the store keeps it waiting, `sink`
    /// gets a warning, and the attempt gives up its slot.
    pub async fn retry<T: Send + 'static>(
        &self,
        mut sink: Option<&dyn Sink>,
        work: impl Fn(&Options) -> tenon_blobs::Result<T> + Send + Sync + 'static,
    ) -> tenon_blobs::Result<T> {
        let (mut last_progress, work) = (Instant::now(), Arc::new(work));
        let (mut delays, most_restored) = (BACKOFF.delays(), AtomicU64::new(0));
        loop {
            let (options, work) = (Options::default(), work.clone());
            let (cancel, progress) = (options.cancel.clone(), options.progress.clone());
            let mut working = tokio::task::spawn_blocking(move || work(&options));
            let done = loop {
                tokio::select! {
                    done = &mut working => break done,
                    () = self.stop().cancelled() => {
                        cancel.store(true, Ordering::Relaxed);
                        break working.await;
                    }
                    () = self.is_slow.cancelled(), if sink.is_some() => {
                        let seconds = SLOW_RESPONSE.as_secs();
                        let cause = format!("a request has taken more than {seconds} s");
                        report_wait(sink.take(), &cause).await;
                    }
                }
            };
            let error = match done {
                Ok(Ok(result)) => return Ok(result),
                Ok(Err(error)) if !error.is_transient() => return Err(error),
                _ if self.stop().is_cancelled() => return Err(Error::Cancelled),
                Ok(Err(error)) => error,
                Err(panic) => {
                    let action = "work on a workspace".to_owned();
                    Error::Remote { action, reason: panic.to_string() }
                }
            };
            if progress.has_advanced(&most_restored) {
                last_progress = Instant::now();
                delays.reset();
            }
            if !self.allows_retry(&error, last_progress.elapsed()) {
                return Err(error);
            }
            tracing::debug!(%error, "a workspace operation has failed; retrying");
            // Other errors can contain the names of files, which may contain Secrets.
            if matches!(error, Error::Remote { .. }) && last_progress.elapsed() > WARNING_DELAY {
                report_wait(sink.take(), &error.to_string()).await;
            }
            let pause = tokio::time::sleep(delays.next_delay());
            self.stop().run_until_cancelled(pause).await.ok_or(Error::Cancelled)?;
        }
    }
}

async fn report_wait(sink: Option<&dyn Sink>, cause: &str) {
    let Some(sink) = sink else { return };
    tracing::warn!(cause, "cannot transfer files; retrying");
    sink.release_slot();
    let warning = format!("warning: cannot transfer files, waiting for the store: {cause}");
    sink.note(&warning).await;
}

pub fn millis(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
}

/// Returns the chunk store of the cluster, or a store in the directory of a local run.
pub fn open_store(
    cluster_store: Option<Arc<dyn ChunkStore>>,
    request: &ArtifactRequest,
) -> Result<Arc<dyn ChunkStore>, String> {
    match (cluster_store, request.local_directory.as_str()) {
        (Some(store), _) => Ok(store),
        (None, "") => Err("this agent has no storage for artifacts".to_owned()),
        (None, directory) => match LocalStore::open(Path::new(directory), MIN_FREE_BYTES) {
            Ok(store) => Ok(Arc::new(store)),
            Err(error) => Err(error.to_string()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stop_ends_the_request_of_a_restore_but_not_that_of_a_save() {
        let cancel = Cancel::default();
        cancel.stop.cancel();
        let restore = Patience::new(Purpose::Restore, &cancel);
        let unanswered = restore.wait_for(std::future::pending::<()>()).await;
        assert_eq!(unanswered, Err(Interruption::Cancelled));
        let save = Patience::new(Purpose::Save, &cancel);
        assert_eq!(save.wait_for(tokio::task::yield_now()).await, Ok(()));
    }

    #[test]
    fn only_the_files_of_ended_steps_outlast_a_long_outage() {
        let outage = Error::Remote { action: "store a pack".into(), reason: "refused".into() };
        let cancel = Cancel::default();
        let retried_after = |seconds| {
            [Purpose::RestoreCache, Purpose::Restore, Purpose::Save].map(|purpose| {
                Patience::new(purpose, &cancel).allows_retry(&outage, Duration::from_secs(seconds))
            })
        };
        assert_eq!(retried_after(5), [true, true, true]);
        assert_eq!(retried_after(60), [false, true, true]);
        assert_eq!(retried_after(300), [false, false, true]);
        cancel.stop.cancel();
        assert_eq!(retried_after(15), [false, false, false]);
    }
}
