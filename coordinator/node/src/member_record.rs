//! A file in the object store that says to which cluster a coordinator belongs.
//!
//! The file survives the loss of the coordinator's disk, and then keeps it from creating a new
//! cluster at its old address. It contains the cluster's ID and the coordinator's URL.

use std::time::Duration;

use tenon_blobs::{ChunkId, ObjectStore};
use tenon_fault::{Fault, Result, codes};
use tokio::sync::oneshot;

use crate::Handle;

/// The timeout for reading or writing the file.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between attempts to write the file.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The record of a coordinator in an object store.
pub struct MemberRecord {
    /// The ID of the coordinator's cluster.
    pub cluster: String,
    /// The URL of the file.
    pub file: String,
}

impl MemberRecord {
    /// Returns the record of the coordinator with this name and URL, if the store has one.
    pub async fn find(store: &str, name: &str, url: &str) -> Result<Option<MemberRecord>> {
        let (file, url) = (file_of(name), url.to_owned());
        with_store(store, move |store| {
            let content = store.get_file(&file)?.unwrap_or_default();
            let text = String::from_utf8_lossy(&content);
            let fields = text.trim_end().split_once(' ').filter(|(_, recorded)| *recorded == url);
            Ok(fields.map(|(cluster, _)| MemberRecord {
                cluster: cluster.escape_default().collect(),
                file: format!("{}/{file}", store.address().trim_end_matches('/')),
            }))
        })
        .await
    }
}

impl Handle {
    /// Writes the record of this coordinator, as soon as it is a member and its store is available.
    pub async fn write_member_record(self) {
        let options = self.options();
        let Some(store) = options.blobs.as_ref().or(options.archive.as_ref()) else { return };
        // The sender exists as long as this handle.
        let _ = self.became_member().wait_for(|became| *became).await;
        while let Some(member) = self.member() {
            let file = file_of(&options.name);
            let content = format!("{} {}\n", member.identity.cluster, options.url);
            let written = with_store(store, move |store| {
                // A write would create an absent directory, whose files would then count as lost.
                store.check_available()?;
                store.put_file(&file, content.into())
            });
            match written.await {
                Ok(()) => return,
                Err(error) => tracing::debug!(%error, "cannot record this coordinator; will retry"),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

fn file_of(name: &str) -> String {
    format!("members/{}", ChunkId::of(name.as_bytes()))
}

/// Calls `work` on a thread of its own, so that a silent store cannot delay the end of the process.
async fn with_store<T: Send + 'static>(
    url: &str,
    work: impl FnOnce(&ObjectStore) -> tenon_blobs::Result<T> + Send + 'static,
) -> Result<T> {
    let failed = |why: String| Fault::new(codes::UNAVAILABLE_BLOBS, why);
    let store = ObjectStore::new(url, ObjectStore::options_of_environment());
    let store = store.map_err(|error| failed(error.to_string()))?;
    let silent = format!("{} does not respond", store.address());
    let (sender, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name("member-record".to_owned());
    thread.spawn(move || drop(sender.send(work(&store)))).map_err(Fault::internal)?;
    match tokio::time::timeout(TIMEOUT, result).await {
        Ok(Ok(result)) => result.map_err(|error| failed(error.to_string())),
        _ => Err(failed(silent)),
    }
}
