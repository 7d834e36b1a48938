//! Safe wrappers for system calls that the standard library does not offer.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

fn check(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Changes the owner and group of an open file. This also works for files that were opened with
/// `O_PATH`.
pub fn chown(file: &File, user: u32, group: u32) -> io::Result<()> {
    // SAFETY: the empty path ends with a null byte and stands for the file itself.
    check(unsafe {
        libc::fchownat(file.as_raw_fd(), c"".as_ptr(), user, group, libc::AT_EMPTY_PATH)
    })?;
    Ok(())
}

/// Returns the current time in milliseconds since the Unix epoch.
pub fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// A file descriptor from which all signals of the process are read, instead of handling them
/// asynchronously.
pub struct Signals {
    fd: OwnedFd,
    /// The signals that came from outside of the container, and when each was first read.
    external: RefCell<BTreeMap<i32, i64>>,
}

impl Signals {
    /// Blocks all signals, so that they are delivered only through the returned value. This works
    /// even for PID 1, where the kernel normally ignores signals that have no handler.
    pub fn take_over() -> io::Result<Self> {
        // SAFETY: sigfillset initialises `all`, and the new descriptor has no other owner.
        unsafe {
            let mut all = std::mem::zeroed();
            libc::sigfillset(&raw mut all);
            check(libc::sigprocmask(libc::SIG_SETMASK, &raw const all, std::ptr::null_mut()))?;
            let fd =
                check(libc::signalfd(-1, &raw const all, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK))?;
            Ok(Self { fd: OwnedFd::from_raw_fd(fd), external: RefCell::default() })
        }
    }

    pub fn fd(&self) -> RawFd {
        self.fd.as_raw_fd()
    }

    /// Returns the number of the next pending signal, or `None` if there is none.
    pub fn next(&self) -> Option<i32> {
        let size = size_of::<libc::signalfd_siginfo>();
        // SAFETY: the struct only contains integers, and `size` is its size.
        let (read, info) = unsafe {
            let mut info: libc::signalfd_siginfo = std::mem::zeroed();
            (libc::read(self.fd(), (&raw mut info).cast(), size), info)
        };
        if usize::try_from(read) != Ok(size) {
            return None;
        }
        let number = i32::try_from(info.ssi_signo).ok()?;
        // A sender outside of the PID namespace has the ID 0. The entrypoint only has a parent in
        // its container if the engine adds an init process, which forwards the engine's signals.
        // With codes other than `SI_USER`, the sender can choose its ID.
        let is_external = [0, std::os::unix::process::parent_id()].contains(&info.ssi_pid);
        if is_external && info.ssi_code == libc::SI_USER {
            self.external.borrow_mut().entry(number).or_insert_with(now_ms);
        }
        Some(number)
    }

    /// Returns when [`Signals::next`] first read this signal from a sender outside of the
    /// container, in milliseconds since the Unix epoch.
    pub fn find_external_ms(&self, signal: i32) -> Option<i64> {
        self.external.borrow().get(&signal).copied()
    }
}

/// Configures a command to execute a file directly, with the given arguments and environment and
/// with all signals unblocked. The standard library falls back to a shell for unknown file formats,
/// whereas Tekton reports an error.
pub fn execute_in(
    command: &mut std::process::Command,
    file: CString,
    argv: Vec<CString>,
    env: Vec<CString>,
) {
    use std::os::unix::process::CommandExt;
    let addresses = |texts: &[CString]| -> Vec<usize> {
        texts.iter().map(|text| text.as_ptr().expose_provenance()).chain([0]).collect()
    };
    let lists = [(addresses(&argv), argv), (addresses(&env), env)];
    let run = move || {
        let [argv, env] = lists.each_ref().map(|(addresses, _)| addresses.as_ptr().cast());
        // SAFETY: the lists end with a null pointer, the strings end with a null byte, and all of
        // them exist until the call.
        unsafe {
            // `nohup` and background jobs ignore these signals, and a shell could not trap them.
            for signal in [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT] {
                libc::signal(signal, libc::SIG_DFL);
            }
            let mut none = std::mem::zeroed();
            libc::sigemptyset(&raw mut none);
            check(libc::sigprocmask(libc::SIG_SETMASK, &raw const none, std::ptr::null_mut()))?;
            check(libc::execve(file.as_ptr(), argv, env))?;
        }
        Ok(())
    };
    // SAFETY: the child process only makes system calls, and allocates no memory.
    unsafe { command.pre_exec(run) };
}

/// A file descriptor to wait for, and whether it became ready.
pub struct PollEntry {
    poll: libc::pollfd,
}

impl PollEntry {
    /// Creates an entry that is ready when the descriptor can be read.
    pub fn new(fd: RawFd) -> Self {
        Self { poll: libc::pollfd { fd, events: libc::POLLIN, revents: 0 } }
    }

    /// Creates a poll entry that is ready when the descriptor is readable. `None` creates a
    /// placeholder that is never ready.
    pub fn optional(fd: Option<RawFd>) -> Self {
        Self::new(fd.unwrap_or(-1))
    }

    /// Creates an entry that is ready when the descriptor can be read (if `reads` is true) or
    /// written (if `writes` is true).
    pub fn readable_or_writable(fd: RawFd, reads: bool, writes: bool) -> Self {
        let events = if reads { libc::POLLIN } else { 0 } | if writes { libc::POLLOUT } else { 0 };
        // Otherwise, a closed descriptor would be reported even if it is not needed.
        let fd = if events == 0 { -1 } else { fd };
        Self { poll: libc::pollfd { fd, events, revents: 0 } }
    }

    /// Returns whether the descriptor became ready. This is also the case if the other end was
    /// closed.
    pub fn is_ready(&self) -> bool {
        self.poll.revents != 0
    }
}

/// Waits until one of the descriptors is ready or the timeout expires. The timeout is rounded up to
/// milliseconds.
pub fn wait(entries: &mut [PollEntry], timeout: Option<Duration>) {
    let timeout = match timeout {
        None => -1,
        Some(timeout) => i32::try_from(timeout.as_nanos().div_ceil(1_000_000)).unwrap_or(i32::MAX),
    };
    let count =
        libc::nfds_t::try_from(entries.len()).expect("a handful because callers pass a fixed few");
    // SAFETY: `PollEntry` only contains a pollfd (see the assertion below), so this is an array
    // with `count` elements.
    unsafe { libc::poll(entries.as_mut_ptr().cast(), count, timeout) };
}

const _: () = assert!(size_of::<PollEntry>() == size_of::<libc::pollfd>());

/// Sleeps for a fixed time. Use this only to poll for conditions that have no change notification.
pub fn sleep(time: Duration) {
    wait(&mut [], Some(time));
}

/// Removes a child process that has ended from the kernel's process table. Returns its process ID,
/// and its exit code or signal. Returns `None` if no child process has ended.
pub fn reap() -> Option<(i32, Exit)> {
    let mut status = 0;
    // SAFETY: `status` is a valid location for the result.
    let pid = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG) };
    if pid <= 0 {
        return None;
    }
    let exit = if libc::WIFEXITED(status) {
        Exit::Code(libc::WEXITSTATUS(status))
    } else {
        Exit::Signal(libc::WTERMSIG(status))
    };
    Some((pid, exit))
}

