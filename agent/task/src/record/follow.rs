//! A thread that reads the record files of an attempt while they grow.
//!
//! It waits for file events instead of polling. The events of the steps are returned strictly in
//! the order of the steps: nothing from step 2 comes before the end of step 1. Secrets in the
//! output are masked. Lines are collected in chunks of at most 64 KiB or 50 ms, and sent through a
//! bounded channel. If the receiver or the attempt's [`Pace`] is slow, the thread stops reading, and
//! the data remains in the files.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tenon_entrypoint::frame::{self, Ended, Frame};
use tenon_journal::output::Stream;
use tokio::sync::mpsc;

use super::inotify::{Inotify, Waker};
use super::lines::OutputPosition;
use super::mark::{self, Mark, PendingMark};
use super::mask_commands::MaskCommands;
use super::masker::{AttemptMasker, MaskFile, OVERFLOW_WARNING};
use super::pace::{KEPT_TAIL_BYTES, Pace};
use super::packer::{ChunkPacker, ReceiverDropped};
use super::tail::RecordTail;
use crate::mask::Masker;
use crate::pod::ContainerPlan;

const MAX_CHUNK_DELAY: Duration = Duration::from_millis(50);

/// The file that contains the output and the result of one container, and how to read it.
#[derive(Clone, Debug)]
pub struct RecordFile {
    /// The path of the file, which must exist.
    pub path: PathBuf,
    /// Whether the container is a sidecar. Sidecar output is read immediately, whereas step output
    /// waits for earlier steps to end.
    pub sidecar: bool,
    /// The position at which to start reading. After an agent restart, this skips the output that
    /// was already reported.
    pub from: Mark,
}

impl RecordFile {
    /// Returns the output files of a task attempt's containers, steps first and then sidecars.
    /// `marks` holds the position at which to resume reading each file.
    pub fn of_all<'a>(
        plans: impl Iterator<Item = &'a ContainerPlan>,
        marks: &BTreeMap<u32, Mark>,
    ) -> Vec<RecordFile> {
        let record = |(index, plan): (usize, &ContainerPlan)| RecordFile {
            path: plan.record.clone(),
            sidecar: plan.is_sidecar(),
            from: mark::of(marks, index),
        };
        plans.enumerate().map(record).collect()
    }
}

/// An event read from a container's record file, which stores its output and result.
///
/// In each variant, `index` is the file's position in the list passed to [`follow`]. `marked` is
/// where reading resumes if the agent restarts after this event.
#[derive(Debug)]
pub enum RecordEvent {
    /// The command of the container has started.
    Started {
        /// The index of the container's record file.
        index: usize,
        /// The time at which the command started, in milliseconds since the Unix epoch.
        time_ms: i64,
        /// The position in the container's output file just after this start event.
        marked: PendingMark,
    },
    /// The container has printed lines.
    Output {
        /// The index of the container's record file.
        index: usize,
        /// The time of the first line, in milliseconds since the Unix epoch.
        time_ms: i64,
        /// The number of output lines in `chunk`.
        lines: u32,
        /// The compressed output lines.
        chunk: Vec<u8>,
        /// The position in the record file after these lines.
        marked: PendingMark,
    },
    /// The container has ended. No further events follow for this file.
    Ended {
        /// The index of the container's record file.
        index: usize,
        /// The time at which the container ended, in milliseconds since the Unix epoch.
        time_ms: i64,
        /// The result of the container, such as its exit code.
        ended: Ended,
        /// The position in the container's output file just after this end event.
        marked: PendingMark,
    },
    /// The container could not write its output for several seconds, because the disk is full.
    Stalled {
        /// The index of the container's record file.
        index: usize,
    },
    /// The container has died without writing its result to the record file. No further events
    /// follow for this file.
    Died {
        /// The index of the container's record file.
        index: usize,
        /// A description of the damage if the record file is corrupted, or `None` if it only ends
        /// too early.
        damage: Option<String>,
        /// The position in the record file after the last valid data.
        marked: PendingMark,
    },
}

