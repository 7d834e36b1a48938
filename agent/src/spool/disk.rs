//! Stores reports on the disk, in a journal whose index is the report number.
//!
//! The directory is named after the agent's incarnation (`spool/<incarnation>/`). Report numbers
//! are only unique within an incarnation, so both are deleted together.

#![expect(clippy::disallowed_methods, reason = "no container mounts these files")]

use std::collections::{HashSet, VecDeque};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use prost::Message;
use tenon_journal::disk::{self, Reserve};
use tenon_journal::output::Dropped;
use tenon_journal::{Journal, Options, Reader};
use tenon_proto::agent::v1::{AttemptId, Output, Report, report};
use tenon_task::record::{Mark, PendingMark};
use tokio::sync::watch;

use super::checkpoint::{Checkpoint, Marks, SpoolRecord};
use super::dropped::DroppedOutputs;
use super::writer::{Writer, WriterRequest};
use super::{SpoolError, SpoolProgress};

/// The maximum size in bytes of a file in which reports are stored. A file is deleted when all its
/// reports are acknowledged.
const SEGMENT_BYTES: u64 = 16 << 20;
/// The name of the directory that stores unacknowledged reports. They are kept in a subdirectory
/// named after the agent's instance ID (incarnation).
const SPOOL_DIR: &str = "spool";
/// The name of the file that reserves disk space for reports, and its size in bytes.
const RESERVE_FILE: &str = "reserve";
const RESERVE_BYTES: u64 = 4 << 20;
/// The maximum number of bytes of reports that wait to be written to the disk. Above this limit, no
/// more reports are accepted.
const MAX_UNSYNCED_BYTES: u64 = 8 << 20;
/// The precision of the size totals computed by [`ReportSizes`], in bytes.
const SIZE_PRECISION: u64 = 256 << 10;
/// The amount of dropped output, in bytes, that triggers a checkpoint of the read positions.
/// Dropped output cannot be deleted from disk until that checkpoint is written.
const DROPPED_CHECKPOINT_BYTES: u64 = 16 << 20;

/// How long a new agent process waits for the previous one to release the lock on the data
/// directory.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval at which a new agent process tries again to lock the agent's directory.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The settings for storing the agent's reports on the disk.
#[derive(Clone, Debug)]
pub struct SpoolOptions {
    /// The directory of the agent, in which the reports are stored.
    pub data_dir: PathBuf,
    /// The maximum size of all unacknowledged reports in bytes. Above this limit, steps with much
    /// output are slowed down.
    pub limit: u64,
}

/// The state recovered from the on-disk report queue after an agent restart.
#[derive(Debug, Default)]
pub struct RecoveredSpool {
    /// The agent's instance ID (a ULID), which the restarted process keeps using.
    pub incarnation: String,
    /// The task attempts that were reported as ended before the restart.
    pub(crate) ended: HashSet<AttemptId>,
    /// The positions at which to resume reading the output of running task attempts.
    pub(crate) marks: Marks,
}

/// Stores the agent's reports on the disk until they are acknowledged. See [`super::Spool`].
pub struct DiskSpool {
    parent: PathBuf,
    journal: Journal,
    writer: Writer,
    safe: watch::Receiver<SpoolProgress>,
    limit: u64,
    last_number: u64,
    acknowledged: u64,
    reader: Reader,
    /// The number of the next report to send.
    next: u64,
    /// How far the output of each running task attempt has been reported.
    marks: Marks,
    /// Output read positions that are waiting for their report to be synced to disk, each paired
    /// with the report's number.
    waiting: VecDeque<(u64, PendingMark)>,
    sizes: ReportSizes,
    /// The total size of the reports that were already removed, in bytes.
    removed: u64,
    /// The numbers of the stored reports with results, which can contain Secrets.
    with_results: VecDeque<u64>,
    pub(super) dropped: DroppedOutputs,
    /// The number of output bytes dropped since the last checkpoint.
    dropped_bytes: u64,
    /// The number of the latest checkpoint that the writer thread was asked to store.
    last_checkpoint: u64,
    /// Read positions just past dropped output, each paired with the number of the checkpoint that
    /// will persist it.
    waiting_for_checkpoint: VecDeque<(u64, PendingMark)>,
    /// The lock on the agent's directory, which is held until the agent exits.
    _lock: File,
}

