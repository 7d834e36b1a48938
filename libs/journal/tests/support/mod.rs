//! Support for crash tests: writers in separate processes that are killed or lose power, and small
//! disks.
//!
//! A test starts its own test program again with a role in an environment variable. The test
//! `play_role`, which is otherwise ignored, then executes this role. Mounts are created in a private
//! mount namespace, so that nothing remains afterwards.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]
#![allow(dead_code, reason = "not every crash test needs all of it")]

use std::fs;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::{BufRead, BufReader, Lines, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

const ROLE: &str = "TENON_TEST_ROLE";
const DIR: &str = "TENON_TEST_DIR";

/// Returns the role of this process and its directory.
pub fn current_role() -> (String, PathBuf) {
    let read = |name| std::env::var(name).expect("the parent test sets the role");
    (read(ROLE), PathBuf::from(read(DIR)))
}

/// Returns the command that starts this program with a role.
pub fn role_command(name: &str, dir: &Path) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["play_role", "--ignored", "--nocapture", "--test-threads=1"])
        .env(ROLE, name)
        .env(DIR, dir);
    command.stdout(Stdio::piped());
    command
}

/// Executes a role in a process that can mount file systems.
pub fn run_role_with_mounts(name: &str) {
    let dir = tempfile::tempdir().unwrap();
    let unshare = ["--mount", "--map-root-user"];
    // Loop devices need the real root user; a tmpfs does not.
    let unshare = if rustix::process::geteuid().is_root() { &unshare[..1] } else { &unshare[..] };
    let inner = role_command(name, dir.path());
    let mut command = Command::new("unshare");
    command.args(unshare).arg(inner.get_program()).args(inner.get_args());
    command.env(ROLE, name).env(DIR, dir.path());
    let output = command.stdout(Stdio::piped()).stderr(Stdio::piped()).output().unwrap();
    let (out, err) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    // The process also succeeds if it finds no test `play_role`.
    assert!(output.status.success() && out.contains(" 1 passed;"), "{out}\n{err}");
    println!("{out}");
}

/// Mounts a tmpfs on a new directory.
pub fn mount_tmpfs(at: &Path, kibibytes: u32) {
    let size = format!("size={kibibytes}k");
    mount(&["-t", "tmpfs", "-o", &size], Path::new("tmpfs"), at);
}

/// Creates an ext4 file system in the file `image` and mounts it on a new directory.
pub fn mount_ext4(image: &Path, at: &Path, mebibytes: u64) {
    fs::File::create(image).unwrap().set_len(mebibytes << 20).unwrap();
    run(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0"]).arg(image));
    mount_image(image, at);
}

fn mount_image(image: &Path, at: &Path) {
    mount(&["-o", "loop"], image, at);
}

fn mount(arguments: &[&str], what: &Path, at: &Path) {
    fs::create_dir_all(at).unwrap();
    let status = Command::new("mount").args(arguments).arg(what).arg(at).status().unwrap();
    assert!(status.success(), "cannot mount {what:?}: this test needs root and loop devices");
}

fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}

/// Reports on standard output that all records up to `number` are synced.
pub fn acknowledge(number: u64) {
    // The line is written with a single call. Otherwise, a killed process could leave half a line
    // with a smaller number.
    std::io::stdout().write_all(format!("\nack {number}\n").as_bytes()).unwrap();
}

/// A process that writes records until it is killed, and acknowledges the synced ones.
pub struct WriterState {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    last: u64,
}

impl WriterState {
    /// Starts a process with this role.
    pub fn start(role_name: &str, dir: &Path) -> WriterState {
        let mut child = role_command(role_name, dir).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        WriterState { child, lines, last: 0 }
    }

    /// Waits for this number of acknowledgements.
    pub fn wait_for(&mut self, acknowledgements: u64) {
        let lines = self.lines.by_ref().map_while(Result::ok);
        let numbers = lines.filter_map(|line| line.strip_prefix("ack ")?.parse().ok());
        self.last = numbers.take(acknowledgements as usize).last().unwrap_or(self.last);
    }

