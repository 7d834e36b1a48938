//! A program that reads the event stream, and is killed repeatedly. After a restart, it continues
//! after the last complete line in its file, possibly at another node.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tenon_tests::process::Process;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::Failure;
use crate::processes::{log, spawn_into};
use crate::random::Random;
use crate::watch::seq;

/// The name of the subscriber, with which the names of its files begin.
const NAME: &str = "subscriber";
/// Error codes that a node must never return to a subscriber that continues at its last event.
const REFUSALS: [&str; 3] = ["gone/events", "invalid/since", "unavailable/archive"];
/// The number of bytes at the end of the file in which the last complete line is searched. It is
/// larger than any line.
const END: u64 = 1 << 20;

/// A program that reads the event stream, and is killed repeatedly.
pub struct Subscriber {
    binary: PathBuf,
    urls: Vec<String>,
    dir: PathBuf,
    /// The running command `tenon events`, if the subscriber currently uses it.
    program: Option<Process>,
    /// The running HTTP request, if the subscriber currently uses one instead of `tenon events`.
    request: JoinSet<io::Result<()>>,
    /// The last event that was stored when the subscriber was last started. It sometimes continues
    /// from there, and gets some events again.
    noted: u64,
    /// The number of times that the subscriber was killed.
    pub kills: usize,
}

impl Subscriber {
    /// Creates a subscriber that is not running and has no events yet.
    pub fn new(binary: &Path, urls: &[String], dir: &Path) -> Subscriber {
        Subscriber {
            binary: binary.to_owned(),
            urls: urls.to_vec(),
            dir: dir.to_owned(),
            program: None,
            request: JoinSet::new(),
            noted: 0,
            kills: 0,
        }
    }

    /// Returns the path of the file with all received events.
    pub fn file(&self) -> PathBuf {
        self.dir.join(format!("{NAME}.events"))
    }

    fn log(&self) -> PathBuf {
        log(&self.dir, NAME)
    }

    /// Returns the errors in the log that no node should have returned.
    pub fn refused(&self) -> Vec<String> {
        let log = std::fs::read_to_string(self.log()).unwrap_or_default();
        let is_refusal = |line: &&str| REFUSALS.iter().any(|code| line.contains(code));
        log.lines().filter(is_refusal).map(str::to_owned).collect()
    }

    /// Repeatedly kills and restarts the subscriber, until this future is dropped.
    pub async fn for_ever(&mut self, random: &mut Random) -> Result<(), Failure> {
        loop {
            let last = self.resume().await?;
            // A subscriber that saves its position only occasionally receives some events twice.
            let since = if random.below(3) == 0 { self.noted } else { last };
            self.noted = last;
            if random.below(2) == 0 {
                self.follow(since)?;
            } else {
                let url = random.pick(&self.urls).clone();
                let files = append(&self.file()).and_then(|file| Ok((file, append(&self.log())?)));
                let (file, log) =
                    files.map_err(|error| format!("the subscriber's files: {error}"))?;
                self.request.spawn(async move { request(&url, since, file, log).await });
            }
            sleep(Duration::from_millis(random.between(100, 2000))).await;
            self.kill().await;
            self.kills += 1;
        }
    }

    /// Starts the subscriber for the last time, and waits until it has received the event `last`,
    /// or until the time limit.
    pub async fn catch_up(&mut self, last: u64, limit: Duration) -> Result<(), Failure> {
        let since = self.resume().await?;
        self.follow(since)?;
        let began = Instant::now();
        while end_of(&self.file()).map_err(|error| error.to_string())?.1 < last
            && began.elapsed() < limit
        {
            sleep(Duration::from_millis(50)).await;
        }
        self.kill().await;
        Ok(())
    }

    async fn kill(&mut self) {
        self.program.take().iter_mut().for_each(Process::kill);
        self.request.shutdown().await;
    }

    /// Kills the subscriber, and removes an incomplete line from the end of its file. Returns the
    /// `seq` of the last stored event.
    async fn resume(&mut self) -> Result<u64, Failure> {
        self.kill().await;
        let resumed = append(&self.file()).and_then(|file| {
            let (length, last) = end_of(&self.file())?;
            file.set_len(length)?;
            Ok(last)
        });
        resumed.map_err(|error| format!("the subscriber's file: {error}"))
    }

    fn follow(&mut self, since: u64) -> Result<(), Failure> {
        let mut command = Command::new(&self.binary);
        command.args(["events", "--follow", "--server", &self.urls.join(",")]);
        command.args(["--since", &since.to_string()]);
        self.program = Some(spawn_into(command, &self.dir, NAME, &self.file())?);
        Ok(())
    }
}

fn append(file: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(file)
}

/// Returns the length of all complete lines in a file, and the `seq` of the last event.
fn end_of(file: &Path) -> io::Result<(u64, u64)> {
    let mut file = File::open(file)?;
    let begin = file.metadata()?.len().saturating_sub(END);
    file.seek(SeekFrom::Start(begin))?;
    let mut end = Vec::new();
    file.read_to_end(&mut end)?;
    let whole = end.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    let last = end[..whole].rsplit(|byte| *byte == b'\n').find_map(seq);
    Ok((begin + whole as u64, last.unwrap_or(0)))
}

/// Requests the event stream over HTTP, and appends it to the file. Appends an error response to
/// the log.
async fn request(url: &str, since: u64, mut file: File, mut log: File) -> io::Result<()> {
    let host = url.trim_start_matches("http://");
    let mut node = TcpStream::connect(host).await?;
    let asked = format!(
        "GET /v1/events?follow=true&since={since} HTTP/1.0\r\nhost: {host}\r\naccept: */*\r\n\r\n"
    );
    node.write_all(asked.as_bytes()).await?;
    let mut read = Vec::new();
    let head = loop {
        if let Some(at) = read.windows(4).position(|end| end == b"\r\n\r\n") {
            break at + 4;
        }
        if node.read_buf(&mut read).await? == 0 {
            return Ok(());
        }
    };
    if !read.starts_with(b"HTTP/1.0 200") {
        // The response contains an error instead of events.
        node.read_to_end(&mut read).await?;
        read.push(b'\n');
        return log.write_all(&read);
    }
    read.drain(..head);
    loop {
        file.write_all(&read)?;
        read.clear();
        if node.read_buf(&mut read).await? == 0 {
            return Ok(());
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_was_cut_short_does_not_count() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("events");
        for (text, whole, last) in [
            ("", 0, 0),
            ("{\"seq\":7}\n{\"seq\":8", 10, 7),
            ("{\"seq\":7}\n{\"kind\":\"stream-error\"}\n", 34, 7),
        ] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(end_of(&file).unwrap(), (whole, last), "{text}");
        }
    }
}