/// A handle of the thread that reads the record files of an attempt. The thread ends when it has
/// read all files completely, or when the handle is dropped.
pub struct RecordFollower {
    commands: Arc<Mutex<FollowerCommands>>,
    is_reading: Arc<AtomicBool>,
    waker: Waker,
    thread: Option<std::thread::JoinHandle<()>>,
}

#[derive(Default)]
struct FollowerCommands {
    dead: VecDeque<usize>,
    stop: bool,
}

impl RecordFollower {
    /// Returns whether the record files may contain output that has not reached the channel yet.
    pub fn is_reading(&self) -> bool {
        self.is_reading.load(Ordering::Acquire)
    }

    /// Tells the reader thread that a container has died, so it should not wait for more output or
    /// a result.
    pub fn mark_dead(&self, index: usize) {
        let mut commands = self.commands.lock().unwrap_or_else(PoisonError::into_inner);
        commands.dead.push_back(index);
        drop(commands);
        self.waker.wake();
    }
}

impl Drop for RecordFollower {
    fn drop(&mut self) {
        let mut commands = self.commands.lock().unwrap_or_else(PoisonError::into_inner);
        commands.stop = true;
        drop(commands);
        self.waker.wake();
        // The thread is not joined. It may be blocked by the channel until the receiver is dropped.
        self.thread.take();
    }
}

/// Starts a thread that reads the record files of an attempt while they grow, and sends their
/// events to `out`.
pub fn follow(
    records: &[RecordFile],
    secrets: AttemptMasker,
    pace: Pace,
    out: mpsc::Sender<RecordEvent>,
) -> io::Result<RecordFollower> {
    let mut inotify = Inotify::new()?;
    let waker = inotify.waker();
    let mut followed = Vec::new();
    for record in records {
        followed.push(RecordTail::new(record, &mut inotify)?);
    }
    let commands = Arc::new(Mutex::new(FollowerCommands::default()));
    let mut mask_files: Vec<_> = records.iter().map(|it| MaskFile::beside(&it.path)).collect();
    // After a restart of the agent, steps that have already ended may have added values.
    mask_files.iter_mut().for_each(|file| file.load_changes(&secrets));
    let mask_commands =
        records.iter().map(|record| MaskCommands::resume(&record.path, &secrets)).collect();
    let (masker, tails) = (secrets.current(), followed);
    let is_reading = Arc::new(AtomicBool::new(true));
    let mut work = FollowerThread {
        inotify,
        commands: commands.clone(),
        is_reading: is_reading.clone(),
        pace,
        secrets,
        mask_files,
        mask_commands,
        masker,
        out,
        tails,
    };
    let thread = std::thread::Builder::new().name("records".to_owned()).spawn(move || {
        if let Err(error) = work.run() {
            tracing::error!(%error, "cannot read the record files of an attempt");
        }
        work.is_reading.store(false, Ordering::Release);
    })?;
    Ok(RecordFollower { commands, is_reading, waker, thread: Some(thread) })
}

struct FollowerThread {
    inotify: Inotify,
    commands: Arc<Mutex<FollowerCommands>>,
    is_reading: Arc<AtomicBool>,
    pace: Pace,
    secrets: AttemptMasker,
    mask_files: Vec<MaskFile>,
    mask_commands: Vec<MaskCommands>,
    /// The masker for the values that were known when output was last read.
    masker: Masker,
    out: mpsc::Sender<RecordEvent>,
    tails: Vec<RecordTail>,
}

impl FollowerThread {
    fn run(&mut self) -> io::Result<()> {
        loop {
            {
                let mut commands = self.commands.lock().unwrap_or_else(PoisonError::into_inner);
                if commands.stop || self.out.is_closed() {
                    return Ok(());
                }
                while let Some(index) = commands.dead.pop_front() {
                    self.tails[index].dead = true;
                }
            }
            let Ok(has_read) = self.read_each()? else { return Ok(()) };
            if self.tails.iter().all(|tail| tail.has_ended) {
                return Ok(());
            }
            if !has_read {
                self.wait_for_data()?;
            }
        }
    }