/// Returns whether this process has child processes that are still running. Removes the others from
/// the kernel's process table.
pub fn has_running_children() -> bool {
    loop {
        // SAFETY: waitpid accepts a null pointer for the status.
        let pid = unsafe { libc::waitpid(-1, std::ptr::null_mut(), libc::WNOHANG) };
        if pid <= 0 {
            return pid == 0;
        }
    }
}

/// Kills all other processes of the container, as the kernel does when its first process exits.
/// Returns false and does nothing if this process is not the first one.
pub fn kill_rest_of_container() -> bool {
    if std::process::id() != 1 {
        return false;
    }
    // SAFETY: kill does not access memory. It only reaches the PID namespace of this process.
    unsafe { libc::kill(-1, libc::SIGKILL) };
    true
}

/// The way in which a process ended: with an exit code, or killed by a signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    Code(i32),
    Signal(i32),
}

/// Sends a signal to all processes of a process group. Does nothing if the group does not exist any
/// more.
pub fn signal_group(group: i32, signal: i32) {
    // SAFETY: kill does not access memory. The condition excludes 0 and 1, which would select other
    // processes.
    if group > 1 {
        unsafe { libc::kill(-group, signal) };
    }
}

/// Sends a signal to a process. Does nothing if the process does not exist any more.
pub fn signal_process(process: i32, signal: i32) {
    // SAFETY: kill does not access memory. The condition excludes 0 and -1, which would select
    // other processes.
    if process > 1 {
        unsafe { libc::kill(process, signal) };
    }
}

