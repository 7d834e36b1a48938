//! Replaces an image that came from a registry by the registry's current one.

use std::time::Duration;

use crate::name::ImageName;
use crate::progress::ProgressTracker;
use crate::{Error, ErrorKind, Image, ImageStore, PullPolicy, Result};

/// The time in which a registry must respond if the caller can do without its answer.
pub const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);

impl ImageStore {
    /// Returns the current version of the image `stored` if the policy asks for it, and if `stored`
    /// came from a registry by its tag. Otherwise, returns `None`.
    pub(crate) async fn refresh(
        &self,
        stored: &Image,
        name: &ImageName,
        policy: PullPolicy,
        pull_configs: &[Vec<u8>],
        tracker: &ProgressTracker,
    ) -> Result<Option<Image>> {
        if !needs_refresh(stored, policy) {
            return Ok(None);
        }
        self.keep_public(stored, pull_configs)?;
        if policy == PullPolicy::QuickRefresh {
            self.pull_quickly(name, pull_configs, tracker).await.map(Some)
        } else {
            self.pull(name, pull_configs, tracker).await.map(Some)
        }
    }

    /// Pulls an image without retries. Gives up if the registry does not respond within
    /// [`REFRESH_TIMEOUT`].
    pub(crate) async fn pull_quickly(
        &self,
        name: &ImageName,
        pull_configs: &[Vec<u8>],
        tracker: &ProgressTracker,
    ) -> Result<Image> {
        let mut pull = Box::pin(self.pull_without_retries(name, pull_configs, tracker));
        match tokio::time::timeout(REFRESH_TIMEOUT, &mut pull).await {
            Ok(result) => result,
            Err(_) if tracker.has_started_layers() => pull.await,
            Err(_) => Err(Error::new(
                ErrorKind::Unavailable,
                format!("the registry did not respond within {} s", REFRESH_TIMEOUT.as_secs()),
            )),
        }
    }

    /// Keeps an image available to all tasks, although it is about to be pulled with a secret.
    pub(crate) fn keep_public(&self, image: &Image, pull_configs: &[Vec<u8>]) -> Result<()> {
        let (records, names) = (self.pull_records(), std::slice::from_ref(&image.name));
        if !pull_configs.is_empty() && records.allows(&image.name, &image.id, names, &[])? {
            records.record_public(&image.id)?;
        }
        Ok(())
    }
}

/// Returns whether the registry must be asked for a newer version of a stored image.
pub(crate) fn needs_refresh(stored: &Image, policy: PullPolicy) -> bool {
    let is_pulled_tag = stored.digest != stored.id && !stored.name.contains('@');
    is_pulled_tag && matches!(policy, PullPolicy::Refresh | PullPolicy::QuickRefresh)
}
