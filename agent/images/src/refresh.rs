//! Replaces a pulled image by the current one from its registry, without depending on the registry.

use std::time::Duration;

use crate::name::ImageName;
use crate::progress::ProgressTracker;
use crate::{Error, ErrorKind, Image, ImageStore};

/// The time in which a registry must say whether it has a newer image.
pub const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the warning for a task that uses the machine's copy of an image, because the refresh has
/// failed with the error `cause`.
pub fn outdated_warning(reference: &str, cause: &str) -> String {
    format!(
        "the image {reference} may be outdated: the task uses this machine's copy, because the \
         check for a newer one failed ({cause}); `imagePullPolicy: IfNotPresent` skips the check"
    )
}

impl ImageStore {
    /// Pulls the current version of the image `stored`. If this fails, returns `stored` with a
    /// warning.
    pub(crate) async fn refresh(
        &self,
        stored: Image,
        name: &ImageName,
        pull_configs: &[Vec<u8>],
        tracker: &ProgressTracker,
    ) -> Image {
        let mut pull = Box::pin(self.pull_without_retries(name, pull_configs, tracker));
        let result = match tokio::time::timeout(REFRESH_TIMEOUT, &mut pull).await {
            Ok(result) => result,
            Err(_) if tracker.has_started_layers() => pull.await,
            Err(_) => Err(Error::new(
                ErrorKind::Unavailable,
                format!("the registry did not respond within {} s", REFRESH_TIMEOUT.as_secs()),
            )),
        };
        result.unwrap_or_else(|error| {
            let warning = outdated_warning(crate::short_name(&stored.name), &error.message);
            Image { warning: Some(warning), ..stored }
        })
    }
}