impl DiskSpool {
    /// Deletes the stored reports of an agent that the coordinators no longer accept. The agent
    /// gets a new instance ID (incarnation) at its next start.
    pub fn forget(data_dir: &Path, incarnation: &str) -> io::Result<()> {
        fs::remove_dir_all(data_dir.join(SPOOL_DIR).join(incarnation))
    }

    /// Returns the path of the file that names the cluster which has received the stored reports.
    /// [`DiskSpool::forget`] deletes it together with them.
    pub fn cluster_file(data_dir: &Path, incarnation: &str) -> PathBuf {
        data_dir.join(SPOOL_DIR).join(incarnation).join("cluster")
    }

    /// Opens the report queue in the agent's directory. If none exists, creates one with a new
    /// agent instance ID from `new_incarnation`.
    pub fn open(
        options: &SpoolOptions,
        new_incarnation: impl FnOnce() -> String,
    ) -> Result<(DiskSpool, RecoveredSpool), SpoolError> {
        let parent = options.data_dir.join(SPOOL_DIR);
        let damaged = |dir: &Path, why: &dyn std::fmt::Display| SpoolError::Damaged {
            dir: dir.display().to_string(),
            why: why.to_string(),
        };
        tenon_task::directories::make_dir(&parent, 0o700)
            .map_err(|error| damaged(&parent, &error))?;
        let lock = lock(&options.data_dir)?;
        let lives = incarnations(&parent).map_err(|error| damaged(&parent, &error))?;
        let incarnation = match &lives[..] {
            [] => new_incarnation(),
            [one] => one.clone(),
            more => {
                return Err(damaged(&parent, &format!("it contains {} incarnations", more.len())));
            }
        };
        let dir = parent.join(&incarnation);
        let reserve =
            Reserve::open(disk::real(), options.data_dir.join(RESERVE_FILE), RESERVE_BYTES);
        let reserve = reserve.map_err(|error| damaged(&parent, &error))?;
        let journal =
            Options { segment_bytes: SEGMENT_BYTES, disk: reserve.mount(), ..Options::default() };
        let opened = Journal::open(&dir, journal);
        let (journal, recovered) = opened.map_err(|error| damaged(&parent, &error))?;
        let mut found = RecoveredSpool { incarnation, ..RecoveredSpool::default() };
        let checkpoint = Checkpoint::read(&dir).map_err(|error| damaged(&parent, &error))?;
        if checkpoint.number > recovered.last_index {
            return Err(damaged(&parent, &"the last reports are missing"));
        }
        let as_of = checkpoint.number;
        let (marks, mut dropped) = checkpoint.into_parts();
        found.marks = marks;
        let (mut sizes, mut with_results) = (ReportSizes::default(), VecDeque::new());
        for entry in journal.iter(recovered.first_index) {
            let (number, bytes) = entry.map_err(|error| damaged(&parent, &error))?;
            sizes.add(number, bytes.len());
            let Ok(SpoolRecord { report: Some(report), mark }) = SpoolRecord::decode(&bytes[..])
            else {
                return Err(damaged(&parent, &format!("record {number} is not a report")));
            };
            with_results.extend(has_results(&report).then_some(number));
            let Some(attempt) = report.attempt else { continue };
            let has_ended = matches!(report.what, Some(report::What::Ended(_)));
            if number > as_of {
                let is_over = is_after_steps(report.what.as_ref());
                update_marks(&mut found.marks, &attempt, mark, is_over);
                if let Some(what @ report::What::Output(output)) = &report.what
                    && Dropped::from_note(&output.chunk).is_some()
                {
                    // The report already contains the count up to this point.
                    dropped.take_before(&attempt, report.time_ms, what);
                }
            }
            if has_ended {
                found.ended.insert(attempt);
            }
        }
        let state = SpoolProgress { number: recovered.last_index, ..SpoolProgress::default() };
        let (safe, told) = watch::channel(state);
        let writer = Writer::start(journal.clone(), reserve, dir, safe);
        let spool = DiskSpool {
            writer: writer.map_err(|error| damaged(&parent, &error))?,
            parent,
            safe: told,
            limit: options.limit,
            last_number: recovered.last_index,
            acknowledged: recovered.first_index - 1,
            reader: journal.reader(recovered.first_index),
            next: recovered.first_index,
            marks: found.marks.clone(),
            waiting: VecDeque::new(),
            sizes,
            removed: 0,
            with_results,
            dropped,
            dropped_bytes: 0,
            last_checkpoint: 0,
            waiting_for_checkpoint: VecDeque::new(),
            journal,
            _lock: lock,
        };
        Ok((spool, found))
    }

