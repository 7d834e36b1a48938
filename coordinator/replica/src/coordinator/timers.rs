//! The timers of a coordinator.

use tenon_engine::Time;

use super::clock::IDLE_TICK_MS;
use super::{Coordinator, Output, PendingRead};
use crate::error::Result;

/// The retry interval in milliseconds for an unanswered Raft ReadIndex request.
pub(super) const READ_RETRY_MS: u64 = 300;

/// Limits the backlog of applied but unpersisted log entries, as a multiple of the size that
/// triggers a write. At this limit, the coordinator blocks until the current write finishes.
const MAX_POINTS_BEHIND: u64 = 8;

impl Coordinator {
    /// Returns when the caller must next pass [`Input::Wake`], or `None` if no timer is pending.
    /// The time is based on the wall clock reading of the latest input.
    pub fn next_wakeup(&self) -> Option<Time> {
        let free = self.leading.is_some() && self.paused_until.is_none();
        let tick = match free && self.may_tick() {
            true => self.next_tick(),
            false => None,
        };
        let read = |read: &PendingRead| match read.index {
            // A majority has already confirmed this read, so only its deadline matters.
            Some(_) => read.deadline,
            None => read.deadline.min(read.again),
        };
        let reads = self.reads.values().map(read).min();
        let wave = if free { self.duties.next_placement() } else { None };
        let deferral = if free { self.duties.next_explanation() } else { None };
        let drain = match free {
            true => self.duties.next_drain(&self.replica.meta().agents),
            false => None,
        };
        let by_time = [tick, wave, deferral, drain].into_iter().flatten().min();
        let lease = self.leases.next_expiry().filter(|_| free);
        let custom = self.duties.executors.next_action().filter(|_| free);
        let references = self.duties.references.next_request().filter(|_| free);
        let by_steady = [
            lease,
            custom,
            references,
            (!self.duties.pass_budget.postponed.is_empty()).then_some(self.steady),
            reads,
            self.leadership_checks.next_wakeup(),
            self.proposals.next_wakeup(),
            self.persist_by,
            self.fetch_again,
            self.paused_until,
            self.tick_pause.next_wakeup(),
        ];
        let by_steady = by_steady.into_iter().flatten().min();
        let left = by_steady.map(|at| i64::try_from(at.saturating_sub(self.steady)));
        let left = left.map(|left| left.unwrap_or(i64::MAX));
        let left = left.into_iter().chain(by_time.map(|at| at.0.saturating_sub(self.now.0))).min();
        left.map(|left| self.wall.plus_millis(left))
    }

    /// Returns when the leader must propose the next [`Command::Tick`]. This is normally the next
    /// deadline of a run, but is earlier if the log would otherwise be idle for too long.
    pub(super) fn next_tick(&self) -> Option<Time> {
        let newest = self.replica.meta().last_time;
        let idle = newest.plus_millis(IDLE_TICK_MS);
        let idle = (!self.options.any_agent).then_some(idle);
        self.replica.engine().next_deadline().into_iter().chain(idle).min()
    }

    /// Processes all timers of the coordinator that have expired.
    pub(super) fn process_timers(&mut self) -> Result<()> {
        let (expired, again) = self.proposals.due(self.steady, self.leader.is_some());
        for token in expired {
            self.outputs.push(Output::Answer(token, Err(self.timeout_error())));
        }
        for (id, proposal) in again {
            self.outputs.push(Output::Propose { id, proposal });
        }
        let now = self.steady;
        let late: Vec<PendingRead> = self
            .reads
            .extract_if(.., |_, read| read.deadline <= now)
            .map(|(_, read)| read)
            .collect();
        for read in late {
            self.outputs.push(Output::Answer(read.token, Err(self.timeout_error())));
        }
        for (id, read) in &mut self.reads {
            if read.index.is_none() && read.again <= now {
                read.again = now + READ_RETRY_MS;
                self.outputs.push(Output::ReadIndex(*id));
            }
        }
        if let Some(id) = self.leadership_checks.take_repetition(now) {
            self.outputs.push(Output::ReadIndex(id));
        }
        if self.paused_until.is_some_and(|until| until <= now) {
            self.paused_until = None;
            self.repeat_lead_proposal();
        }
        if self.fetch_again.is_some_and(|again| again <= now) {
            self.fetch_again = None;
            self.request_next_chunk()?;
        }
        self.process_persist_timer()
    }

