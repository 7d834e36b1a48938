//! The log in which `lend` and `take-back` list the files whose access control list they have set.
//!
//! This gives each file a new change time. With the times before and after it, an index of the files can
//! tell these changes from all others, and the files need not be read again.

use std::fs::{self, File, Metadata};
use std::io::{BufWriter, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use crate::access_list::AccessList;
use crate::wire::{DecodeError, Decoder, Encoder};

/// Returns the path of the log that belongs to the record of a directory.
#[must_use]
pub fn log_path(record: &Path) -> PathBuf {
    record.with_extension("changes")
}

/// An entry of the log.
#[derive(Debug, PartialEq, Eq)]
pub struct ListChange<'a> {
    pub inode: u64,
    /// The change times, as seconds and nanoseconds.
    pub before: (i64, u32),
    pub after: (i64, u32),
    /// The encoded list, or `None` if the file only has its mode now.
    pub list: Option<&'a [u8]>,
}

impl<'a> ListChange<'a> {
    /// Returns the complete entries of a log.
    pub fn decode_all(log: &'a [u8]) -> impl Iterator<Item = ListChange<'a>> {
        let mut decoder = Decoder::new(log);
        std::iter::from_fn(move || Self::decode(&mut decoder).ok())
    }

    fn decode(d: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        let mut time = || Ok::<_, DecodeError>((d.i64()?, d.i64()? as u32));
        let (before, after) = (time()?, time()?);
        let (inode, list) = (d.u64()?, d.bytes()?);
        Ok(Self { inode, before, after, list: Some(list).filter(|list| !list.is_empty()) })
    }
}

/// Records the files whose change time Tenon itself has changed, so that an index can still trust them.
/// `ChangeLog::default()` records nothing. If a record is lost, Tenon only reads that file again.
#[derive(Default)]
pub struct ChangeLog(Option<Mutex<BufWriter<File>>>);

impl ChangeLog {
    /// Opens the log of a record, if the agent has created one.
    #[must_use]
    pub fn open(record: &Path) -> Self {
        let file = File::options().append(true).open(log_path(record));
        Self(file.ok().map(|file| Mutex::new(BufWriter::with_capacity(64 << 10, file))))
    }

    /// Records that the file at `path`, which had the metadata `before`, has just been given `list`.
    pub fn add(&self, path: &Path, before: &Metadata, list: &AccessList) {
        let Some(log) = self.0.as_ref().filter(|_| before.is_file()) else { return };
        let content = |it: &Metadata| (it.ino(), it.len(), it.mtime(), it.mtime_nsec());
        let after = fs::symlink_metadata(path).ok();
        let Some(after) = after.filter(|after| content(after) == content(before)) else { return };
        let mut e = Encoder::default();
        for time in [before.ctime(), before.ctime_nsec(), after.ctime(), after.ctime_nsec()] {
            e.i64(time);
        }
        e.u64(before.ino());
        e.bytes(&list.delegate().map(|_| list.encode()).unwrap_or_default());
        let _ = log.lock().unwrap_or_else(PoisonError::into_inner).write_all(&e.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access_list::Delegate;

    #[test]
    fn only_files_with_the_same_content_are_logged() {
        let base = tempfile::tempdir().unwrap();
        let (record, file) = (base.path().join("1"), base.path().join("file"));
        fs::write(log_path(&record), "").unwrap();
        fs::write(&file, "old").unwrap();
        let before = file.metadata().unwrap();
        let granted = AccessList::with_delegate(0o644, Delegate::Group(7));
        let log = ChangeLog::open(&record);
        log.add(&file, &before, &granted);
        log.add(&file, &before, &AccessList::from_mode(0o644));
        fs::write(&file, "longer").unwrap();
        log.add(&file, &before, &granted);
        drop(log);
        let bytes = fs::read(log_path(&record)).unwrap();
        let lists: Vec<_> = ListChange::decode_all(&bytes).map(|change| change.list).collect();
        assert_eq!(lists, [Some(&granted.encode()[..]), None]);
    }
}