    fn wait_for_data(&mut self) -> io::Result<()> {
        let next = self.tails.iter().filter_map(|tail| tail.flush_at).min();
        let timeout = next.map(|at| at.saturating_duration_since(Instant::now()));
        self.is_reading.store(false, Ordering::Release);
        let touched = self.inotify.wait(timeout)?;
        self.is_reading.store(true, Ordering::Release);
        self.pace.catch_up();
        let tails = self.tails.iter_mut();
        tails.filter(|tail| touched.contains(&tail.watch)).for_each(RecordTail::record_touch);
        Ok(())
    }

    /// Reads each record file once, so that a loud container does not block the others. A step's
    /// output is only read once the previous steps have ended. Returns whether there was any data.
    fn read_each(&mut self) -> io::Result<Result<bool, ReceiverDropped>> {
        let mut earlier_step_runs = false;
        let mut has_read = false;
        for index in 0..self.tails.len() {
            let sidecar = self.tails[index].sidecar;
            if self.tails[index].has_ended || (!sidecar && earlier_step_runs) {
                continue;
            }
            let has_data = self.tails[index].read()?;
            has_read |= has_data;
            // All data is read before the end of the container is handled.
            let handled =
                if has_data { self.read_frames(index) } else { self.handle_end_of_file(index) };
            if let Err(dropped) = handled {
                return Ok(Err(dropped));
            }
            if self.tails[index].flush_at.take_if(|at| *at <= Instant::now()).is_some() {
                self.packer(index).flush();
            }
            earlier_step_runs |= !sidecar && !self.tails[index].has_ended;
        }
        Ok(Ok(has_read))
    }

    fn handle_end_of_file(&mut self, index: usize) -> Result<(), ReceiverDropped> {
        // Dropped output occupies the file until its note is stored.
        if self.tails[index].is_writer_waiting() {
            self.packer(index).flush_with_note();
        }
        if self.tails[index].is_stalled() {
            self.send(RecordEvent::Stalled { index })?;
        }
        if self.tails[index].dead { self.finish_dead(index, None) } else { Ok(()) }
    }

    /// Loads new secret values. This must happen after output was read and before it is masked, so
    /// that the masker knows every value that was added before the output was written.
    fn update_masker(&mut self) {
        let running = self.mask_files.iter_mut().zip(&self.tails).filter(|(_, it)| !it.has_ended);
        running.for_each(|(file, _)| file.load_changes(&self.secrets));
        self.masker = self.secrets.current();
        if self.secrets.has_overflowed() {
            for tail in &mut self.tails {
                tail.pack.replacement.get_or_insert(OVERFLOW_WARNING.as_str());
            }
        }
    }

