//! A store for chunks in an object store. The `object_store` crate supports `s3://`, `gs://`,
//! `az://`, `http(s)://` (WebDAV), `file:///` and `memory:///`.
//!
//! Agents store their snapshots in packs ([`packed`]). As a [`ChunkStore`], this store keeps each chunk
//! as a separate object with the name `chunks/<first two digits>/<id>`. Backups, uploads of users and
//! older releases use this form, because they send chunks without naming their snapshot.
//!
//! The age of an object is the time since it was written, and requests do not change it. Therefore,
//! a chunk that is older than a week is reported as missing, so that the save writes it again.

mod connect;
mod damage;
mod files;
mod merged;
mod packed;
mod presence;
mod probe;
mod registrations;
mod sweep;
mod verify;

use std::collections::HashSet;
use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::signer::Signer;
use object_store::{ObjectStore as Objects, ObjectStoreExt as _, RetryConfig};
use tokio::runtime::Runtime;
use url::Url;

use crate::{ChunkId, ChunkStore, EncodedChunk, Error, MAX_PACKED, Result};
use damage::MarkerCache;
use packed::SnapshotCache;
use sweep::DeletionLocks;

pub use damage::KnownPacks;
pub use packed::{PackAccess, StoredList};
pub use probe::{ProbeFailure, StoreProbe};
pub use registrations::Registration;
pub use sweep::{GRACE_PERIOD, SweepOutcome};

/// The folder of the chunks that are objects of their own.
const CHUNKS: &str = "chunks";

/// The age at which a stored chunk is due for a refresh. Older chunks are reported as missing, so
/// that a save uploads them again and age-based garbage collection spares them.
const REFRESH_AGE: Duration = Duration::from_hours(7 * 24);

/// Maximum number of concurrent requests for a single call.
const MAX_CONCURRENT_REQUESTS: usize = 32;

/// Parts of the URLs at which a client without credentials asks its cloud provider for some.
const METADATA_PATHS: [&str; 4] =
    ["/latest/api/token", "/latest/meta-data/", "/computeMetadata/", "/metadata/identity/"];

/// The name prefixes of the environment variables that configure an object store.
const OPTION_PREFIXES: [&str; 3] = ["AWS_", "GOOGLE_", "AZURE_"];

/// A chunk store backed by object storage, such as S3.
pub struct ObjectStore {
    objects: Arc<dyn Objects>,
    /// Creates presigned URLs, if the store supports them.
    signer: Option<Arc<dyn Signer>>,
    /// The time at which `signer` has last failed.
    signing_failed: Mutex<Option<Instant>>,
    /// The reason why the store is known to be unavailable.
    outage: Mutex<Option<String>>,
    /// The path part of the store's URL.
    root: Path,
    /// The store's URL with passwords and options removed, for use in messages.
    url: String,
    /// The async runtime that executes requests. It is `None` only while the store is being
    /// dropped.
    runtime: Option<Runtime>,
    deletion_locks: DeletionLocks,
    snapshots: SnapshotCache,
    markers: MarkerCache,
}

impl ObjectStore {
    /// Creates a store for a URL, without connecting. Accepts the options of the `object_store`
    /// crate, such as `aws_region`. Option names may also be upper case, like environment
    /// variables.
    pub fn new(
        url: &str,
        options: impl IntoIterator<Item = (String, String)>,
    ) -> Result<ObjectStore> {
        ObjectStore::with_retries(url, options, RetryConfig::default())
    }

    fn with_retries(
        url: &str,
        options: impl IntoIterator<Item = (String, String)>,
        retry: RetryConfig,
    ) -> Result<ObjectStore> {
        let bad = |reason: String| Error::Address { url: without_secrets(url), reason };
        let parsed = Url::parse(url).map_err(|error| {
            bad(format!("invalid address of an object store ({error}); use an address such as s3://bucket/path"))
        })?;
        let mut options: Vec<(String, String)> =
            options.into_iter().map(|(key, value)| (key.to_ascii_lowercase(), value)).collect();
        if parsed.scheme() == "http" {
            options.push(("allow_http".into(), "true".into()));
        }
        let connect::Connection { mut objects, signer, root } =
            connect::open(&parsed, options, retry).map_err(|error| {
                // The message can contain the address with its password.
                bad(one_line(&error).replace(parsed.as_str(), &without_secrets(url)))
            })?;
        if parsed.scheme() == "file" {
            objects = Arc::new(LocalFileSystem::new().with_fsync(true));
        }
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .thread_name("object-store")
            .enable_all()
            .build()
            .map_err(|error| bad(format!("cannot start threads: {error}")))?;
        Ok(ObjectStore {
            objects,
            signer,
            signing_failed: Mutex::default(),
            outage: Mutex::default(),
            root,
            url: without_secrets(url),
            runtime: Some(runtime),
            deletion_locks: DeletionLocks::new(),
            snapshots: SnapshotCache::default(),
            markers: MarkerCache::default(),
        })
    }

