//! Waits for changes to the files of a directory with inotify. A reader can thus follow the journal
//! of another process without polling.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

use crate::Error;

/// Detects changes in a directory since the last call of `wait`.
#[derive(Debug)]
pub struct DirectoryWatch {
    inotify: OwnedFd,
}

impl DirectoryWatch {
    /// Watches for files that are created or written in a directory.
    pub fn new(dir: &Path) -> Result<DirectoryWatch, Error> {
        let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)
            .map_err(|error| Error::io("watch the directory", dir)(error.into()))?;
        DirectoryWatch { inotify }.add(dir, WatchFlags::MODIFY | WatchFlags::CREATE)
    }

    /// Also watches another directory, for files that their writer closes.
    pub fn and_closed_files(self, dir: &Path) -> Result<DirectoryWatch, Error> {
        self.add(dir, WatchFlags::CLOSE_WRITE)
    }

    fn add(self, dir: &Path, events: WatchFlags) -> Result<DirectoryWatch, Error> {
        inotify::add_watch(&self.inotify, dir, events | WatchFlags::MOVED_TO)
            .map_err(|error| Error::io("watch the directory", dir)(error.into()))?;
        Ok(self)
    }

    /// Waits for a change and returns `true`. Returns `false` after the timeout.
    pub fn wait(&self, timeout: Duration) -> bool {
        let timeout = Timespec::try_from(timeout.max(Duration::from_millis(1))).ok();
        let ready =
            poll(&mut [PollFd::new(&self.inotify, PollFlags::IN)], timeout.as_ref()) == Ok(1);
        let mut events = [0u8; 4096];
        while ready && rustix::io::read(&self.inotify, &mut events).is_ok_and(|read| read > 0) {}
        ready
    }
}