    pub(crate) fn push(
        &mut self,
        report: impl FnOnce(u64) -> Report,
        marked: Option<PendingMark>,
    ) -> u64 {
        let number = self.last_number + 1;
        let report = report(number);
        let attempt = report.attempt.clone().unwrap_or_default();
        let has_ended = is_after_steps(report.what.as_ref());
        self.with_results.extend(has_results(&report).then_some(number));
        let mark = marked.as_ref().map(|marked| marked.mark.clone());
        let entry = SpoolRecord { report: Some(report), mark: mark.clone() };
        let bytes = entry.encode_to_vec();
        // If the journal has failed, the writer thread reports the error.
        if self.journal.append(&[&bytes]).is_err() {
            self.writer.order(WriterRequest::Sync);
            return number;
        }
        self.last_number = number;
        self.sizes.add(number, bytes.len());
        update_marks(&mut self.marks, &attempt, mark, has_ended);
        self.waiting.extend(marked.map(|marked| (number, marked)));
        self.writer.order(WriterRequest::Sync);
        number
    }

    pub(crate) fn drop_output(
        &mut self,
        attempt: &AttemptId,
        output: &Output,
        reason: &str,
        marked: Option<PendingMark>,
    ) -> u64 {
        self.dropped.add(attempt, output, reason, marked.clone());
        if let Some(marked) = marked {
            update_marks(&mut self.marks, attempt, Some(marked.mark.clone()), false);
            self.waiting_for_checkpoint.push_back((self.last_checkpoint + 1, marked));
        }
        self.dropped_bytes += Dropped::from_chunk(output.lines, &output.chunk).bytes;
        if self.dropped_bytes >= DROPPED_CHECKPOINT_BYTES {
            self.order_checkpoint();
        }
        self.last_number
    }

    /// Asks the writer thread to checkpoint the current output read positions and then delete the
    /// acknowledged reports.
    fn order_checkpoint(&mut self) {
        self.dropped_bytes = 0;
        self.last_checkpoint += 1;
        self.writer.order(WriterRequest::Checkpoint {
            number: self.last_checkpoint,
            checkpoint: Checkpoint::new(self.last_number, &self.marks, &self.dropped),
            keep_from: self.acknowledged + 1,
        });
    }

    pub(crate) fn check(&self, number: u64) -> Result<(), SpoolError> {
        if number <= self.last_number {
            return Ok(());
        }
        let last = self.last_number;
        Err(SpoolError::Damaged {
            dir: self.parent.display().to_string(),
            why: format!(
                "the coordinators have received report {number}, but the last stored one is {last}"
            ),
        })
    }

    pub(crate) fn acknowledge(&mut self, number: u64) {
        self.acknowledged = self.acknowledged.max(number.min(self.last_number));
        self.sizes.forget_before(self.acknowledged);
        let first = self.journal.first_index();
        while self.with_results.pop_front_if(|number| *number < first).is_some() {}
        // Later reports can share a file with the results, so this repeats until they are deleted.
        let has_sent_results = self.with_results.front().is_some_and(|at| *at <= self.acknowledged);
        if has_sent_results || self.sizes.up_to(self.acknowledged) >= self.removed + SEGMENT_BYTES {
            self.removed = self.sizes.up_to(self.acknowledged);
            self.order_checkpoint();
        }
        if self.next <= self.acknowledged {
            self.rewind();
        }
    }

    pub(crate) fn rewind(&mut self) {
        self.next = self.acknowledged + 1;
        self.reader = self.journal.reader(self.next);
    }

    pub(crate) fn next(
        &mut self,
        most: usize,
        most_bytes: usize,
    ) -> Result<Vec<Report>, SpoolError> {
        let fail = |error: &dyn std::fmt::Display| SpoolError::Failed(error.to_string());
        let mut batch = Vec::new();
        let mut bytes = 0;
        // The reader only returns data that is stored on the disk.
        while batch.len() < most && bytes < most_bytes && self.is_waiting() {
            let Some(record) = self.reader.next().map_err(|error| fail(&error))? else { break };
            self.next = record.index + 1;
            bytes += record.payload.len();
            let entry = SpoolRecord::decode(record.payload).map_err(|error| fail(&error))?;
            batch.extend(entry.report);
        }
        Ok(batch)
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.next <= self.safe.borrow().number
    }

