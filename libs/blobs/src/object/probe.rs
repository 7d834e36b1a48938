//! Tests whether an object store returns and accepts objects, with tiny objects in the folder
//! `probes`. Garbage collection, verification and backups never list this folder.

use std::future::Future;
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use object_store::{ObjectStoreExt as _, RetryConfig};

use super::{ObjectStore, describe_failure, is_not_found, without_secrets};
use crate::Error;

const PROBES: &str = "probes";
const CONTENT: &str = "Tenon writes this object to test the store.\n";

/// A client that tests an object store. It has its own connections, so that it does not queue behind
/// transfers, and it repeats no request, so that it sees the cause of a failure.
pub struct StoreProbe {
    store: ObjectStore,
    name: String,
    /// The file system on which an earlier probe has found the directory of a `file:` store.
    device: Mutex<Option<u64>>,
}

/// The result of a failed probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeFailure {
    /// Whether only the upload has failed.
    pub can_read: bool,
    /// The cause for users, without credentials.
    pub reason: String,
}

impl StoreProbe {
    /// Creates a probe whose objects begin with `name`. The other arguments are those of
    /// [`ObjectStore::new`].
    pub fn new(
        url: &str,
        options: impl IntoIterator<Item = (String, String)>,
        name: &str,
    ) -> Result<StoreProbe, Error> {
        let retry = RetryConfig { max_retries: 0, ..RetryConfig::default() };
        let store = ObjectStore::with_retries(url, options, retry)?;
        Ok(StoreProbe { store, name: name.to_owned(), device: Mutex::default() })
    }

    /// Returns the URL of the store, without credentials.
    pub fn address(&self) -> &str {
        self.store.address()
    }

    /// Sends a read request. With `tests_upload`, then writes and deletes an object. Blocks the thread
    /// for at most `timeout` per request.
    pub fn run(&self, timeout: Duration, tests_upload: bool) -> Result<(), ProbeFailure> {
        let unreadable = |reason| ProbeFailure { can_read: false, reason };
        if !self.has_directory(timeout).map_err(unreadable)? {
            return Ok(());
        }
        // Stores can limit the versions of an object, or refuse to replace it.
        let time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros();
        let object = self.store.root.clone().join(PROBES).join(format!("{}-{time}", self.name));
        let (objects, path) = (self.store.objects.clone(), object.clone());
        let read = async move {
            match objects.get(&path).await {
                Ok(object) => object.bytes().await.map(drop),
                Err(error) if is_not_found(&error) => Ok(()),
                Err(error) => Err(error),
            }
        };
        self.request(timeout, read).map_err(unreadable)?;
        if !tests_upload {
            return Ok(());
        }
        let (objects, path) = (self.store.objects.clone(), object.clone());
        let write = async move {
            match objects.put(&path, CONTENT.into()).await {
                Ok(_) => Ok(true),
                Err(error) if is_not_found(&error) => Ok(false),
                Err(error) => Err(error),
            }
        };
        match self.request(timeout, write) {
            Ok(true) => {
                // A store that keeps all objects is still healthy.
                let objects = self.store.objects.clone();
                let _ = self.request(timeout, async move { objects.delete(&object).await });
                Ok(())
            }
            Ok(false) => Err(unreadable("the bucket does not exist".to_owned())),
            Err(reason) => Err(ProbeFailure { can_read: true, reason }),
        }
    }

    /// Returns `false` for a `file:` store whose directory has never existed, and fails if it has been
    /// unmounted. A write would create files there, and those of the store would then seem lost.
    fn has_directory(&self, timeout: Duration) -> Result<bool, String> {
        let Some(directory) = self.store.directory() else { return Ok(true) };
        let examine = async move {
            let is_empty = directory.read_dir().is_ok_and(|mut entries| entries.next().is_none());
            Ok(directory.metadata().ok().map(|found| (found.dev(), is_empty)))
        };
        let found = self.request(timeout, examine)?;
        let mut known = self.device.lock().unwrap_or_else(PoisonError::into_inner);
        match (found, *known) {
            (None, None) => Ok(false),
            (None, Some(_)) => Err("the directory does not exist".to_owned()),
            (Some((device, true)), Some(earlier)) if device != earlier => {
                Err("the directory is empty, and its file system is no longer mounted".to_owned())
            }
            (Some((device, _)), _) => {
                *known = Some(device);
                Ok(true)
            }
        }
    }

