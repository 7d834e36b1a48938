//! Remembers how much of a container's log is already in its record file. If the connection breaks
//! or the agent is restarted, no line is lost or written twice.
//!
//! Kubernetes can return a log from a given second on. The lines always have the same order,
//! although their timestamps can be slightly out of order, because two streams are mixed. Therefore
//! the lines of the latest two seconds are counted, and as many lines are skipped when the log is
//! requested again.

#![expect(clippy::disallowed_methods, reason = "no container mounts these files")]

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use tenon_entrypoint::frame::{Frame, Reader, Stream};

/// The disk space in bytes that a record file may take on any disk.
const MIN_SIZE_LIMIT: u64 = 16 << 20;
/// A larger record file takes at most the free space divided by this number. The limit is generous,
/// because a step in the cluster does not wait for the agent, and its node deletes old lines.
const FREE_SPACE_DIVISOR: u64 = 4;
/// The interval at which the size of a full record file is checked.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A cursor into a container's log that marks how much has been copied to the record file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LogPosition {
    /// The latest timestamp of a copied line, in whole seconds since the Unix epoch.
    second: i64,
    /// The number of copied lines whose timestamp is one second earlier than `second`.
    before: u64,
    /// The number of copied lines whose timestamp falls within `second`.
    now: u64,
    /// The latest timestamp of a copied line, in milliseconds since the Unix epoch.
    latest: i64,
    /// The number of bytes copied from an incomplete last line, or 0 if the last line is complete.
    part: u64,
    /// The length that the record file had at this position, in bytes.
    length: u64,
    /// Whether the start of the container was already written to the record file.
    #[serde(rename = "began")]
    pub has_start: bool,
    #[serde(rename = "over")]
    pub has_end: bool,
}

impl LogPosition {
    /// Returns the Unix time in seconds from which to request the log when resuming, or `None` to
    /// request the whole log.
    pub fn request_since(&self) -> Option<i64> {
        (self.latest > 0).then_some(self.second - 1)
    }

    /// Returns the latest timestamp of a copied line, in milliseconds since the Unix epoch.
    pub fn latest(&self) -> i64 {
        self.latest
    }

    /// Records that a line, or a part of a line, was copied.
    fn count(&mut self, time_ms: i64, bytes: &[u8]) {
        let second = time_ms.div_euclid(1000);
        if self.part == 0 {
            match second - self.second {
                0 => self.now += 1,
                -1 => self.before += 1,
                1 => (self.second, self.before, self.now) = (second, self.now, 1),
                2.. => (self.second, self.before, self.now) = (second, 0, 1),
                _ => {}
            }
            self.latest = self.latest.max(time_ms);
        }
        self.part = if bytes.ends_with(b"\n") { 0 } else { self.part + bytes.len() as u64 };
    }

    /// Returns the lines that must be skipped when the log is requested again, because they were
    /// already copied.
    pub fn lines_to_skip(&self) -> KnownLines {
        KnownLines {
            lines: self.before + self.now,
            from: self.second - 1,
            latest: self.latest,
            part: self.part,
        }
    }
}

/// The lines at the start of a requested log that were already copied to the record file.
#[derive(Clone, Copy, Debug)]
pub(super) struct KnownLines {
    lines: u64,
    from: i64,
    latest: i64,
    part: u64,
}

impl KnownLines {
    /// Returns how many bytes of the next line were already copied to the record file. `u64::MAX`
    /// stands for the whole line.
    pub fn known_bytes(&mut self, time_ms: i64) -> u64 {
        // This line is newer than all known lines, so the known lines are no longer part of the
        // log.
        if self.lines == 0 || time_ms > self.latest {
            self.lines = 0;
            return 0;
        }
        if time_ms.div_euclid(1000) < self.from {
            return u64::MAX;
        }
        self.lines -= 1;
        // The last known line may be incomplete.
        if self.lines == 0 && self.part > 0 { self.part } else { u64::MAX }
    }
}

/// Copies the log of a container in the cluster to a record file, and remembers the position.
pub(super) struct RecordWriter {
    record: File,
    position_file: File,
    pub position: LogPosition,
    buffer: Vec<u8>,
}

impl RecordWriter {
    /// Opens a record file for appending. The saved log position is advanced past any lines written
    /// since it was saved.
    pub fn open(path: &Path) -> io::Result<RecordWriter> {
        let record = OpenOptions::new().read(true).append(true).open(path)?;
        let position_file = path.with_extension("position");
        let noted = fs::read(&position_file).unwrap_or_default();
        let position: LogPosition = serde_json::from_slice(&noted).unwrap_or_default();
        let position_file =
            OpenOptions::new().create(true).truncate(false).write(true).open(position_file)?;
        let mut written = RecordWriter { record, position_file, position, buffer: Vec::new() };
        written.catch_up()?;
        Ok(written)
    }

    fn catch_up(&mut self) -> io::Result<()> {
        let mut more = Vec::new();
        self.record.seek(SeekFrom::Start(self.position.length))?;
        self.record.read_to_end(&mut more)?;
        let mut frames = Reader::new(&more);
        while let Some(frame) = frames.next().map_err(io::Error::other)? {
            match frame {
                Frame::Started { .. } => self.position.has_start = true,
                Frame::Ended { .. } => self.position.has_end = true,
                Frame::Output { time_ms, bytes, .. } => {
                    for line in bytes.split_inclusive(|&byte| byte == b'\n') {
                        self.position.count(time_ms, line);
                    }
                }
            }
        }
        // An incomplete frame is removed. It would never be completed, and would make the following
        // frames unreadable.
        self.position.length += frames.used() as u64;
        self.record.set_len(self.position.length)
    }