    pub(crate) fn has_room(&self) -> bool {
        let all = self.sizes.up_to(self.last_number);
        let safe = self.safe.borrow();
        safe.failed.is_none()
            && all - self.sizes.up_to(self.acknowledged) < self.limit
            && all - self.sizes.up_to(safe.number) < MAX_UNSYNCED_BYTES
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.acknowledged >= self.last_number
    }

    pub(crate) fn safe(&self) -> watch::Receiver<SpoolProgress> {
        self.safe.clone()
    }

    pub(crate) fn confirm_stored(&mut self) -> u64 {
        let SpoolProgress { number, checkpoint, .. } = *self.safe.borrow();
        let safe = [(&mut self.waiting, number), (&mut self.waiting_for_checkpoint, checkpoint)];
        for (waiting, safe) in safe {
            while let Some((_, marked)) = waiting.pop_front_if(|(at, _)| *at <= safe) {
                marked.keep();
            }
        }
        number
    }
}

/// Returns whether a report has texts that later tasks need without masking.
fn has_results(report: &Report) -> bool {
    let Some(report::What::StepEnded(step)) = &report.what else { return false };
    !(step.task_results.is_empty()
        && step.step_results.is_empty()
        && step.task_artifacts.is_empty()
        && step.step_artifacts.is_empty())
}

/// Returns whether a report is only sent for an attempt that has ended.
fn is_after_steps(what: Option<&report::What>) -> bool {
    matches!(what, Some(report::What::Ended(_) | report::What::DirectoryCachesSaved(_)))
}

fn update_marks(marks: &mut Marks, attempt: &AttemptId, mark: Option<Mark>, has_ended: bool) {
    if has_ended {
        marks.remove(attempt);
        return;
    }
    // An attempt without a position gets an entry too, because it has started.
    let of_attempt = marks.entry(attempt.clone()).or_default();
    if let Some(mark) = mark {
        of_attempt.insert(mark.container, mark);
    }
}

/// Locks the agent's directory, so that no other agent process can use it.
fn lock(data_dir: &Path) -> Result<File, SpoolError> {
    let path = data_dir.join("lock");
    let dir = data_dir.display().to_string();
    let file = File::options().create(true).truncate(false).write(true).open(&path);
    let file = file
        .map_err(|error| SpoolError::Damaged { dir: dir.clone(), why: format!("lock: {error}") })?;
    let until = Instant::now() + LOCK_TIMEOUT;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            // A killed process may hold the lock for a short time. There is no event for its
            // release.
            Err(_) if Instant::now() < until => std::thread::park_timeout(LOCK_POLL_INTERVAL),
            Err(_) => return Err(SpoolError::Taken { dir }),
        }
    }
}

fn incarnations(parent: &Path) -> std::io::Result<Vec<String>> {
    let mut lives = Vec::new();
    for entry in fs::read_dir(parent)? {
        lives.push(entry?.file_name().to_string_lossy().into_owned());
    }
    Ok(lives)
}

/// Tracks the approximate cumulative size of the stored reports, accurate to within
/// [`SIZE_PRECISION`].
#[derive(Default)]
struct ReportSizes {
    bytes: u64,
    last: u64,
    /// Sampled pairs of a report number and the cumulative size of all reports up to that number.
    pieces: VecDeque<(u64, u64)>,
}

impl ReportSizes {
    fn add(&mut self, number: u64, bytes: usize) {
        self.bytes += bytes as u64;
        self.last = number;
        if self.pieces.back().is_none_or(|(_, before)| self.bytes - before >= SIZE_PRECISION) {
            self.pieces.push_back((number, self.bytes));
        }
    }

    fn forget_before(&mut self, number: u64) {
        while self.pieces.get(1).is_some_and(|(second, _)| *second <= number) {
            self.pieces.pop_front();
        }
    }

