//! Waits for file events of the kernel, and for signals from other threads.
//!
//! On most machines, each user can have 128 inotify instances, and every desktop program uses some
//! of them. Therefore the whole process shares one instance. A separate thread reads its events and
//! notifies the watchers. If no instance is available, the files are polled.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;

/// The interval at which files are checked for changes if the kernel cannot report them (inotify).
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The inotify instance that the whole process shares, or `None` if it was not needed yet.
static SHARED_INSTANCE: Mutex<Option<Arc<InotifyInstance>>> = Mutex::new(None);

struct InotifyInstance {
    events: OwnedFd,
    /// The watchers to notify when a file changes, by the watch descriptor of the file.
    watchers: Mutex<HashMap<i32, Vec<Arc<Notifier>>>>,
}

/// Tells one watcher that its files have changed.
struct Notifier {
    wake: File,
    /// The watch descriptors of the files whose metadata has changed since the last check.
    touched: Mutex<Vec<i32>>,
}

/// Watches files for changes. A thread can wait for them with [`Inotify::wait`].
pub struct Inotify {
    notifier: Arc<Notifier>,
    instance: Option<Arc<InotifyInstance>>,
    watches: Vec<i32>,
    /// Whether the files must be checked periodically, because the kernel cannot watch all of them.
    needs_polling: bool,
}

/// Allows another thread to interrupt [`Inotify::wait`].
pub struct Waker {
    notifier: Arc<Notifier>,
}

impl Inotify {
    /// Creates a watcher that does not watch any files yet.
    pub fn new() -> io::Result<Inotify> {
        let wake = File::from(eventfd(0, EventfdFlags::NONBLOCK | EventfdFlags::CLOEXEC)?);
        let notifier = Arc::new(Notifier { wake, touched: Mutex::default() });
        let instance = InotifyInstance::get().inspect_err(|error| {
            tracing::debug!(
                %error,
                "no inotify instance is available, so the record files are polled"
            );
        });
        let needs_polling = instance.is_err();
        Ok(Inotify { notifier, instance: instance.ok(), watches: Vec::new(), needs_polling })
    }

    /// Returns a handle with which another thread can interrupt [`Inotify::wait`].
    pub fn waker(&self) -> Waker {
        Waker { notifier: self.notifier.clone() }
    }