    fn read_frames(&mut self, index: usize) -> Result<(), ReceiverDropped> {
        let tail = &mut self.tails[index];
        tail.pack.pace.has_timed_out = self.pace.is_lagging() && tail.ends_with_timeout();
        let first = tail.unread_from();
        let (buffer, unread) = self.tails[index].take_unread();
        self.mask_commands[index].scan(&buffer[..unread], &self.secrets);
        self.update_masker();
        let mut reader = frame::Reader::new(&buffer[..unread]);
        let taken = loop {
            let at = first + reader.used() as u64;
            let read = reader.next();
            let next = first + reader.used() as u64;
            let known = matches!(read, Ok(Some(_))) && self.tails[index].begin_frame(at);
            match read {
                Ok(None) => break Ok(()),
                Ok(Some(Frame::Output { stream, bytes, .. })) if known => {
                    self.tails[index].restore(at, stream, bytes);
                }
                Ok(Some(_)) if known => {}
                Ok(Some(Frame::Started { time_ms })) => {
                    let tail = &mut self.tails[index];
                    tail.end_frame(next);
                    tail.pack.mark.start_reported = true;
                    let marked = tail.pack.marked();
                    self.send(RecordEvent::Started { index, time_ms, marked })?;
                }
                Ok(Some(Frame::Output { time_ms, stream, bytes })) => {
                    let tail = &self.tails[index];
                    let is_dropped = next + KEPT_TAIL_BYTES < tail.length
                        && tail.pack.skip == 0
                        && self.pace.is_hurrying(&tail.pack.pace);
                    let at = OutputPosition { frame: at, byte: 0 };
                    match is_dropped {
                        true => self.drop_output(index, time_ms, at, stream, bytes),
                        false => self.take_output(index, time_ms, at, stream, bytes),
                    }
                    self.tails[index].end_frame(next);
                }
                Ok(Some(Frame::Ended { time_ms, ended })) => {
                    self.finish_output(index);
                    let marked = self.tails[index].end(next);
                    self.send(RecordEvent::Ended { index, time_ms, ended, marked })?;
                    return Ok(());
                }
                Err(damage) => break Err(damage.to_string()),
            }
        };
        match taken {
            Ok(()) => {
                let used = reader.used();
                let tail = &mut self.tails[index];
                tail.put_back(buffer, used);
                tail.free_disk_space();
                Ok(())
            }
            Err(damage) => self.finish_dead(index, Some(damage)),
        }
    }

    fn finish_dead(&mut self, index: usize, damage: Option<String>) -> Result<(), ReceiverDropped> {
        self.finish_output(index);
        let tail = &mut self.tails[index];
        let marked = tail.end(tail.pack.mark.next);
        self.send(RecordEvent::Died { index, damage, marked })
    }

    fn take_output(
        &mut self,
        index: usize,
        time_ms: i64,
        at: OutputPosition,
        stream: frame::Stream,
        bytes: &[u8],
    ) {
        let tail = &mut self.tails[index];
        let mut packer =
            ChunkPacker { index, pack: &mut tail.pack, pace: &mut self.pace, out: &self.out };
        let stdout = (&mut tail.stdout, Stream::Stdout);
        let stderr = (&mut tail.stderr, Stream::Stderr);
        let ((lines, stream), (other, other_stream)) = match stream {
            frame::Stream::Stdout => (stdout, stderr),
            frame::Stream::Stderr => (stderr, stdout),
        };
        other.interrupt(&self.masker, |time, partial, text| {
            packer.add(time, other_stream, partial, text);
        });
        lines.push(&self.masker, time_ms, at, bytes, |time, partial, text| {
            packer.add(time, stream, partial, text);
        });
        if tail.pack.chunk.is_empty() {
            tail.flush_at = None;
        } else if tail.flush_at.is_none() {
            tail.flush_at = Some(Instant::now() + MAX_CHUNK_DELAY);
        }
    }

    /// Counts the lines of a frame as dropped. Its first and last line still pass the splitter,
    /// because a Secret can continue in a neighbouring frame.
    fn drop_output(
        &mut self,
        index: usize,
        time_ms: i64,
        at: OutputPosition,
        stream: frame::Stream,
        bytes: &[u8],
    ) {
        let tail = &mut self.tails[index];
        let mut packer =
            ChunkPacker { index, pack: &mut tail.pack, pace: &mut self.pace, out: &self.out };
        packer.flush();
        let lines = match stream {
            frame::Stream::Stdout => &mut tail.stdout,
            frame::Stream::Stderr => &mut tail.stderr,
        };
        let start = memchr::memchr(b'\n', bytes).map_or(bytes.len(), |first| first + 1);
        let end = memchr::memrchr(b'\n', bytes).map_or(bytes.len(), |last| last + 1);
        let count = memchr::memchr_iter(b'\n', &bytes[start..end]).count();
        packer.drop_lines(time_ms, count, end - start);
        for (at, part) in [(at, &bytes[..start]), (at.plus(end), &bytes[end..])] {
            lines.push(&self.masker, time_ms, at, part, |time, _, text| {
                packer.drop_lines(time, 1, text.len());
            });
        }
    }

