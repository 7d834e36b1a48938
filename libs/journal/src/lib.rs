//! An append-only log of records on disk, split into segment files and protected by checksums.
//!
//! A [`Journal`] is a directory of segment files. Only one writer can open a journal at a time,
//! because the writer locks the directory. Records have consecutive indices.
//!
//! - [`Journal::append`] buffers records in memory.
//! - [`Journal::sync`] writes the buffered records and calls `fdatasync`. After it returns, the
//!   records survive `kill -9` and a power failure. Concurrent callers share one `fdatasync`.
//! - [`Journal::open`] removes an incomplete write from the end of the log. If any other part is
//!   damaged, it returns an error with the file and the position, and changes nothing.
//! - A [`Reader`] follows a journal that is written by the same process or by another one.
//!
//! A journal does not interpret its records. The module [`output`] contains the compressed format
//! of step output, which other crates store in journals.
//!
//! ```
//! # let dir = tempfile::tempdir().unwrap();
//! # let dir = dir.path();
//! use tenon_journal::{Journal, Options};
//!
//! let (journal, recovered) = Journal::open(dir, Options::default())?;
//! assert_eq!(recovered.last_index, 0);
//! let first = journal.append(&[b"one", b"two"])?;
//! assert_eq!(journal.sync()?, first + 1); // both records are on the disk now
//! let mut reader = journal.reader(first);
//! while let Some(record) = reader.next()? {
//!     println!("{}: {} bytes", record.index, record.payload.len());
//! }
//! # Ok::<(), tenon_journal::Error>(())
//! ```

#![forbid(unsafe_code)]

mod active;
pub mod bugs;
pub mod codes;
mod cursor;
mod directory;
pub mod disk;
mod error;
mod frame;
mod journal;
mod maintain;
pub mod output;
mod read_range;
mod reader;
mod recover;
mod replace;
mod segment;
mod watch;

pub use error::Error;
pub use frame::MAX_RECORD;
pub use journal::{Iter, Journal, Options, Verify};
pub use reader::{Reader, Record};
pub use recover::{RecoveryReport, TornWrite};
pub use replace::{ClosedSegment, Replacement};
pub use watch::DirectoryWatch;
