//! Locks that keep the deletion of chunks and running backups apart.
//!
//! A process first writes its own file to `locks/`, and then lists that folder. If two processes do
//! this at once, at least one sees the other. A deletion then gives up, and a backup waits.
//!
//! A process renews its file regularly, so that the file of a killed process can expire. A process
//! that could not renew its file stops well before others ignore it.

use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use tenon_blobs::ObjectStore;
use tenon_fault::{Fault, codes};

use super::copy::lock;
use super::destination::Destination;
use super::error::{BackupError, Result};

const RENEWAL_INTERVAL: Duration = Duration::from_secs(30);
/// The time after the last renewal for which a process relies on its own lock.
const VALIDITY: Duration = Duration::from_secs(300);
/// The age, in seconds, at which the lock of another process is deleted.
const EXPIRY_SECONDS: i64 = 600;

/// The prefix of the lock of a running backup.
pub(super) const BACKUP: &str = "backup-";
/// The prefix of the lock of a process that deletes chunks.
pub(super) const DELETION: &str = "deletion-";

/// A lock in a destination. Dropping the value releases it.
pub(super) struct Lock {
    store: Arc<ObjectStore>,
    name: String,
    /// The time of the last renewal. The wall clock also advances while the machine is suspended.
    renewed: Arc<Mutex<SystemTime>>,
    renewer: Option<(Sender<()>, JoinHandle<()>)>,
}

impl Lock {
    pub fn acquire(destination: &Destination, prefix: &str) -> Result<Lock> {
        let store = destination.store.clone();
        let name = format!("{prefix}{:016x}", tenon_journal::disk::real().entropy());
        let renewed = Arc::new(Mutex::new(SystemTime::now()));
        let file = lock_file(&name);
        store.put_file(&file, Bytes::new())?;
        let (stop, stopped) = mpsc::channel::<()>();
        let thread = std::thread::spawn({
            let (store, renewed) = (store.clone(), renewed.clone());
            move || {
                while stopped.recv_timeout(RENEWAL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    let began = SystemTime::now();
                    if store.put_file(&file, Bytes::new()).is_ok() && is_valid(&renewed) {
                        *lock(&renewed) = began;
                    }
                }
            }
        });
        Ok(Lock { store, name, renewed, renewer: Some((stop, thread)) })
    }

    /// Returns whether another process holds a lock with this prefix. Deletes expired locks.
    pub fn is_held_by_other(&self, prefix: &str) -> Result<bool> {
        let locks = self.store.list_files("locks")?;
        // Both times come from the store, so the clocks of the processes do not matter.
        let own = locks.iter().find(|(name, _)| *name == self.name).ok_or_else(lost_lock)?;
        let oldest = own.1 - EXPIRY_SECONDS;
        let expired = locks.iter().filter(|(_, written)| *written < oldest);
        let expired: Vec<String> = expired.map(|(name, _)| lock_file(name)).collect();
        self.store.remove_files(&expired)?;
        Ok(locks.iter().any(|(name, written)| name.starts_with(prefix) && *written >= oldest))
    }

    /// Fails if the lock may have expired at any time since it was acquired.
    pub fn check(&self) -> Result<()> {
        if is_valid(&self.renewed) { Ok(()) } else { Err(lost_lock()) }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.renewer.take() {
            drop(stop);
            let _ = thread.join();
        }
        // If the file cannot be deleted, it expires.
        let _ = self.store.remove_files(&[lock_file(&self.name)]);
    }
}

fn lock_file(name: &str) -> String {
    format!("locks/{name}")
}

fn is_valid(renewed: &Mutex<SystemTime>) -> bool {
    !lock(renewed).elapsed().is_ok_and(|age| age >= VALIDITY)
}

fn lost_lock() -> BackupError {
    let message = "the lock in the destination has expired, because this process was suspended or \
                   could not renew it";
    let fault = Fault::new(codes::CONFLICT_BACKUP_LOCK, message);
    BackupError::Storage(fault.hint("repeat the command, which reuses the data that was copied"))
}