/// The capacity in bytes of a pipe that [`widen`] has enlarged. It is the kernel's default limit
/// for users without privileges.
const WIDE_PIPE_SIZE: libc::c_int = 1 << 20;

/// Creates a pipe with a non-blocking read end. Child processes inherit neither end.
///
/// The pipe is in packet mode, so each read returns the data of one write, up to 4 KiB. It holds
/// only one packet, which keeps the writer at most one write ahead of the reader. Reading two such
/// pipes in turn therefore nearly preserves the order of the writes.
pub fn pipe() -> io::Result<(File, OwnedFd)> {
    let mut ends = [0; 2];
    // SAFETY: `ends` has space for two descriptors, which have no other owner.
    unsafe {
        check(libc::pipe2(ends.as_mut_ptr(), libc::O_CLOEXEC | libc::O_DIRECT))?;
        let (read, write) = (File::from_raw_fd(ends[0]), OwnedFd::from_raw_fd(ends[1]));
        check(libc::fcntl(read.as_raw_fd(), libc::F_SETFL, libc::O_NONBLOCK))?;
        // The pipe then has the size of one page. If the kernel refuses this, only the order of the
        // output is less exact.
        libc::fcntl(read.as_raw_fd(), libc::F_SETPIPE_SZ, 1);
        Ok((read, write))
    }
}

/// Enlarges a pipe created by [`pipe`] and disables packet mode, so that the reader does not slow
/// down a process with heavy output. The capacity stays unchanged if the user's pipe limit is
/// reached.
pub fn widen(pipe: &File, writing_end: &OwnedFd) {
    // SAFETY: fcntl does not access memory here.
    unsafe { libc::fcntl(pipe.as_raw_fd(), libc::F_SETPIPE_SZ, WIDE_PIPE_SIZE) };
    set_packet_mode(writing_end, false);
}

/// Reverts [`widen`]: the pipe gets its small capacity and packet mode again. Returns false if this
/// is impossible, because the pipe contains too much data.
pub fn narrow(pipe: &File, writing_end: &OwnedFd) -> bool {
    // SAFETY: fcntl does not access memory here.
    let narrowed = unsafe { libc::fcntl(pipe.as_raw_fd(), libc::F_SETPIPE_SZ, 1) } >= 0;
    if narrowed {
        set_packet_mode(writing_end, true);
    }
    narrowed
}

/// Enables or disables packet mode, in which each read returns the data of one write. Other flags
/// of the pipe do not change, because they belong to the command.
fn set_packet_mode(writing_end: &OwnedFd, packets: bool) {
    // SAFETY: fcntl does not access memory here.
    unsafe {
        let flags = libc::fcntl(writing_end.as_raw_fd(), libc::F_GETFL);
        if flags >= 0 {
            let others = flags & !libc::O_DIRECT;
            let flags = if packets { others | libc::O_DIRECT } else { others };
            libc::fcntl(writing_end.as_raw_fd(), libc::F_SETFL, flags);
        }
    }
}

/// Makes writes to a pipe block again. Programs such as Node.js can leave it in non-blocking mode.
pub fn set_blocking(writing_end: &OwnedFd) {
    // SAFETY: fcntl does not access memory here.
    unsafe {
        let flags = libc::fcntl(writing_end.as_raw_fd(), libc::F_GETFL);
        if flags >= 0 {
            libc::fcntl(writing_end.as_raw_fd(), libc::F_SETFL, flags & !libc::O_NONBLOCK);
        }
    }
}