    /// Starts to watch a file for new data and changed metadata. Returns the number that identifies
    /// the file in events, or -1 if the file must be checked periodically.
    pub fn watch(&mut self, path: &Path) -> io::Result<i32> {
        let watch = match &self.instance {
            Some(instance) => instance.watch(path, &self.notifier),
            None => return Ok(-1),
        };
        match watch {
            Ok(watch) => {
                self.watches.push(watch);
                Ok(watch)
            }
            // The user has reached the maximum number of watched files.
            Err(Errno::NOSPC) => {
                self.needs_polling = true;
                Ok(-1)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Waits until a watched file has changed, another thread has used a [`Waker`], or the timeout
    /// has expired. Returns the watch descriptors of the files whose metadata has changed.
    pub fn wait(&mut self, timeout: Option<Duration>) -> io::Result<Vec<i32>> {
        let timeout = match self.needs_polling {
            true => Some(timeout.unwrap_or(POLL_INTERVAL).min(POLL_INTERVAL)),
            false => timeout,
        };
        let timeout = timeout.map(|timeout| timeout.max(Duration::from_millis(1)));
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        match poll(&mut [PollFd::new(&self.notifier.wake, PollFlags::IN)], timeout.as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        // It does not matter which file was written, because checking each file is cheap.
        let _ = (&self.notifier.wake).read(&mut [0; 8]);
        Ok(std::mem::take(&mut *lock(&self.notifier.touched)))
    }
}

impl Drop for Inotify {
    fn drop(&mut self) {
        if let Some(instance) = &self.instance {
            self.watches.iter().for_each(|watch| instance.leave(*watch, &self.notifier));
        }
    }
}

impl Waker {
    /// Interrupts the thread that waits in [`Inotify::wait`].
    pub fn wake(&self) {
        self.notifier.ring();
    }
}

impl Notifier {
    fn ring(&self) {
        // If the counter is full, the watcher is notified anyway.
        let _ = (&self.wake).write(&1u64.to_ne_bytes());
    }
}

impl InotifyInstance {
    fn get() -> io::Result<Arc<InotifyInstance>> {
        let mut only = lock(&SHARED_INSTANCE);
        if let Some(instance) = &*only {
            return Ok(instance.clone());
        }
        let events = inotify::init(CreateFlags::CLOEXEC)?;
        let instance = Arc::new(InotifyInstance { events, watchers: Mutex::default() });
        let reader = instance.clone();
        std::thread::Builder::new().name("file-events".to_owned()).spawn(move || reader.read())?;
        *only = Some(instance.clone());
        Ok(instance)
    }

    /// Reads the events of the kernel and notifies the watchers, until the process ends.
    fn read(&self) {
        let mut buffer = [MaybeUninit::uninit(); 16 << 10];
        let mut reader = inotify::Reader::new(&self.events, &mut buffer);
        loop {
            // The watch descriptor of each file, and whether its metadata has changed.
            let mut events = Vec::new();
            while events.is_empty() || !reader.is_buffer_empty() {
                match reader.next() {
                    Ok(event) => {
                        events.push((event.wd(), event.events().contains(ReadFlags::ATTRIB)));
                    }
                    Err(Errno::INTR) => {}
                    Err(error) => return tracing::error!(%error, "cannot read file events"),
                }
            }
            events.sort_unstable();
            events.dedup();
            let watchers = lock(&self.watchers);
            for (watch, is_touched) in events {
                // The kernel has lost events, so all watchers are notified.
                if watch < 0 {
                    watchers.values().flatten().for_each(|notifier| notifier.ring());
                }
                for notifier in watchers.get(&watch).into_iter().flatten() {
                    if is_touched {
                        lock(&notifier.touched).push(watch);
                    }
                    notifier.ring();
                }
            }
        }
    }

    fn watch(&self, path: &Path, notifier: &Arc<Notifier>) -> Result<i32, Errno> {
        let mut watchers = lock(&self.watchers);
        let watch =
            inotify::add_watch(&self.events, path, WatchFlags::MODIFY | WatchFlags::ATTRIB)?;
        watchers.entry(watch).or_default().push(notifier.clone());
        Ok(watch)
    }

    fn leave(&self, watch: i32, notifier: &Arc<Notifier>) {
        let mut watchers = lock(&self.watchers);
        let Some(others) = watchers.get_mut(&watch) else { return };
        others.retain(|other| !Arc::ptr_eq(other, notifier));
        if others.is_empty() {
            watchers.remove(&watch);
            // An error is harmless, for example if the file was deleted.
            let _ = inotify::remove_watch(&self.events, watch);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn instances() -> usize {
        let files = fs::read_dir("/proc/self/fd").unwrap().flatten();
        let names = files.filter_map(|file| fs::read_link(file.path()).ok());
        names.filter(|name| name.to_string_lossy().contains("inotify")).count()
    }

    #[test]
    fn watchers_share_one_inotify_instance() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        fs::write(&path, "").unwrap();
        let watch = || {
            let mut inotify = Inotify::new().unwrap();
            inotify.watch(&path).unwrap();
            inotify
        };
        let mut watchers: Vec<Inotify> = (0..300).map(|_| watch()).collect();
        assert_eq!(instances(), 1);
        // The other watchers still receive events after one of them was dropped.
        watchers.truncate(2);
        fs::write(&path, "more").unwrap();
        for watcher in &mut watchers {
            watcher.wait(None).unwrap();
        }
        let now = std::time::SystemTime::now();
        let both = fs::FileTimes::new().set_accessed(now).set_modified(now);
        fs::File::open(&path).unwrap().set_times(both).unwrap();
        for watcher in &mut watchers {
            while watcher.wait(None).unwrap().is_empty() {}
        }
    }
}