    fn finish_output(&mut self, index: usize) {
        self.mask_commands[index].finish(&self.secrets);
        self.update_masker();
        let tail = &mut self.tails[index];
        tail.flush_at = None;
        let mut packer =
            ChunkPacker { index, pack: &mut tail.pack, pace: &mut self.pace, out: &self.out };
        for (lines, stream) in
            [(&mut tail.stdout, Stream::Stdout), (&mut tail.stderr, Stream::Stderr)]
        {
            lines.finish(&self.masker, |time, partial, text| {
                packer.add(time, stream, partial, text);
            });
        }
        packer.flush_with_note();
    }

    fn packer(&mut self, index: usize) -> ChunkPacker<'_> {
        let pack = &mut self.tails[index].pack;
        ChunkPacker { index, pack, pace: &mut self.pace, out: &self.out }
    }

    fn send(&self, followed: RecordEvent) -> Result<(), ReceiverDropped> {
        self.out.blocking_send(followed).map_err(|_| ReceiverDropped)
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, OpenOptions};
    use std::io::Write as _;
    use std::path::Path;

    use proptest::strategy::Strategy;
    use tenon_journal::output::{Dropped, unpack};
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::record::OutputWindow;

    type Line = (i64, Stream, bool, String);

    /// Reads up to `most` events from a finished record file. Returns the lines, the final
    /// position, and whether the end of the file was reached.
    fn take(
        path: &Path,
        from: Mark,
        masker: &AttemptMasker,
        most: usize,
    ) -> (Vec<Line>, Mark, bool) {
        let (out, mut followed) = mpsc::channel(1);
        let record = RecordFile { path: path.to_owned(), sidecar: false, from: from.clone() };
        let pace = Pace::new(OutputWindow::default(), CancellationToken::new());
        let follower = follow(&[record], masker.clone(), pace, out).unwrap();
        let (mut lines, mut mark, mut over) = (Vec::new(), from, false);
        for _ in 0..most {
            let marked = match followed.blocking_recv() {
                Some(RecordEvent::Output { chunk, marked, .. }) => {
                    let chunk = unpack(&chunk).unwrap();
                    let one = |line: tenon_journal::output::Line<'_>| {
                        (line.time_ms, line.stream, line.partial, line.text.to_owned())
                    };
                    lines.extend(chunk.lines().map(one));
                    marked
                }
                Some(RecordEvent::Started { marked, .. }) => marked,
                Some(RecordEvent::Ended { marked, .. }) => {
                    over = true;
                    marked
                }
                other => panic!("{other:?}"),
            };
            assert!(marked.mark.first_needed() >= mark.first_needed());
            mark = marked.mark;
            if over {
                break;
            }
        }
        drop(follower);
        (lines, mark, over)
    }

    fn write(path: &Path, frames: &[Frame<'_>]) {
        let mut bytes = Vec::new();
        frames.iter().for_each(|frame| frame.encode(&mut bytes));
        OpenOptions::new().create(true).append(true).open(path).unwrap().write_all(&bytes).unwrap();
    }

    /// Returns the log for a new record file. Pieces that start with `!` go to stderr.
    fn log_of(path: &Path, pieces: &[&str]) -> String {
        fs::write(path, "").unwrap();
        for piece in pieces {
            let stream =
                if piece.starts_with('!') { frame::Stream::Stderr } else { frame::Stream::Stdout };
            write(path, &[Frame::Output { time_ms: 1, stream, bytes: piece.as_bytes() }]);
        }
        write(path, &[Frame::Ended { time_ms: 2, ended: Ended::default() }]);
        let (lines, _, _) = take(path, Mark::default(), &AttemptMasker::default(), usize::MAX);
        lines.into_iter().map(|(.., text)| text).collect::<Vec<_>>().join("|")
    }

    #[test]
    fn add_mask_hides_its_line_and_its_value_even_after_a_restart() {
        for (pieces, expected) in [
            (&["a\n::add-mask::s3cr3t\r\nis s3cr3t\n", "!s3cr3t\n"][..], "a|is ***|!***"),
            (&[":", "!a\n", ":add-mask::s3c", "!b\n", "r3t\n"], "!a|!b"),
            (
                &["!+ echo '::add-mask::s3cr3t'\n", "  ::add-mask::s3cr3t"],
                "!+ echo '::add-mask::***",
            ),
            (&["::add-mask::first-line%0As3cr3t\n::add-mask::\n"], ""),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("record");
            assert_eq!(log_of(&path, pieces), expected);
            assert_eq!(log_of(&path, &["s3cr3t"]), "***", "{pieces:?}");
        }
    }

    #[test]
    fn values_that_cannot_be_masked_cause_a_warning() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        assert!(log_of(&path, &["::add-mask::ab\n"]).contains("too short"));
        let many: String = (0..1_000).map(|number| format!("::add-mask::{number}\n")).collect();
        let log = log_of(&path, &[&many, "::add-mask::s3cr3t\ns3cr3t\n"]);
        assert!(log.starts_with(OVERFLOW_WARNING.as_str()) && !log.contains("s3cr3t"));
        assert_eq!(log_of(&path, &["a\ns3cr3t\n"]), format!("{}|***", *OVERFLOW_WARNING));
    }

    /// Writes a record file with 100,000 numbered lines, whose frames end inside of a Secret.
    fn write_backlog(path: &Path, ending: frame::Ending) {
        let stream = frame::Stream::Stdout;
        for block in 0..100 {
            let text: String =
                (0..1000).map(|it| format!("r3t {}\ns3c", block * 1000 + it)).collect();
            let text = if block == 0 { format!("s3c{text}") } else { text };
            let text = if block == 99 { text.trim_end_matches("s3c") } else { &text };
            write(path, &[Frame::Output { time_ms: 1, stream, bytes: text.as_bytes() }]);
        }
        write(path, &[Frame::Ended { time_ms: 2, ended: Ended { ending, ..Ended::default() } }]);
    }

    #[test]
    fn a_stopped_step_ends_with_its_last_lines_although_nothing_is_acknowledged() {
        for ending in [frame::Ending::Error, frame::Ending::TimeoutExceeded] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("record");
            write_backlog(&path, ending);
            let (window, stop) = (OutputWindow::default(), CancellationToken::new());
            window.resize(1);
            let mut pace = Pace::new(window.clone(), stop.clone());
            pace.patience = Duration::ZERO;
            let (out, mut followed) = mpsc::channel(64);
            let record = RecordFile { path, sidecar: false, from: Mark::default() };
            let masker = AttemptMasker::new(&[b"s3cr3t".to_vec()]);
            let _follower = follow(&[record], masker, pace, out).unwrap();
            if ending == frame::Ending::Error {
                while followed.is_empty() || !window.has_waiters() {
                    std::thread::yield_now();
                }
                stop.cancel();
            }
            let (mut next, mut notes, mut unacknowledged) = (0, 0, Vec::new());
            while let Some(RecordEvent::Output { chunk, marked, .. }) = followed.blocking_recv() {
                unacknowledged.push(marked);
                if let Some(dropped) = Dropped::from_note(&chunk) {
                    next += dropped.lines;
                    notes += 1;
                    continue;
                }
                for line in unpack(&chunk).unwrap().lines() {
                    assert_eq!(line.text, format!("*** {next}"));
                    next += 1;
                }
            }
            assert_eq!((next, notes), (100_000, 1), "{ending:?}");
            assert!(unacknowledged.last().unwrap().permit.is_some(), "the last lines are kept");
        }
    }

    #[test]
    fn a_loud_sidecar_does_not_delay_the_end_of_a_step() {
        let dir = tempfile::tempdir().unwrap();
        let records = [("sidecar", true), ("step", false)].map(|(name, sidecar)| RecordFile {
            path: dir.path().join(name),
            sidecar,
            from: Mark::default(),
        });
        write_backlog(&records[0].path, frame::Ending::Completed);
        write(&records[1].path, &[Frame::Ended { time_ms: 2, ended: Ended::default() }]);
        let pace = Pace::new(OutputWindow::default(), CancellationToken::new());
        let (out, mut followed) = mpsc::channel(1);
        let _follower = follow(&records, AttemptMasker::default(), pace, out).unwrap();
        let mut events = std::iter::from_fn(|| followed.blocking_recv());
        let first_end = events.find(|event| matches!(event, RecordEvent::Ended { .. }));
        assert!(matches!(first_end, Some(RecordEvent::Ended { index: 1, .. })));
    }

    fn piece() -> impl Strategy<Value = String> {
        let pieces = ["s3cr3t", "s3c", "r3t\n"].map(str::to_owned);
        let long = ["x".repeat(30_000) + "\n", "yy\n".repeat(9000)];
        let pieces: Vec<String> = pieces.into_iter().chain(long).collect();
        proptest::prop_oneof![1 => "[a\n]{0,3}", 5 => proptest::sample::select(pieces)]
    }

    proptest::proptest! {
        #![proptest_config(proptest::prelude::ProptestConfig::with_cases(64))]

        #[test]
        fn reading_continues_at_any_mark(
            pieces in proptest::collection::vec((proptest::bool::ANY, piece()), 0..40),
            cuts in proptest::collection::vec(1usize..4, 0..40),
        ) {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("record");
            let mut frames = vec![Frame::Started { time_ms: 1 }];
            for (index, (is_stdout, text)) in pieces.iter().enumerate() {
                let stream = if *is_stdout { frame::Stream::Stdout } else { frame::Stream::Stderr };
                let time_ms = 2 + i64::try_from(index).unwrap();
                frames.push(Frame::Output { time_ms, stream, bytes: text.as_bytes() });
            }
            frames.push(Frame::Ended { time_ms: 99, ended: Ended::default() });
            write(&path, &frames);
            let masker = AttemptMasker::new(&[b"s3cr3t".to_vec()]);
            let (whole, _, _) = take(&path, Mark::default(), &masker, usize::MAX);

            let (mut lines, mut mark, mut over) = (Vec::new(), Mark::default(), false);
            for most in cuts.into_iter().chain([usize::MAX]) {
                if !over {
                    let more;
                    (more, mark, over) = take(&path, mark, &masker, most);
                    lines.extend(more);
                }
            }
            let differs = lines.iter().zip(&whole).position(|(line, wanted)| line != wanted);
            proptest::prop_assert_eq!((lines.len(), differs), (whole.len(), None));
            proptest::prop_assert!(over && mark.end_reported && mark.start_reported);
        }
    }

    #[test]
    fn unconfirmed_data_remains_in_the_file() {
        use std::os::unix::fs::MetadataExt as _;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        let text = "line\n".repeat(10_000);
        let stream = frame::Stream::Stdout;
        for _ in 0..100 {
            write(&path, &[Frame::Output { time_ms: 1, stream, bytes: text.as_bytes() }]);
        }
        write(&path, &[Frame::Ended { time_ms: 2, ended: Ended::default() }]);
        let full = fs::metadata(&path).unwrap().blocks();
        let (whole, _, _) = take(&path, Mark::default(), &AttemptMasker::default(), usize::MAX);
        assert_eq!(whole.len(), 1_000_000);
        assert_eq!(fs::metadata(&path).unwrap().blocks(), full);
    }
}