    /// Returns the options from environment variables that start with `AWS_`, `GOOGLE_` or
    /// `AZURE_`.
    pub fn options_of_environment() -> Vec<(String, String)> {
        let is_ours = |key: &str| OPTION_PREFIXES.iter().any(|prefix| key.starts_with(prefix));
        std::env::vars_os()
            .filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?)))
            .filter(|(key, _)| is_ours(key))
            .collect()
    }

    fn path(&self, id: &ChunkId) -> Path {
        let name = id.to_string();
        self.root.clone().join(CHUNKS).join(&name[..2]).join(name.as_str())
    }

    /// Runs a request on the threads of this store and waits for the result. Unlike `block_on`,
    /// this also works when it is called from async code.
    fn wait<T: Send + 'static>(
        &self,
        action: &str,
        work: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> Result<T> {
        let failed =
            |reason: String| Error::Remote { action: format!("{action} in {}", self.url), reason };
        let Some(runtime) = &self.runtime else { return Err(failed("the store is closed".into())) };
        if let Some(reason) = self.outage.lock().unwrap_or_else(PoisonError::into_inner).clone() {
            return Err(failed(reason));
        }
        let (send, receive) = mpsc::sync_channel(1);
        runtime.handle().spawn(async move { send.send(work.await) });
        match receive.recv() {
            Ok(Ok(done)) => Ok(done),
            Ok(Err(error)) => Err(failed(describe_failure(&error))),
            Err(_) => Err(failed("the request was aborted".into())),
        }
    }

    /// Makes all new requests fail immediately with this reason, until it is set to `None`.
    pub fn set_outage(&self, reason: Option<String>) {
        *self.outage.lock().unwrap_or_else(PoisonError::into_inner) = reason;
    }
}

impl Drop for ObjectStore {
    fn drop(&mut self) {
        // This does not wait for the threads: waiting would panic if async code drops the store.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl ChunkStore for ObjectStore {
    fn missing(&self, ids: &[ChunkId]) -> Result<Vec<ChunkId>> {
        let oldest = now() - REFRESH_AGE.as_secs() as i64;
        let asked: Vec<(ChunkId, Path)> = ids.iter().map(|id| (*id, self.path(id))).collect();
        let objects = self.objects.clone();
        self.wait("find existing chunks", async move {
            stream::iter(asked)
                .map(|(id, path)| {
                    let objects = objects.clone();
                    async move {
                        match objects.head(&path).await {
                            Ok(meta) if meta.last_modified.timestamp() >= oldest => Ok(None),
                            Ok(_) => Ok(Some(id)),
                            Err(error) if is_not_found(&error) => Ok(Some(id)),
                            Err(error) => Err(error),
                        }
                    }
                })
                .buffered(MAX_CONCURRENT_REQUESTS)
                .try_filter_map(|missing| std::future::ready(Ok(missing)))
                .try_collect()
                .await
        })
    }

    fn put(&self, chunks: &[EncodedChunk]) -> Result<()> {
        let _protected = self.deletion_locks.protect(chunks);
        let mut seen = HashSet::new();
        let puts: Vec<(Path, Bytes)> = chunks
            .iter()
            .filter(|chunk| seen.insert(chunk.id))
            .map(|chunk| (self.path(&chunk.id), chunk.bytes.clone()))
            .collect();
        let objects = self.objects.clone();
        self.wait("write chunks", async move {
            stream::iter(puts)
                .map(|(path, bytes)| {
                    let objects = objects.clone();
                    async move { objects.put(&path, bytes.into()).await }
                })
                .buffer_unordered(MAX_CONCURRENT_REQUESTS)
                .try_for_each(|_| std::future::ready(Ok(())))
                .await
        })
    }

    fn get(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        let asked: Vec<(ChunkId, Path)> = ids.iter().map(|id| (*id, self.path(id))).collect();
        let objects = self.objects.clone();
        // An error of a single chunk has precedence over the general error of the request.
        let wrong: Arc<Mutex<Option<Error>>> = Arc::default();
        let recorded_error = wrong.clone();
        let got = self.wait("read chunks", async move {
            stream::iter(asked)
                .map(|(id, path)| {
                    let (objects, recorded_error) = (objects.clone(), recorded_error.clone());
                    async move {
                        let record_error = |error| {
                            recorded_error
                                .lock()
                                .unwrap_or_else(PoisonError::into_inner)
                                .get_or_insert(error);
                        };
                        let object = objects.get(&path).await.inspect_err(|error| {
                            if is_not_found(error) {
                                record_error(Error::Missing { id });
                            }
                        })?;
                        if object.meta.size > MAX_PACKED as u64 {
                            record_error(Error::Damaged {
                                id,
                                reason: "it exceeds the size limit for chunks",
                            });
                            return Ok(EncodedChunk { id, bytes: Bytes::new() });
                        }
                        Ok(EncodedChunk { id, bytes: object.bytes().await? })
                    }
                })
                .buffered(MAX_CONCURRENT_REQUESTS)
                .try_collect()
                .await
        });
        match wrong.lock().unwrap_or_else(PoisonError::into_inner).take() {
            Some(error) => Err(error),
            None => got,
        }
    }
}

fn is_not_found(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::NotFound { .. })
}

fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs() as i64)
}

/// Removes the user name, password and query string from a URL, because they can contain secrets.
fn without_secrets(url: &str) -> String {
    let address = url.split(['?', '#']).next().unwrap_or_default();
    match address.split_once("://") {
        Some((scheme, rest)) => {
            let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            format!("{scheme}://{}{path}", host.rsplit('@').next().unwrap_or_default())
        }
        None => address.to_owned(),
    }
}

/// Returns the message of a failed request with its cause, which the `object_store` crate omits.
fn describe_failure(error: &object_store::Error) -> String {
    let line = one_line(error);
    if METADATA_PATHS.iter().any(|path| line.contains(path)) {
        return format!(
            "no credentials were found: set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and \
             AWS_ENDPOINT_URL, or the GOOGLE_ or AZURE_ variables of your store ({line})"
        );
    }
    let causes = std::iter::successors(std::error::Error::source(error), |cause| cause.source());
    match causes.filter_map(|cause| cause.downcast_ref::<std::io::Error>()).last() {
        Some(cause) if !line.contains(&cause.to_string()) => format!("{line}: {cause}"),
        _ => line,
    }
}

/// Returns the error message on one line with at most 500 characters. HTTP stores can return long
/// messages.
fn one_line(error: &object_store::Error) -> String {
    let text = error.to_string();
    let mut line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if let Some((at, _)) = line.char_indices().nth(500) {
        line.truncate(at);
        line.push('…');
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_credentials_are_named() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            use std::io::{Read as _, Write as _};
            let (mut stream, _) = listener.accept().unwrap();
            let _ = stream.read(&mut [0; 4096]);
            stream.write_all(b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n").unwrap();
        });
        let options = [
            ("aws_metadata_endpoint", &*address),
            ("aws_endpoint", &*address),
            ("aws_allow_http", "true"),
        ];
        let options = options.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let store = ObjectStore::new("s3://bucket/files", options).unwrap();
        let error = store.check_available().unwrap_err().to_string();
        assert!(error.contains("no credentials were found: set AWS_ACCESS_KEY_ID"), "{error}");
    }

    #[test]
    fn messages_contain_no_secrets_of_addresses() {
        for (url, shown) in [
            ("s3://bucket/a/b", "s3://bucket/a/b"),
            ("https://me:secret@host:1/a?sig=secret#x", "https://host:1/a"),
            ("https://me:secret@host", "https://host"),
            ("nothing", "nothing"),
        ] {
            assert_eq!(without_secrets(url), shown);
        }
        let error = ObjectStore::new("ftp://me:secret@host/", []).err().unwrap();
        assert_eq!(error.code(), "blobs/address");
        assert!(!error.to_string().contains("secret"), "{error}");
    }

    #[test]
    fn chunks_can_be_stored_in_memory_and_in_files() {
        let dir = tempfile::tempdir().unwrap();
        for url in ["memory:///a/b".to_owned(), format!("file://{}", dir.path().display())] {
            let store = ObjectStore::new(&url, []).unwrap();
            let [one, two] = [b"one", b"two"].map(|content| EncodedChunk::new(content).unwrap());
            assert_eq!(store.missing(&[one.id, two.id]).unwrap(), [one.id, two.id]);
            store.put(&[one.clone(), one.clone()]).unwrap();
            assert_eq!(store.missing(&[one.id, two.id]).unwrap(), [two.id]);
            assert_eq!(store.get(&[two.id]).unwrap_err().code(), "blobs/missing-chunk");
            store.put(std::slice::from_ref(&two)).unwrap();
            assert_eq!(store.get(&[two.id, one.id]).unwrap(), [two, one]);
        }
    }

    #[test]
    fn store_can_be_used_and_dropped_in_async_code() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            let store = ObjectStore::new("memory:///", []).unwrap();
            assert_eq!(store.missing(&[ChunkId::of(b"x")]).unwrap().len(), 1);
        });
    }
}
