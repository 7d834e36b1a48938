//! Checks whether a backend can get an image, before any task needs it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tenon_proto::agent::v1::report;

use crate::backend::{Backend, Sink};
use crate::pod::PullPolicy;
use crate::record::PendingMark;

/// The timeout for the first bytes of an image. Behind a firewall that drops packets, a pull and
/// its retries would take minutes to fail.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(15);

/// A function that receives a description of a pull, and its finished and total bytes.
pub type ProgressCallback<'a> = &'a (dyn Fn(&str, u64, u64) + Send + Sync);

/// The reason why an image cannot be fetched.
#[derive(Debug)]
pub enum ImageUnavailable {
    /// The registry does not respond, is blocked, or limits its rate. The text has the details.
    Unreachable(String),
    /// The name is wrong, or the registry has refused access.
    Refused,
}

/// Returns the policy for checking an image with the tag `latest`. An agent needs the registry even
/// if it has a copy.
pub fn check_policy(is_agent: bool) -> PullPolicy {
    if is_agent { PullPolicy::Refresh } else { PullPolicy::IfNotPresent }
}

/// Fetches an image unless the backend already has it. `pull_configs` contains the credentials for
/// registries, in the format of Docker's `config.json`.
pub async fn check_image(
    backend: &dyn Backend,
    image: &str,
    pull_configs: &[Vec<u8>],
    progress: ProgressCallback<'_>,
) -> Result<(), ImageUnavailable> {
    let sink = PullObserver { progress, has_received_bytes: AtomicBool::new(false) };
    let mut fetch = backend.fetch_image(image, pull_configs, &sink);
    match tokio::time::timeout(FIRST_BYTES_TIMEOUT, &mut fetch).await {
        Ok(result) => result,
        Err(_) if sink.has_received_bytes.load(Ordering::Relaxed) => fetch.await,
        Err(_) => Err(ImageUnavailable::Unreachable(format!(
            "failed to pull image {image:?}: its registry sent no data for {} s",
            FIRST_BYTES_TIMEOUT.as_secs()
        ))),
    }
}

/// Receives the progress of a pull that belongs to no attempt.
struct PullObserver<'a> {
    progress: ProgressCallback<'a>,
    has_received_bytes: AtomicBool,
}

impl Sink for PullObserver<'_> {
    fn report(&self, _: i64, _: report::What, _: Option<PendingMark>) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn progress(&self, what: &str, done: u64, total: u64) {
        self.has_received_bytes.fetch_or(done > 0, Ordering::Relaxed);
        (self.progress)(what, done, total);
    }

    fn note<'a>(&'a self, _: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }
}