    /// Starts writing the state to the disk if this is due.
    fn process_persist_timer(&mut self) -> Result<()> {
        let Some(points) = self.options.persist else { return Ok(()) };
        let unpersisted = self.replica.unpersisted();
        if self.replica.persisting().is_some() {
            if unpersisted < points.bytes.saturating_mul(MAX_POINTS_BEHIND) {
                return Ok(());
            }
            // The disk is too slow for the load. Without this limit, the changes in memory and the
            // log would grow forever.
            self.finish_persist()?;
        }
        let is_late = self.persist_by.is_some_and(|by| by <= self.steady);
        if is_late || unpersisted >= points.bytes {
            self.begin_persist();
        } else if self.replica.persisted() < self.replica.meta().applied {
            self.persist_by.get_or_insert(self.steady + points.after_ms.unsigned_abs());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;
    use tenon_engine::RunObject;
    use tenon_engine::command::CancelMode;
    use tenon_store::{MemoryStore, Store};

    use super::*;
    use crate::command::{Cancel, Command, Submit};
    use crate::coordinator::{Clocks, CommittedEntry, Input, LeaseTimes, Options, PersistPoints};
    use crate::entry::{RequestId, encode_proposal, join};
    use crate::recorder::{Recorder, RunDirectories};
    use crate::replica::forget_tests::{id, submission};
    use crate::replica::{PersistPoint, Replica};

    const PERSIST_BYTES: u64 = 10_000;

    struct TestCoordinator {
        coordinator: Coordinator,
        index: u64,
        _runs: tempfile::TempDir,
    }

    impl TestCoordinator {
        fn new(store: Arc<MemoryStore>) -> TestCoordinator {
            let dir = tempfile::tempdir().unwrap();
            let runs = tenon_history::Store::new(dir.path());
            let recorder = Recorder::Directories(RunDirectories::new(runs, false));
            let options = Options {
                node: 1,
                name: "a".to_owned(),
                request_base: 0,
                grace_ms: 0,
                any_agent: false,
                key: None,
                persist: Some(PersistPoints { bytes: PERSIST_BYTES, after_ms: 5000 }),
                leases: LeaseTimes::NONE,
                keep_claims_ms: 0,
                packing: tenon_engine::plan::Packing::Spread,
                saves_claims: false,
                claims: Default::default(),
                max_proposal_bytes: usize::MAX,
                follow_again_ms: u64::MAX,
            };
            let replica = Replica::open(store, |_| Ok(recorder)).unwrap();
            let disk = tenon_journal::disk::real();
            let coordinator = Coordinator::new(options, disk, "unused".into(), replica);
            TestCoordinator { coordinator, index: 0, _runs: dir }
        }

        fn handle(&mut self, steady: u64, input: Input) -> Vec<Output> {
            let clocks = Clocks { wall: Time(1_000_000 + steady as i64), steady };
            self.coordinator.handle(clocks, [input]).unwrap()
        }

        /// Applies a log entry of `bytes` bytes when the monotonic clock shows `steady`.
        fn apply(&mut self, steady: u64, bytes: u64) -> Vec<Output> {
            let payload = vec![0; bytes as usize];
            self.apply_command(steady, &Command::Probe { time: Time(1_000_000), payload })
        }

        fn apply_command(&mut self, steady: u64, command: &Command) -> Vec<Output> {
            let id = RequestId { node: 2, number: self.index + 1 };
            self.commit(steady, &encode_proposal(id, command))
        }

        fn commit(&mut self, steady: u64, proposal: &[u8]) -> Vec<Output> {
            self.commit_all(steady, [proposal])
        }

        fn active_runs(&self) -> [bool; 2] {
            [1, 2].map(|number| self.coordinator.replica.engine().contains(id(number)))
        }

        /// Applies one log entry that contains these proposals.
        fn commit_all<'a>(
            &mut self,
            steady: u64,
            proposals: impl IntoIterator<Item = &'a [u8]>,
        ) -> Vec<Output> {
            self.index += 1;
            let data = join(proposals).into();
            let entry = CommittedEntry::Entry { index: self.index, term: 1, data };
            self.handle(steady, Input::Committed(vec![entry]))
        }
    }

    fn started(outputs: Vec<Output>) -> Option<PersistPoint> {
        outputs.into_iter().find_map(|output| match output {
            Output::WriteState(point) => Some(point),
            _ => None,
        })
    }

    fn persisted(outputs: &[Output]) -> Option<u64> {
        outputs.iter().find_map(|output| match output {
            Output::Persisted(index) => Some(*index),
            _ => None,
        })
    }

    /// Returns the encoded command of the last `Output::Propose` in `outputs`.
    fn proposal(outputs: Vec<Output>) -> Option<Vec<u8>> {
        outputs.into_iter().rev().find_map(|output| match output {
            Output::Propose { proposal, .. } => Some(proposal),
            _ => None,
        })
    }

    /// Submits a run whose `finally` task exceeds the budget when it starts after one second.
    fn submit_oversized_finally(number: u64) -> Command {
        let task = |name: &str, script: String| {
            let steps = json!([{"name": "s", "image": "busybox", "script": script}]);
            let params = json!([{"name": "b", "value": "$(params.a)"}]);
            json!({"name": name, "params": params, "taskSpec": {"steps": steps}})
        };
        let (first, last) = (task("t", "true".into()), task("f", "$(params.b)".repeat(1000)));
        let run = json!({
            "metadata": {"name": format!("r{number}"), "namespace": "team", "uid": "u"},
            "spec": {
                "params": [{"name": "a", "value": "x".repeat(100_000)}],
                "timeouts": {"pipeline": "1h", "tasks": "1s"},
                "pipelineSpec": {"tasks": [first], "finally": [last]},
            },
        });
        let mut submission = submission(id(number));
        submission.run = RunObject::PipelineRun(serde_json::from_value(run).unwrap());
        let (time, submission) = (Time(1_000_000), Box::new(submission));
        Submit { time, submission, sealed: Vec::new(), key: None, only: false }.into()
    }

    #[test]
    fn the_leader_pauses_after_a_tick_that_has_reached_the_work_limit() {
        let mut member = TestCoordinator::new(Arc::default());
        for number in [1, 2] {
            member.apply_command(0, &submit_oversized_finally(number));
        }
        let lead = member.handle(2000, Input::Leader { leader: Some(1), term: 1 });
        let tick = member.commit(2000, &proposal(lead).unwrap());
        assert_eq!(proposal(member.commit(2000, &proposal(tick).unwrap())), None);
        assert_eq!(member.active_runs(), [false, true]);

        // The tick has taken 700 ms.
        assert_eq!(member.coordinator.next_wakeup(), Some(Time(1_002_000)));
        assert_eq!(proposal(member.handle(2700, Input::Wake)), None);
        assert_eq!(proposal(member.handle(3399, Input::Wake)), None);
        let tick = proposal(member.handle(3400, Input::Wake)).unwrap();
        member.commit(3400, &tick);
        assert_eq!(member.active_runs(), [false, false]);
    }

    #[test]
    fn the_commands_of_a_log_entry_share_one_work_limit() {
        let mut member = TestCoordinator::new(Arc::default());
        let time = Time(1_000_000);
        let cancellations = [1, 2].map(|number| {
            member.apply_command(0, &submit_oversized_finally(number));
            let (mode, message) = (CancelMode::CancelledRunFinally, String::new());
            let cancel = Cancel {
                time,
                run: id(number),
                mode,
                canceller: Default::default(),
                message,
                now: false,
                forget: false,
            };
            encode_proposal(RequestId { node: 3, number }, &cancel.into())
        });
        member.commit_all(0, cancellations.iter().map(Vec::as_slice));
        assert_eq!(member.active_runs(), [false, true]);
        assert_eq!(member.coordinator.replica.engine().next_deadline(), Some(time));
        member.apply_command(0, &Command::Tick { time });
        assert_eq!(member.active_runs(), [false, false]);
    }

    #[test]
    fn commands_are_applied_while_the_state_is_written() {
        let store = Arc::new(MemoryStore::new());
        let mut member = TestCoordinator::new(store.clone());
        assert!(started(member.apply(0, 10)).is_none());
        assert!(started(member.apply(4999, 10)).is_none());
        let point = started(member.apply(5000, 10)).expect("five seconds have passed");
        // The next persist point has to wait, although it is due.
        let outputs = member.apply(20_000, PERSIST_BYTES);
        assert_eq!((persisted(&outputs), started(outputs).is_some()), (None, false));
        assert_eq!(store.disk_bytes(), 0);

        point.write();
        let outputs = member.handle(20_001, Input::StateWritten(point.index()));
        assert_eq!(persisted(&outputs), Some(3));
        let next = started(outputs).expect("enough entries were applied meanwhile");
        assert_eq!(next.index(), 4);
        // A message about an earlier persist point has no effect.
        assert_eq!(persisted(&member.handle(20_002, Input::StateWritten(point.index()))), None);
    }

    #[test]
    fn the_coordinator_waits_for_a_disk_that_is_much_too_slow() {
        let mut member = TestCoordinator::new(Arc::default());
        let point = started(member.apply(0, PERSIST_BYTES)).expect("the entry is large enough");
        for _ in 1..MAX_POINTS_BEHIND {
            assert_eq!(persisted(&member.apply(1, PERSIST_BYTES - 500)), None);
        }
        let outputs = member.apply(1, 2 * PERSIST_BYTES);
        assert_eq!(persisted(&outputs), Some(point.index()));
        assert!(started(outputs).is_some_and(|next| next.index() == member.index));
    }
}