    /// Executes a request on the store's threads. The error is the reason for a [`ProbeFailure`].
    fn request<T: Send + 'static>(
        &self,
        timeout: Duration,
        work: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> Result<T, String> {
        let runtime = self.store.runtime.as_ref().ok_or("the store is closed")?;
        let (send, receive) = std::sync::mpsc::sync_channel(1);
        let task = runtime.spawn(async move { send.send(work.await).is_ok() });
        let result = receive.recv_timeout(timeout);
        task.abort();
        match result {
            Ok(result) => result.map_err(|error| remove_secrets(&describe_failure(&error))),
            Err(_) => Err(format!("no response within {timeout:?}")),
        }
    }
}

/// Removes the credentials from the URLs in a message. Replaces an XML response by its error code,
/// because it can quote the headers of the request.
fn remove_secrets(message: &str) -> String {
    let (text, response) = message.split_once('<').unwrap_or((message, ""));
    let code = response.split_once("<Code>").and_then(|(_, rest)| rest.split('<').next());
    let clean = |word: &str| if word.contains("://") { without_secrets(word) } else { word.into() };
    let words: Vec<String> = text.split_whitespace().chain(code).map(clean).collect();
    words.join(" ").replace(char::is_control, "")
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    fn probe_of(listener: &TcpListener) -> StoreProbe {
        let options = [
            ("aws_endpoint", &*format!("http://{}", listener.local_addr().unwrap())),
            ("aws_allow_http", "true"),
            ("aws_access_key_id", "id"),
            ("aws_secret_access_key", "secret"),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
        StoreProbe::new("s3://bucket/files", options, "1").unwrap()
    }

    /// Probes a server that answers the read and the write with these statuses.
    fn run_against(statuses: [u16; 2]) -> Result<(), ProbeFailure> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let probe = probe_of(&listener);
        std::thread::spawn(move || {
            for (status, stream) in statuses.into_iter().zip(listener.incoming()) {
                let mut stream = &stream.unwrap();
                let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
                lines.find(String::is_empty);
                let body = "<Error><Code>Refused</Code><Token>secret</Token></Error>";
                let headers =
                    format!("etag: 1\r\nconnection: close\r\ncontent-length: {}", body.len());
                write!(stream, "HTTP/1.1 {status} X\r\n{headers}\r\n\r\n{body}").unwrap();
                lines.for_each(drop);
            }
        });
        probe.run(TIMEOUT, true)
    }

    #[test]
    fn a_probe_tells_refused_uploads_from_an_unavailable_store() {
        assert_eq!(run_against([404, 200]), Ok(()));
        for (statuses, can_read, end) in [
            ([404, 403], true, "Refused"),
            ([404, 507], true, "Refused"),
            ([503, 200], false, "Refused"),
            ([404, 404], false, "the bucket does not exist"),
        ] {
            let failure = run_against(statuses).unwrap_err();
            assert_eq!(failure.can_read, can_read, "{failure:?}");
            assert!(failure.reason.ends_with(end), "{failure:?}");
            assert!(!failure.reason.contains("secret"), "{failure:?}");
        }
    }

    #[test]
    fn a_silent_store_is_unavailable_after_the_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let failure = probe_of(&listener).run(Duration::from_millis(50), true).unwrap_err();
        assert_eq!((failure.can_read, &*failure.reason), (false, "no response within 50ms"));
    }

    #[test]
    fn a_probe_never_creates_the_directory_of_a_store() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("store");
        let probe = StoreProbe::new(&format!("file://{}", dir.display()), [], "1").unwrap();
        probe.run(TIMEOUT, true).unwrap();
        std::fs::create_dir(&dir).unwrap();
        probe.run(TIMEOUT, true).unwrap();
        assert_eq!(dir.join(PROBES).read_dir().unwrap().count(), 0);
        std::fs::remove_dir(dir.join(PROBES)).unwrap();
        probe.device.lock().unwrap().replace(u64::MAX);
        assert!(probe.run(TIMEOUT, true).unwrap_err().reason.contains("no longer mounted"));
        std::fs::remove_dir(&dir).unwrap();
        assert!(!probe.run(TIMEOUT, true).unwrap_err().can_read);
        assert!(!dir.exists());
    }

    #[test]
    fn during_an_outage_a_request_fails_instead_of_reporting_a_missing_chunk() {
        let store = ObjectStore::new("memory:///", []).unwrap();
        let ids = [crate::ChunkId::of(b"x")];
        store.set_outage(Some("no response".to_owned()));
        assert!(store.absent_chunks(&ids).unwrap_err().is_transient());
        store.set_outage(None);
        assert_eq!(store.absent_chunks(&ids).unwrap(), ids);
    }

    #[test]
    fn reasons_contain_no_secrets_of_urls() {
        let reason = remove_secrets("PUT https://me:secret@host/a?sig=secret failed");
        assert_eq!(reason, "PUT https://host/a failed");
    }
}