    /// Pauses the process at any point of its work.
    pub fn stop(&self) {
        run(Command::new("kill").args(["-STOP", &self.child.id().to_string()]));
    }

    /// Kills the process and returns the last acknowledged number.
    pub fn kill(mut self) -> u64 {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        // The process may have written more acknowledgements before it ended.
        self.wait_for(u64::MAX);
        self.last
    }
}

/// Returns a random number.
pub fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}

/// Starts and kills a writer several times. `check` returns the last record that exists afterwards.
pub fn kill_repeatedly(
    role_name: &str,
    dir: &Path,
    rounds: u32,
    mut check: impl FnMut(&Path) -> u64,
) {
    for round in 0..rounds {
        let mut writer = WriterState::start(role_name, dir);
        writer.wait_for(1 + random() % 40);
        let last = writer.kill();
        let found = check(dir);
        assert!(found >= last, "round {round}: {last} was acknowledged, {found} is there");
    }
}

/// Simulates power failures while a process with the given role writes. The process uses the directory `data` of an ext4 image. The
/// image is copied while the process is paused, so that the copy only contains what was flushed to
/// the disk. `check` returns the last record that exists in the copy.
pub fn simulate_power_failures(
    role_name: &str,
    dir: &Path,
    rounds: u32,
    mut check: impl FnMut(&Path) -> u64,
) {
    let name = |name: &str| dir.join(name);
    let (image, live, after) = (name("image"), name("live"), name("after"));
    mount_ext4(&image, &live, 96);
    for round in 0..rounds {
        let mut writer = WriterState::start(role_name, &live.join("data"));
        writer.wait_for(1 + random() % 60);
        // A random delay ensures that some power failures happen during a write or a sync.
        std::thread::park_timeout(Duration::from_micros(random() % 20_000));
        writer.stop();
        // Each copy has its own file. The loop device of the previous copy can exist longer than
        // its mount, and its cached data would otherwise be used for the new copy.
        let copy = name(&format!("copy-{round}"));
        copy_consistently(&image, &copy, &live);
        let last = writer.kill();
        mount_image(&copy, &after);
        let found = check(&after.join("data"));
        assert!(found >= last, "round {round}: {last} was acknowledged, {found} is there");
        run(Command::new("umount").arg(&after));
        fs::remove_file(&copy).unwrap();
        println!("round {round}: acknowledged {last}, found {found}");
    }
    run(Command::new("umount").arg(&live));
}

/// Copies the image of the file system that is mounted at `live`. Repeats the copy if the file
/// system was written to meanwhile: the copy could otherwise contain later writes, but not earlier
/// ones that were already synced.
fn copy_consistently(image: &Path, copy: &Path, live: &Path) {
    for _ in 0..100 {
        let before = count_writes(live);
        run(Command::new("cp").args(["--sparse=always"]).args([image, copy]));
        if before.is_some() && before == count_writes(live) {
            return;
        }
    }
    panic!("the file system is written to without end");
}

/// Returns the number of write requests and of written sectors of a file system's device, or `None`
/// while it is being written to.
fn count_writes(mounted: &Path) -> Option<(u64, u64)> {
    let device = fs::metadata(mounted).unwrap().dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let stat = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).unwrap();
    // According to Documentation/block/stat.rst of Linux, the 5th and 7th numbers count writes, and
    // the 9th counts active requests.
    let numbers: Vec<u64> = stat.split_whitespace().map(|number| number.parse().unwrap()).collect();
    (numbers[8] == 0).then_some((numbers[4], numbers[6]))
}

/// Fills the disk with the file `ballast`, except for `free` bytes.
pub fn fill_up_to(ballast: &Path, free: u64) {
    let mut file = fs::File::create(ballast).unwrap();
    while file.write_all(&[1; 64 << 10]).is_ok() {}
    let length = file.metadata().unwrap().len();
    file.set_len(length.saturating_sub(free)).unwrap();
    file.sync_all().unwrap();
}
