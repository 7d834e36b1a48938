//! A file whose modification time shows how long the process of a run has lived.
//!
//! A process that is killed cannot record how its run left a directory. A later restore then
//! compares the times of files with this time, to distinguish files written by the run from files
//! that the user has edited afterwards.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use rustix::fs::{Timespec, Timestamps, UTIME_NOW, futimens};

/// The interval at which the modification time of the heartbeat file is updated.
const UPDATE_INTERVAL: Duration = Duration::from_millis(100);

/// Updates the modification time of a file until this value is dropped. The time shows when this
/// process was last alive.
pub struct Heartbeat {
    file: PathBuf,
    /// Stops the thread that updates the file, when this sender is dropped.
    _stop: Sender<()>,
}

impl Heartbeat {
    /// Creates the heartbeat file and starts updating it.
    ///
    /// Returns `None` on failure. Without a heartbeat, changes cannot be attributed to a killed
    /// run, so a restore keeps both versions of more files.
    pub fn start(file: PathBuf) -> Option<Heartbeat> {
        let opened = File::options().create(true).append(true).mode(0o600).open(&file).ok()?;
        let (stop, stopped) = channel::<()>();
        std::thread::spawn(move || {
            while let Err(RecvTimeoutError::Timeout) = stopped.recv_timeout(UPDATE_INTERVAL) {
                update_time(&opened);
            }
        });
        Some(Heartbeat { file, _stop: stop })
    }

    /// Sets the modification time of the heartbeat file to the end of the run.
    pub fn mark_end(&self) {
        if let Ok(file) = File::options().append(true).open(&self.file) {
            update_time(&file);
        }
    }

    /// Removes the heartbeat file. It is no longer needed when the changes of the run have been
    /// recorded.
    pub fn remove(self) {
        // A remaining file does no harm.
        let _ = std::fs::remove_file(&self.file);
    }
}

/// Sets the modification time of a file to the current time. Uses the clock of the file system, so
/// that the time can be compared with those of other files.
fn update_time(file: &File) {
    let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
    let _ = futimens(file, &Timestamps { last_access: now, last_modification: now });
}