    fn up_to(&self, number: u64) -> u64 {
        if number >= self.last {
            return self.bytes;
        }
        let after = self.pieces.partition_point(|(last, _)| *last <= number);
        after.checked_sub(1).map_or(0, |piece| self.pieces[piece].1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenon_proto::agent::v1::{Ended, Output};

    fn attempt(name: &str) -> AttemptId {
        AttemptId { task_run: name.to_owned(), ..AttemptId::default() }
    }

    fn options(dir: &Path) -> SpoolOptions {
        SpoolOptions { data_dir: dir.to_owned(), limit: 1 << 20 }
    }

    fn open(dir: &Path) -> (DiskSpool, RecoveredSpool) {
        DiskSpool::open(&options(dir), || "life".to_owned()).unwrap()
    }

    fn push(
        spool: &mut DiskSpool,
        name: &str,
        what: report::What,
        marked: Option<PendingMark>,
    ) -> u64 {
        let report =
            |number| Report { number, attempt: Some(attempt(name)), time_ms: 1, what: Some(what) };
        spool.push(report, marked)
    }

    fn output(bytes: usize) -> report::What {
        report::What::Output(Output { chunk: vec![7; bytes], ..Output::default() })
    }

    fn until_safe(spool: &DiskSpool, number: u64) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let mut safe = spool.safe();
        let wait = safe.wait_for(|safe| safe.number >= number || safe.failed.is_some());
        runtime.block_on(async { assert!(wait.await.unwrap().failed.is_none()) });
    }

    fn numbers(spool: &mut DiskSpool) -> Vec<u64> {
        let mut numbers = Vec::new();
        while spool.is_waiting() {
            numbers.extend(spool.next(10, 1 << 20).unwrap().iter().map(|report| report.number));
        }
        numbers
    }

    #[test]
    fn restarted_agent_continues_the_spool() {
        let dir = tempfile::tempdir().unwrap();
        let (mut spool, found) = open(dir.path());
        assert_eq!(found.incarnation, "life");
        let mark = Mark { container: 3, next: 17, ..Mark::default() };
        let marked = PendingMark::new(mark.clone());
        push(&mut spool, "a", output(10), Some(marked.clone()));
        push(&mut spool, "b", output(10), None);
        let last = push(&mut spool, "b", report::What::Ended(Ended::default()), None);
        until_safe(&spool, last);
        assert_eq!(marked.kept(), 0);
        spool.confirm_stored();
        assert_eq!(marked.kept(), 17);
        assert_eq!(numbers(&mut spool), [1, 2, 3]);
        spool.acknowledge(1);
        drop(spool);

        let (mut spool, found) = DiskSpool::open(&options(dir.path()), || panic!()).unwrap();
        assert_eq!(found.incarnation, "life");
        assert_eq!(found.ended, HashSet::from([attempt("b")]));
        assert_eq!(found.marks[&attempt("a")][&3], mark);
        spool.acknowledge(1);
        assert_eq!(numbers(&mut spool), [2, 3]);
        assert_eq!(push(&mut spool, "a", output(1), None), 4);
        until_safe(&spool, 4);
        assert_eq!(numbers(&mut spool), [4]);
        spool.acknowledge(2);
        spool.rewind();
        assert_eq!(numbers(&mut spool), [3, 4]);
        assert!(!spool.is_empty());
        spool.acknowledge(u64::MAX);
        assert!(spool.is_empty());
    }

    #[test]
    fn dropped_output_is_counted_once_across_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let (mut spool, _) = open(dir.path());
        let line = |next| {
            let mark = Mark { container: 1, next, ..Mark::default() };
            (
                Output { container: "s".to_owned(), lines: 1, ..Output::default() },
                PendingMark::new(mark),
            )
        };
        for next in 1..=2 {
            let (output, marked) = line(next);
            spool.drop_output(&attempt("a"), &output, "why", Some(marked));
        }
        spool.order_checkpoint();
        let (output, third) = line(3);
        spool.drop_output(&attempt("a"), &output, "why", Some(third));
        drop(spool);

        // The third line is read again, because no checkpoint contains it.
        let (spool, found) = open(dir.path());
        assert_eq!(found.marks[&attempt("a")][&1].next, 2);
        let mut spool = super::super::Spool::Disk(Box::new(spool));
        let (output, third) = line(3);
        spool.drop_output(&attempt("a"), &output, "why", Some(third.clone()));
        let ended = report::What::StepEnded(tenon_proto::agent::v1::StepEnded {
            step: "s".to_owned(),
            ..Default::default()
        });
        spool.note_dropped(&attempt("a"), 7, &ended);
        let super::super::Spool::Disk(mut disk) = spool else { panic!("it was on the disk") };
        until_safe(&disk, 1);
        disk.confirm_stored();
        assert_eq!(third.kept(), 3);
        let Some(report::What::Output(note)) = disk.next(1, 1).unwrap().remove(0).what else {
            panic!("a note is output");
        };
        assert_eq!(Dropped::from_note(&note.chunk), Some(Dropped { lines: 3, bytes: 0 }));
        drop(disk);

        let (spool, found) = open(dir.path());
        assert_eq!(found.marks[&attempt("a")][&1].next, 3);
        assert!(spool.dropped.to_checkpoint().is_empty(), "the note has it");
    }