/// Returns the number of bytes that can be read from a pipe without waiting.
pub fn readable_bytes(pipe: &File) -> usize {
    let mut count: libc::c_int = 0;
    // SAFETY: FIONREAD writes one integer.
    let result = unsafe { libc::ioctl(pipe.as_raw_fd(), libc::FIONREAD, &raw mut count) };
    if result < 0 { 0 } else { usize::try_from(count).unwrap_or(0) }
}

/// Sets a file's timestamps to the current time, to notify processes that watch the file. Errors
/// are ignored.
pub fn touch(file: &File) {
    // SAFETY: the descriptor is open, and a null pointer stands for the current time.
    unsafe { libc::futimens(file.as_raw_fd(), std::ptr::null()) };
}

/// Returns whether a file is stored in memory instead of on a disk.
pub fn is_in_memory(file: &File) -> bool {
    // SAFETY: statfs is plain data, which the call may fill.
    unsafe {
        let mut found: libc::statfs = std::mem::zeroed();
        libc::fstatfs(file.as_raw_fd(), &raw mut found) == 0 // The types depend on the C library.
            && i128::from(found.f_type) == i128::from(libc::TMPFS_MAGIC)
    }
}

/// Returns the free space in bytes on the file's disk, or `None` if it is unknown.
pub fn free_space(file: &File) -> Option<u64> {
    // SAFETY: statvfs is plain data, which the call may fill.
    let (result, found) = unsafe {
        let mut found: libc::statvfs = std::mem::zeroed();
        (libc::fstatvfs(file.as_raw_fd(), &raw mut found), found)
    };
    // The types depend on the C library. Some file systems report no sizes.
    let free = u128::from(found.f_bavail) * u128::from(found.f_frsize);
    u64::try_from(free).ok().filter(|_| result == 0 && found.f_blocks > 0)
}

/// Returns whether the file system supports punching holes in this file to free disk space.
pub fn can_free_ranges(file: &File) -> bool {
    let mode = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;
    // Try it at an offset without data.
    let (nowhere, length) = (1 << 40, 4096);
    // SAFETY: the descriptor is open, and fallocate does not access memory.
    unsafe { libc::fallocate(file.as_raw_fd(), mode, nowhere, length) == 0 }
}

/// Returns whether this process can execute the file.
pub fn is_executable(path: &Path) -> bool {
    let Ok(path) = CString::new(path.as_os_str().as_bytes()) else {
        return false;
    };
    // SAFETY: `path` ends with a null byte.
    unsafe { libc::faccessat(libc::AT_FDCWD, path.as_ptr(), libc::X_OK, libc::AT_EACCESS) == 0 }
}

/// Returns whether the file system of a path was mounted with `noexec`, so that programs on it
/// cannot be executed.
pub fn is_on_noexec_mount(path: &Path) -> bool {
    let Ok(path) = CString::new(path.as_os_str().as_bytes()) else {
        return false;
    };
    // SAFETY: an all-zero `statvfs` is valid, `path` ends with a null byte, and both exist during
    // the call.
    unsafe {
        let mut found: libc::statvfs = std::mem::zeroed();
        libc::statvfs(path.as_ptr(), &raw mut found) == 0 && found.f_flag & libc::ST_NOEXEC != 0
    }
}

// Constants of the kernel that the crate libc does not define.
const DN_MODIFY: libc::c_ulong = 0x2;
const DN_CREATE: libc::c_ulong = 0x4;
const DN_RENAME: libc::c_ulong = 0x10;
const DN_MULTISHOT: libc::c_ulong = 0x8000_0000;

/// A directory watcher that sends `SIGIO` to this process whenever a file is created or changed.
///
/// It uses `F_NOTIFY` rather than the newer inotify, which may be limited to 128 instances across
/// all of a user's containers.
pub struct DirectoryWatch {
    _directory: File,
}