    /// Returns whether the output that is not reported yet takes too much of the disk.
    pub fn is_full(&self) -> io::Result<bool> {
        let disk = rustix::fs::fstatvfs(&self.record)?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let limit = MIN_SIZE_LIMIT.max(free / FREE_SPACE_DIVISOR);
        Ok(disk.f_blocks > 0 && tenon_confined::has_data_of_size(&self.record, limit))
    }

    /// Waits until the record file is no longer full. Like an entrypoint, it touches the file
    /// meanwhile, so that the reader frees its space.
    pub async fn wait_for_room(&self) -> io::Result<()> {
        while self.is_full()? {
            let now = SystemTime::now();
            self.record.set_times(fs::FileTimes::new().set_accessed(now).set_modified(now))?;
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    /// Appends an entry, such as the end of the container, to the record file.
    pub fn add(&mut self, frame: &Frame<'_>) -> io::Result<()> {
        frame.encode(&mut self.buffer);
        match frame {
            Frame::Started { .. } => self.position.has_start = true,
            Frame::Ended { .. } => self.position.has_end = true,
            Frame::Output { .. } => {}
        }
        self.flush()
    }

    /// Buffers a line with its newline, or a part of a line. [`RecordWriter::flush`] writes it to
    /// the record file.
    pub fn add_line(&mut self, time_ms: i64, bytes: &[u8]) {
        self.position.count(time_ms, bytes);
        Frame::Output { time_ms, stream: Stream::Stdout, bytes }.encode(&mut self.buffer);
    }

    pub fn flush(&mut self) -> io::Result<()> {
        self.record.write_all(&self.buffer)?;
        self.position.length += self.buffer.len() as u64;
        self.buffer.clear();
        let mut noted = serde_json::to_vec(&self.position)?;
        // The fixed length ensures that old data is completely overwritten.
        noted.resize(512, b' ');
        self.position_file.write_all_at(&noted, 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a new log request from the current position, and copies at most `most` lines.
    fn read(written: &mut RecordWriter, log: &[(i64, &str)], most: usize) {
        let (since, mut again) =
            (written.position.request_since(), written.position.lines_to_skip());
        let from = log.iter().filter(|(time, _)| since.is_none_or(|since| *time >= since * 1000));
        for (time, line) in from.take(most) {
            let known = usize::try_from(again.known_bytes(*time)).unwrap();
            if known < line.len() {
                written.add_line(*time, &line.as_bytes()[known..]);
            }
        }
        written.flush().unwrap();
    }

    fn text(path: &Path) -> String {
        let bytes = fs::read(path).unwrap();
        let (mut frames, mut text) = (Reader::new(&bytes), Vec::new());
        while let Some(frame) = frames.next().unwrap() {
            if let Frame::Output { bytes, .. } = frame {
                text.extend_from_slice(bytes);
            }
        }
        String::from_utf8(text).unwrap()
    }

    proptest::proptest! {
        #[test]
        fn interrupted_logs_are_copied_completely(
            steps in proptest::collection::vec((-3i64..900, 0u8..3), 1..40),
            breaks in proptest::collection::vec((0usize..12, proptest::bool::ANY), 0..12),
        ) {
            let mut time = 1_000_000;
            let lines: Vec<(i64, String)> = steps.iter().map(|(later, text)| {
                time += later;
                (time, format!("{text}\n"))
            }).collect();
            let log: Vec<(i64, &str)> =
                lines.iter().map(|(time, text)| (*time, text.as_str())).collect();
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("record");
            File::create(&path).unwrap();
            let mut written = RecordWriter::open(&path).unwrap();
            for (most, agent_dies) in breaks {
                read(&mut written, &log, most);
                if agent_dies {
                    // Simulate a crash before the position was stored and while a frame was being
                    // written.
                    drop(written);
                    fs::remove_file(path.with_extension("position")).unwrap();
                    let mut file = OpenOptions::new().append(true).open(&path).unwrap();
                    file.write_all(&[1, 0]).unwrap();
                    written = RecordWriter::open(&path).unwrap();
                }
            }
            read(&mut written, &log, usize::MAX);
            let whole: String = log.iter().map(|(_, line)| *line).collect();
            proptest::prop_assert_eq!(text(&path), whole);
        }
    }

    #[test]
    fn incomplete_lines_continue_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        File::create(&path).unwrap();
        let mut written = RecordWriter::open(&path).unwrap();
        written.add_line(5_000, b"one\n");
        written.add_line(5_100, b"a long ");
        written.flush().unwrap();
        drop(written);
        let mut written = RecordWriter::open(&path).unwrap();
        read(&mut written, &[(5_000, "one\n"), (5_100, "a long line\n"), (5_100, "two\n")], 9);
        assert_eq!(text(&path), "one\na long line\ntwo\n");
        // The lines that were already copied are no longer part of the log.
        read(&mut written, &[(9_000, "three\n")], 9);
        assert_eq!(text(&path), "one\na long line\ntwo\nthree\n");
    }
}

#[cfg(test)]
mod format_tests {
    use super::*;
    use crate::stored_formats::{assert_nothing_is_lost, rewrite};
    use crate::{FollowPlan, RunLocation};

    #[test]
    fn files_of_released_formats_lose_nothing() {
        assert_nothing_is_lost(&[
            ("agent-kubernetes-attempt", rewrite::<FollowPlan>),
            ("agent-kubernetes-position", rewrite::<LogPosition>),
            ("agent-kubernetes-run", rewrite::<RunLocation>),
        ]);
    }
}