    #[test]
    fn directory_is_locked_by_one_agent() {
        let dir = tempfile::tempdir().unwrap();
        let _spool = open(dir.path());
        let again = DiskSpool::open(&options(dir.path()), || "other".to_owned());
        let error = again.err().unwrap();
        assert_eq!(error.code(), "agent/taken");
    }

    #[test]
    fn acknowledged_reports_are_deleted_but_marks_remain() {
        let dir = tempfile::tempdir().unwrap();
        let (mut spool, _) = open(dir.path());
        let mark = Mark { container: 0, next: 1 << 30, ..Mark::default() };
        push(&mut spool, "a", output(1), Some(PendingMark::new(mark.clone())));
        for _ in 0..40 {
            let last = push(&mut spool, "b", output(1 << 20), None);
            until_safe(&spool, last);
            spool.acknowledge(last);
        }
        // The writer removes old reports after the next request.
        let last = push(&mut spool, "b", output(1), None);
        until_safe(&spool, last);
        drop(spool);
        let (spool, found) = open(dir.path());
        assert!(spool.journal.first_index() > 10, "{}", spool.journal.first_index());
        assert_eq!(found.marks[&attempt("a")][&0], mark);
    }

    #[test]
    fn results_leave_the_disk_once_they_are_acknowledged() {
        let dir = tempfile::tempdir().unwrap();
        let is_stored = || {
            let mut files = fs::read_dir(dir.path().join("spool/life")).unwrap();
            files.any(|file| {
                let bytes = fs::read(file.unwrap().path()).unwrap();
                String::from_utf8_lossy(&bytes).contains("hunter2")
            })
        };
        let (mut spool, _) = open(dir.path());
        let ended = tenon_proto::agent::v1::StepEnded {
            task_results: [("password".to_owned(), "hunter2".to_owned())].into(),
            ..Default::default()
        };
        let results = push(&mut spool, "a", report::What::StepEnded(ended), None);
        let later = push(&mut spool, "b", output(1), None);
        until_safe(&spool, later);
        spool.acknowledge(results);
        drop(spool);
        assert!(is_stored(), "the later report is in the same file");

        let (mut spool, _) = open(dir.path());
        spool.acknowledge(later);
        drop(spool);
        assert!(!is_stored());
        let (mut spool, _) = open(dir.path());
        assert_eq!(push(&mut spool, "b", output(1), None), later + 1);
    }

    #[test]
    fn full_spool_rejects_reports() {
        let dir = tempfile::tempdir().unwrap();
        let (mut spool, _) = open(dir.path());
        let mut last = 0;
        while spool.has_room() {
            last = push(&mut spool, "a", output(300 << 10), None);
            until_safe(&spool, last);
        }
        assert_eq!(last, 4);
        spool.acknowledge(2);
        assert!(spool.has_room());
    }

    #[test]
    fn damaged_spool_is_reported_and_not_changed() {
        let dir = tempfile::tempdir().unwrap();
        let (mut spool, _) = open(dir.path());
        for number in 1..=3 {
            push(&mut spool, "a", output(5000), None);
            until_safe(&spool, number);
        }
        drop(spool);
        let incarnation = dir.path().join("spool/life");
        let file = fs::read_dir(&incarnation).unwrap().next().unwrap().unwrap().path();
        let mut bytes = fs::read(&file).unwrap();
        bytes[3000] ^= 1;
        fs::write(&file, &bytes).unwrap();
        let error = DiskSpool::open(&options(dir.path()), || "other".to_owned()).err().unwrap();
        assert_eq!(error.code(), "agent/spool-damaged");
        assert!(error.to_string().contains("move the directory"), "{error}");
        assert_eq!(fs::read(&file).unwrap(), bytes);
    }
}
