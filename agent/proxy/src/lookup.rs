//! Resolves the names that a task requests.

use std::collections::BTreeSet;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tenon_hosts::Destination;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// The maximum number of names that are resolved for a task at the same time. Further ones wait.
const MAX_LOOKUPS: usize = 8;
/// The timeout for resolving a name that the machine's proxy can also resolve.
const OPTIONAL_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of names whose timeout is remembered.
const MAX_SILENT_NAMES: usize = 256;

pub(crate) struct Resolver {
    lookups: Arc<Semaphore>,
    /// The names whose optional lookup has timed out. Further lookups would only delay the task.
    silent_names: Mutex<BTreeSet<String>>,
}

impl Resolver {
    pub fn new() -> Resolver {
        Resolver { lookups: Arc::new(Semaphore::new(MAX_LOOKUPS)), silent_names: Mutex::default() }
    }

    fn silent_names(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.silent_names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the addresses of a destination. An optional lookup fails after a short timeout.
    pub async fn resolve(
        &self,
        to: &Destination,
        is_optional: bool,
    ) -> io::Result<Vec<SocketAddr>> {
        if let Some(address) = to.address() {
            return Ok(vec![SocketAddr::new(address, to.port())]);
        }
        if is_optional && self.silent_names().contains(to.host()) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        // The timeout excludes this wait. Slow names could otherwise keep others from being checked.
        let permit = Arc::clone(&self.lookups).acquire_owned().await;
        let server = (to.host().to_owned(), to.port());
        let lookup = spawn_blocking(move || {
            let _permit = permit;
            Ok(server.to_socket_addrs()?.collect())
        });
        if !is_optional {
            return lookup.await?;
        }
        if let Ok(found) = timeout(OPTIONAL_LOOKUP_TIMEOUT, lookup).await {
            return found?;
        }
        let mut names = self.silent_names();
        if names.len() < MAX_SILENT_NAMES {
            names.insert(to.host().to_owned());
        }
        Err(io::ErrorKind::TimedOut.into())
    }
}
