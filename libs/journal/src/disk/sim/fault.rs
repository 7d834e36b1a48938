//! The operations of a simulated disk, their duration, and the errors that tests inject.

use std::io;
use std::path::PathBuf;

/// The kind of an operation on a simulated disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OperationKind {
    /// Opens a file, lists a directory, or reads metadata.
    Look,
    /// Reads bytes from a file.
    Read,
    /// Writes bytes to a file.
    Write,
    /// Changes the length of a file.
    SetLength,
    /// Syncs a file.
    Sync,
    /// Creates a file or directory.
    Create,
    /// Renames a file or directory.
    Rename,
    /// Removes a file or directory.
    Remove,
    /// Syncs a directory.
    SyncDirectory,
}

impl OperationKind {
    fn changes_something(self) -> bool {
        !matches!(self, OperationKind::Look | OperationKind::Read)
    }
}

/// An injected fault, which makes selected operations on a simulated disk fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The kind of operation that fails. `None` means every operation that changes the disk.
    pub on: Option<OperationKind>,
    /// The number of operations that succeed before the first failure.
    pub after: u64,
    /// The maximum number of operations that fail.
    pub times: u64,
    /// The error that a failed operation returns.
    pub error: io::ErrorKind,
}

impl Fault {
    /// Creates a fault that makes the next operation of this kind fail once with an I/O error.
    pub fn next(on: OperationKind) -> Fault {
        Fault { on: Some(on), after: 0, times: 1, error: io::ErrorKind::Other }
    }

    /// Counts an operation of this kind, and returns whether the fault makes it fail.
    pub(super) fn affects(&mut self, kind: OperationKind) -> bool {
        let concerned = self.on.map_or(kind.changes_something(), |on| on == kind);
        if !concerned || self.times == 0 {
            return false;
        }
        if self.after > 0 {
            self.after -= 1;
            return false;
        }
        self.times -= 1;
        true
    }
}

/// The duration of operations, in nanoseconds of simulated time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OperationCosts {
    /// The duration of every operation.
    pub operation: u64,
    /// The additional duration for each KiB that is read or written.
    pub kibibyte: u64,
    /// The additional duration for syncing a file or directory.
    pub sync: u64,
}

impl OperationCosts {
    pub(super) fn total(&self, kind: OperationKind, bytes: u64) -> u64 {
        let sync = matches!(kind, OperationKind::Sync | OperationKind::SyncDirectory);
        self.operation
            + self.kibibyte.saturating_mul(bytes) / 1024
            + if sync { self.sync } else { 0 }
    }
}

/// A recorded operation on a simulated disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The kind of the operation.
    pub kind: OperationKind,
    /// The affected file or directory.
    pub path: PathBuf,
    /// The position in the file, in bytes.
    pub offset: u64,
    /// The number of bytes to read or write.
    pub bytes: u64,
    /// Whether the operation failed because of an injected fault.
    pub failed: bool,
    /// The duration in nanoseconds of simulated time.
    pub cost: u64,
}