impl DirectoryWatch {
    /// Starts watching a directory. [`Signals::take_over`] must have been called before.
    pub fn new(directory: &Path) -> io::Result<Self> {
        let directory = File::open(directory)?;
        let events = DN_MODIFY | DN_CREATE | DN_RENAME | DN_MULTISHOT;
        // SAFETY: the descriptor is open, and fcntl does not access memory here.
        check(unsafe { libc::fcntl(directory.as_raw_fd(), libc::F_NOTIFY, events) })?;
        Ok(Self { _directory: directory })
    }
}

/// Watches files, and reports which of them were written or touched.
pub struct FileWatch {
    fd: OwnedFd,
}

impl FileWatch {
    pub fn new() -> io::Result<Self> {
        // SAFETY: inotify_init1 does not access memory, and the new descriptor has no other owner.
        unsafe {
            let flags = libc::IN_CLOEXEC | libc::IN_NONBLOCK;
            Ok(Self { fd: OwnedFd::from_raw_fd(check(libc::inotify_init1(flags))?) })
        }
    }

    pub fn fd(&self) -> RawFd {
        self.fd.as_raw_fd()
    }

    /// Starts watching a file. Returns the number by which [`FileWatch::touched`] identifies it.
    pub fn add(&self, file: &Path) -> io::Result<i32> {
        let path = CString::new(file.as_os_str().as_bytes())?;
        // SAFETY: `path` ends with a null byte.
        check(unsafe {
            libc::inotify_add_watch(self.fd(), path.as_ptr(), libc::IN_MODIFY | libc::IN_ATTRIB)
        })
    }

    /// Reads all pending events, and returns the watch IDs of the touched files. A file is touched
    /// if its timestamps changed but its content did not.
    pub fn touched(&self) -> Vec<i32> {
        let mut touched = Vec::new();
        let mut buffer = [0u8; 4096];
        loop {
            // SAFETY: the length is that of the buffer, and the descriptor does not block.
            let read = unsafe { libc::read(self.fd(), buffer.as_mut_ptr().cast(), buffer.len()) };
            let Some(mut rest) = usize::try_from(read).ok().and_then(|read| buffer.get(..read))
            else {
                return touched;
            };
            if rest.is_empty() {
                return touched;
            }
            // An event consists of a header and a name. The last field of the header is the length
            // of the name, which is 0 for files.
            while let Some((head, after)) = rest.split_at_checked(size_of::<libc::inotify_event>())
            {
                let word = |at: usize| {
                    u32::from_ne_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]])
                };
                if word(4) & libc::IN_ATTRIB != 0 {
                    touched.extend(i32::try_from(word(0)));
                }
                rest = after.get(word(12) as usize..).unwrap_or_default();
            }
        }
    }
}

/// Frees the disk space of a part of a file, which then reads as zeros. Does nothing if the file
/// system does not support this.
pub fn free_range(file: &File, from: u64, length: u64) {
    let mode = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;
    if let (Ok(from), Ok(length)) = (i64::try_from(from), i64::try_from(length)) {
        // SAFETY: the descriptor is open, and fallocate does not access memory.
        unsafe { libc::fallocate(file.as_raw_fd(), mode, from, length) };
    }
}

/// Disconnects this process and its future child processes from the network, by moving it to a new
/// network namespace.
pub fn leave_network() -> io::Result<()> {
    // SAFETY: unshare does not access memory, and there is only one thread.
    if unsafe { libc::unshare(libc::CLONE_NEWNET) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Returns the message of an operating system error as Go would format it: in lower case and
/// without the error number.
pub fn describe_error(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or(&text);
    let mut letters = text.chars();
    letters.next().map(|first| first.to_lowercase().chain(letters).collect()).unwrap_or_default()
}

/// Keeps commands that do not run as root from inheriting capabilities. Podman makes those of a
/// container ambient, whereas Docker and Kubernetes give them only to root.
pub fn clear_ambient_capabilities() {
    let (clear, unused) =
        (libc::c_long::from(libc::PR_CAP_AMBIENT_CLEAR_ALL), libc::c_long::from(0));
    // SAFETY: this prctl does not access memory. It only fails on kernels without such capabilities.
    unsafe { libc::prctl(libc::PR_CAP_AMBIENT, clear, unused, unused, unused) };
}
