//! Transfers of workspaces, artifacts and caches to and from a chunk store.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tenon_backoff::Backoff;
use tenon_blobs::{ChunkStore, Error, LocalStore, Options};
use tenon_proto::agent::v1::ArtifactRequest;
use tokio_util::sync::CancellationToken;

use crate::backend::Sink;
use crate::lease::LeaseView;

/// The maximum time for which a save or a restore is retried without any progress.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
/// The time without progress after which users are warned. A change of the leader takes less.
const WARNING_DELAY: Duration = Duration::from_secs(10);
/// The delays between attempts to save or restore a snapshot.
const BACKOFF: Backoff = Backoff::from_millis(250, 5_000);
/// The disk space in bytes that the artifacts of a local run leave free for its events.
pub const MIN_FREE_BYTES: u64 = 100_000_000;

/// Retries an operation after transient errors until it succeeds, `stop` fires, or it has made no
/// progress for `RETRY_TIMEOUT`. The timeout is not enforced while the agent is disconnected from
/// the cluster. If the errors last, `sink` gets a warning.
pub async fn retry<T: Send + 'static>(
    stop: &CancellationToken,
    lease: &LeaseView,
    mut sink: Option<&dyn Sink>,
    work: impl Fn(&Options) -> tenon_blobs::Result<T> + Send + Sync + 'static,
) -> tenon_blobs::Result<T> {
    let (mut last_progress, work) = (Instant::now(), Arc::new(work));
    let (mut delays, most_restored) = (BACKOFF.delays(), AtomicU64::new(0));
    loop {
        let (options, work) = (Options::default(), work.clone());
        let (cancel, progress) = (options.cancel.clone(), options.progress.clone());
        let mut working = tokio::task::spawn_blocking(move || work(&options));
        let done = tokio::select! {
            done = &mut working => done,
            () = stop.cancelled() => {
                cancel.store(true, Ordering::Relaxed);
                working.await
            }
        };
        let done = done.unwrap_or_else(|error| {
            let action = "work on a workspace".to_owned();
            Err(Error::Remote { action, reason: error.to_string() })
        });
        if progress.has_advanced(&most_restored) {
            last_progress = Instant::now();
            delays.reset();
        }
        match done {
            Err(error)
                if error.is_transient()
                    && (last_progress.elapsed() < RETRY_TIMEOUT || !lease.holds()) =>
            {
                tracing::debug!(%error, "a workspace operation has failed; retrying");
                // Other errors can contain the names of files, which may contain Secrets.
                let is_lasting = matches!(error, Error::Remote { .. })
                    && last_progress.elapsed() > WARNING_DELAY;
                if let Some(sink) = sink.take_if(|_| is_lasting) {
                    tracing::warn!(%error, "cannot transfer files; retrying");
                    sink.note(&format!("warning: cannot transfer files, retrying: {error}")).await;
                }
                tokio::select! {
                    () = tokio::time::sleep(delays.next_delay()) => {}
                    () = stop.cancelled() => return Err(Error::Cancelled),
                }
            }
            done => return done,
        }
    }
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
