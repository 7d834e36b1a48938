//! The queue of messages from the agent to the coordinators. It contains notes for the user, and
//! numbered reports until they are acknowledged.
//!
//! A report keeps its number. Each new session sends all unacknowledged reports again, in order.
//! The coordinator ignores the reports that it already has, and therefore misses none. The queue
//! does no I/O; [`crate::spool`] stores the reports.

mod pacer;

use std::collections::{HashMap, VecDeque};
use std::time::Instant;

use tenon_journal::output::Dropped;
use tenon_proto::agent::v1::ended::Outcome;
use tenon_proto::agent::v1::{
    AgentMessage, AttemptId, Goodbye, Hello, Progress, Report, Reports,
    agent_message::Message as AgentMessageKind, report,
};
use tenon_task::record::{OutputWindow, PendingMark};

use crate::spool::{Spool, SpoolError};
use pacer::Pacer;

/// The maximum number of reports that the agent sends in one message.
const MAX_BATCH_REPORTS: usize = 128;
/// The maximum total size of the reports in one message, in bytes. A single report can be larger.
const MAX_BATCH_BYTES: usize = 256 << 10;
/// The batch size for reports whose output was dropped. It is larger than the normal batch size,
/// because these reports are small.
const MAX_DROPPED_BATCH_REPORTS: usize = 1024;
/// The size in bytes from which a chunk of output is sent without waiting for further output.
const URGENT_OUTPUT_BYTES: usize = 4 << 10;
/// The maximum number of notes for the user that are kept while the agent is not connected. After
/// that, each new note replaces the oldest one.
const MAX_NOTES: usize = 256;
/// The maximum length in bytes of the message about a failed attempt, which can quote its files. The
/// coordinator shortens it further after it has masked the Secrets.
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// Keeps the last report of an attempt small enough that the coordinator can receive it.
fn shorten_message(what: &mut report::What) {
    let report::What::Ended(ended) = what else { return };
    let message = match &mut ended.outcome {
        Some(Outcome::Refused(refused)) => &mut refused.message,
        Some(Outcome::Infra(infra)) => &mut infra.message,
        _ => return,
    };
    message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
}

/// The messages that the agent still has to send to the coordinators.
#[derive(Default)]
pub(crate) struct Outgoing {
    /// The message that starts the current session, or `None` if it was already sent.
    hello: Option<Hello>,
    /// Whether the coordinator has accepted the session. Until then, only the `hello` message is
    /// sent.
    is_accepted: bool,
    /// Whether the coordinator accepts several reports in one message.
    accepts_batches: bool,
    pub(crate) spool: Spool,
    pacer: Pacer,
    notes: VecDeque<Progress>,
    goodbye: GoodbyeState,
    /// The number of the latest report that is not a small amount of output.
    last_urgent: u64,
    /// The number of the latest report that was sent.
    last_sent: u64,
    /// Whether reports were left over after the latest message.
    has_backlog: bool,
    pub(crate) output_orders: OutputOrders,
}

/// The coordinators' instructions to discard step output instead of sending it. They apply only to
/// the current session.
#[derive(Default)]
pub(crate) struct OutputOrders {
    /// The reason why output is dropped, by run ID. The empty ID stands for all runs.
    reasons: HashMap<String, String>,
}

impl OutputOrders {
    /// Starts discarding the output of a run, or of all runs if `run` is empty. An empty `reason`
    /// stops discarding.
    pub(crate) fn set(&mut self, run: String, reason: String) {
        match reason.is_empty() {
            true => drop(self.reasons.remove(&run)),
            false => drop(self.reasons.insert(run, reason)),
        }
    }

    /// Clears the instruction to discard a run's output. Called when the run has finished.
    pub(crate) fn forget(&mut self, run: &str) {
        self.reasons.remove(run);
    }

    fn reason(&self, run: &str) -> Option<&str> {
        if self.reasons.is_empty() {
            return None;
        }
        self.reasons.get(run).or_else(|| self.reasons.get("")).map(String::as_str)
    }

    /// Replaces output that must be discarded with a short note giving the number of dropped lines.
    /// Returns whether every report was replaced.
    fn drop_ordered(&self, reports: &mut [Report]) -> bool {
        let mut all = !reports.is_empty();
        for report in reports {
            let run = report.attempt.as_ref().map_or("", |attempt| &attempt.run_id);
            match (&mut report.what, self.reason(run)) {
                (Some(report::What::Output(output)), Some(reason)) => {
                    let dropped = Dropped::from_chunk(output.lines, &output.chunk);
                    output.chunk = dropped.to_note(report.time_ms, reason);
                    output.lines = 1;
                }
                _ => all = false,
            }
        }
        all
    }
}

/// The state of the goodbye message, which tells the coordinators that the agent shuts down.
#[derive(Default, PartialEq, Eq)]
enum GoodbyeState {
    #[default]
    No,
    Due,
    Sent,
}

impl Outgoing {
    pub(crate) fn new(spool: Spool) -> Outgoing {
        Outgoing { spool, ..Outgoing::default() }
    }

    /// Assigns the next sequence number to a report and queues it for sending. Output that must be
    /// discarded is reduced to a line count. Returns the number of the latest report.
    pub(crate) fn report(
        &mut self,
        attempt: AttemptId,
        time_ms: i64,
        mut what: report::What,
        mut marked: Option<PendingMark>,
    ) -> u64 {
        shorten_message(&mut what);
        let permit = marked.as_mut().and_then(|marked| marked.permit.take());
        if let report::What::Output(output) = &what
            && let Some(reason) = self.output_orders.reason(&attempt.run_id)
        {
            return self.spool.drop_output(&attempt, output, reason, marked);
        }
        self.spool.note_dropped(&attempt, time_ms, &what);
        let can_wait =
            matches!(&what, report::What::Output(it) if it.chunk.len() < URGENT_OUTPUT_BYTES);
        let number = self.spool.push(attempt, time_ms, what, marked);
        if let Some(permit) = permit {
            self.pacer.hold(number, permit);
        }
        if !can_wait || self.pacer.is_half_full() {
            self.last_urgent = number;
        }
        number
    }

    /// Returns the window in which the output of steps must find room before it is reported.
    pub(crate) fn output_window(&self) -> &OutputWindow {
        self.pacer.window()
    }

    /// Removes all reports up to this number, because the coordinators have acknowledged them.
    pub(crate) fn acknowledge(&mut self, number: u64) {
        self.spool.acknowledge(number);
        self.pacer.acknowledge(number, Instant::now());
    }

    /// Stops waiting for acknowledgements, because no further session will come.
    pub(crate) fn abandon(&mut self) {
        self.spool.abandon();
        self.pacer.acknowledge(u64::MAX, Instant::now());
    }

    /// Stores a note for the user until it can be sent. If there are too many notes, the oldest one
    /// is removed.
    pub(crate) fn note(&mut self, note: Progress) {
        if self.notes.len() >= MAX_NOTES {
            self.notes.pop_front();
        }
        self.notes.push_back(note);
    }

    /// Starts a new session, whose first message is `hello`. When the coordinator has accepted the
    /// session, all unacknowledged reports are sent again.
    pub(crate) fn begin_session(&mut self, hello: Hello) {
        self.hello = Some(hello);
        self.is_accepted = false;
        self.accepts_batches = false;
        self.goodbye = GoodbyeState::No;
        self.output_orders = OutputOrders::default();
        self.has_backlog = true;
        self.spool.rewind();
        self.pacer.begin_session();
    }

    /// Queues a goodbye message, which tells the coordinator that the agent is shutting down. It is
    /// sent after all other messages, at most once per session.
    pub(crate) fn queue_goodbye(&mut self) {
        if self.is_accepted && self.goodbye == GoodbyeState::No {
            self.goodbye = GoodbyeState::Due;
        }
    }

    /// Records that the coordinator has accepted the session, and whether it accepts several
    /// reports in one message.
    pub(crate) fn accept_session(&mut self, accepts_batches: bool) {
        self.is_accepted = true;
        self.accepts_batches = accepts_batches;
    }

    /// Returns the next message to the coordinator, or `None` if there is nothing to send.
    pub(crate) fn next(&mut self) -> Result<Option<AgentMessage>, SpoolError> {
        let message = if let Some(hello) = self.hello.take() {
            AgentMessageKind::Hello(hello)
        } else if !self.is_accepted {
            return Ok(None);
        } else if let Some(note) = self.notes.pop_front() {
            AgentMessageKind::Progress(note)
        } else {
            let most = if self.accepts_batches { MAX_BATCH_REPORTS } else { 1 };
            let mut batch = self.spool.next(most, MAX_BATCH_BYTES)?;
            let mut is_dropped = self.output_orders.drop_ordered(&mut batch);
            while is_dropped && self.accepts_batches && batch.len() < MAX_DROPPED_BATCH_REPORTS {
                let mut more = self.spool.next(most, MAX_BATCH_BYTES)?;
                is_dropped = self.output_orders.drop_ordered(&mut more);
                batch.append(&mut more);
            }
            self.last_sent = batch.last().map_or(self.last_sent, |report| report.number);
            if let Some(last) = batch.last() {
                self.pacer.mark_sent(last.number, Instant::now());
            }
            self.has_backlog = self.spool.is_waiting();
            match batch.len() {
                0 if self.goodbye == GoodbyeState::Due => {
                    self.goodbye = GoodbyeState::Sent;
                    AgentMessageKind::Goodbye(Goodbye {})
                }
                0 => return Ok(None),
                1 => AgentMessageKind::Report(batch.remove(0)),
                _ => AgentMessageKind::Reports(Reports { reports: batch }),
            }
        };
        Ok(Some(AgentMessage { message: Some(message) }))
    }

    /// Returns whether there are messages that can be sent to the coordinator now.
    pub(crate) fn is_waiting(&self) -> bool {
        let goodbye = self.goodbye == GoodbyeState::Due;
        let more = || !self.notes.is_empty() || self.spool.is_waiting() || goodbye;
        self.hello.is_some() || self.is_accepted && more()
    }

    /// Returns whether the waiting messages contain more than small amounts of output, which the agent
    /// can collect for a while.
    pub(crate) fn is_urgent(&self) -> bool {
        let has_reports = self.has_backlog || self.last_sent < self.last_urgent;
        let has_others = !self.notes.is_empty() || self.goodbye == GoodbyeState::Due;
        self.is_waiting() && (has_reports || has_others)
    }

    /// Returns whether a progress update can be sent to the coordinator now, because no urgent
    /// message is waiting.
    pub(crate) fn is_idle(&self) -> bool {
        self.is_accepted && !self.is_urgent()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenon_proto::agent::v1::{Output, Started, StepEnded};

    fn queue(reports: u64) -> Outgoing {
        let mut queue = Outgoing::default();
        queue.accept_session(false);
        for _ in 0..reports {
            queue.report(AttemptId::default(), 0, report::What::Started(Started {}), None);
        }
        queue
    }

    fn reconnect(queue: &mut Outgoing) {
        queue.begin_session(Hello::default());
        assert!(matches!(queue.next().unwrap().unwrap().message, Some(AgentMessageKind::Hello(_))));
        assert!(queue.next().unwrap().is_none() && !queue.is_waiting(), "nobody listens yet");
        queue.accept_session(false);
    }

    fn sent_numbers(queue: &mut Outgoing) -> Vec<u64> {
        let messages = std::iter::from_fn(|| queue.next().unwrap());
        let reports = messages.flat_map(|message| match message.message {
            Some(AgentMessageKind::Report(report)) => vec![report],
            Some(AgentMessageKind::Reports(batch)) => batch.reports,
            _ => Vec::new(),
        });
        reports.map(|report| report.number).collect()
    }

    #[test]
    fn new_session_repeats_all_unacknowledged_reports() {
        let mut queue = queue(5);
        assert_eq!(sent_numbers(&mut queue), [1, 2, 3, 4, 5]);
        queue.spool.acknowledge(2);
        assert!(!queue.is_waiting());
        reconnect(&mut queue);
        assert_eq!(sent_numbers(&mut queue), [3, 4, 5]);
        queue.report(AttemptId::default(), 0, report::What::Started(Started {}), None);
        assert_eq!(sent_numbers(&mut queue), [6]);
        queue.spool.acknowledge(u64::MAX);
        assert!(queue.spool.is_empty() && sent_numbers(&mut queue).is_empty());
    }

    #[test]
    fn acknowledged_reports_are_not_repeated() {
        let mut queue = queue(4);
        sent_numbers(&mut queue);
        reconnect(&mut queue);
        assert!(queue.next().unwrap().is_some());
        queue.spool.acknowledge(3);
        assert_eq!(sent_numbers(&mut queue), [4]);
    }

    #[test]
    fn batches_are_limited_and_ordered() {
        let mut queue = queue(300);
        queue.accept_session(true);
        let Some(AgentMessageKind::Reports(first)) = queue.next().unwrap().unwrap().message else {
            panic!("several wait");
        };
        assert_eq!(first.reports.len(), MAX_BATCH_REPORTS);
        assert_eq!(sent_numbers(&mut queue), (129..=300).collect::<Vec<u64>>());
    }

    #[test]
    fn only_small_amounts_of_output_can_wait() {
        let print = |queue: &mut Outgoing, bytes| {
            let output = Output { chunk: vec![0; bytes], ..Output::default() };
            queue.report(AttemptId::default(), 0, report::What::Output(output), None);
            queue.is_urgent()
        };
        let mut queue = queue(1);
        assert!(print(&mut queue, 100), "the start of the attempt is ahead of the output");
        sent_numbers(&mut queue);
        assert!(!print(&mut queue, 100) && queue.is_waiting() && queue.is_idle());
        assert!(print(&mut queue, URGENT_OUTPUT_BYTES));
        sent_numbers(&mut queue);
        reconnect(&mut queue);
        assert!(queue.is_urgent(), "a new session repeats the reports at once");
    }

    #[test]
    fn goodbye_is_sent_last_and_once_per_session() {
        let mut queue = queue(1);
        queue.queue_goodbye();
        assert_eq!(sent_numbers(&mut queue), [1]);
        assert!(!queue.is_waiting());
        queue.queue_goodbye();
        assert!(queue.next().unwrap().is_none());
        queue.begin_session(Hello::default());
        queue.queue_goodbye();
        queue.next().unwrap();
        assert!(!queue.is_waiting(), "nobody listens yet");
        queue.spool.acknowledge(1);
        queue.accept_session(true);
        queue.queue_goodbye();
        let said = queue.next().unwrap().and_then(|message| message.message);
        assert_eq!(said, Some(AgentMessageKind::Goodbye(Goodbye {})));
    }

    #[test]
    fn acknowledgements_free_memory() {
        let mut queue = Outgoing::default();
        let mut count = 0;
        while queue.spool.has_room() {
            let output = Output { chunk: vec![0; 1 << 20], ..Output::default() };
            queue.report(AttemptId::default(), 0, report::What::Output(output), None);
            count += 1;
        }
        assert_eq!(count, 32);
        queue.spool.acknowledge(1);
        assert!(queue.spool.has_room());
    }

    #[test]
    fn output_uses_the_window_until_it_is_acknowledged_or_dropped() {
        let mut queue = queue(0);
        let window = queue.output_window().clone();
        let print = |queue: &mut Outgoing| {
            let mut marked = PendingMark::new(Default::default());
            marked.permit = Some(window.force(&Default::default(), 100 << 10).into());
            let what = report::What::Output(Output::default());
            queue.report(AttemptId::default(), 0, what, Some(marked))
        };
        let number = print(&mut queue);
        assert!(queue.is_urgent(), "the window is nearly full");
        reconnect(&mut queue);
        assert!(window.used() > 0);
        queue.acknowledge(number);
        queue.output_orders.set(String::new(), "the disk is full".to_owned());
        print(&mut queue);
        assert_eq!(window.used(), 0);
    }

    #[test]
    fn dropped_output_is_noted_before_the_step_ends() {
        let mut queue = queue(0);
        queue.accept_session(true);
        let output = |lines| {
            let chunk = vec![0; 100];
            report::What::Output(Output {
                container: "s".into(),
                lines,
                chunk,
                ..Output::default()
            })
        };
        let say = |queue: &mut Outgoing, what| queue.report(AttemptId::default(), 0, what, None);
        say(&mut queue, output(1));
        queue.output_orders.set(String::new(), "the disk is full".to_owned());
        for _ in 0..3 {
            assert_eq!(say(&mut queue, output(10)), 1, "it gets no number");
        }
        let ended = StepEnded { step: "s".into(), ..StepEnded::default() };
        assert_eq!(say(&mut queue, report::What::StepEnded(ended)), 3);
        let Some(AgentMessageKind::Reports(sent)) = queue.next().unwrap().unwrap().message else {
            panic!("several wait");
        };
        let dropped = sent.reports.iter().filter_map(|report| match &report.what {
            Some(report::What::Output(output)) => Dropped::from_note(&output.chunk),
            _ => None,
        });
        assert_eq!(dropped.map(|it| it.lines).collect::<Vec<_>>(), [1, 30]);
        queue.output_orders.set(String::new(), String::new());
        assert_eq!(say(&mut queue, output(1)), 4);
    }

    #[test]
    fn notes_are_sent_first_and_limited() {
        let mut queue = queue(1);
        for number in 0..MAX_NOTES + 1 {
            queue.note(Progress { what: number.to_string(), ..Progress::default() });
        }
        let Some(AgentMessageKind::Progress(first)) =
            queue.next().unwrap().and_then(|message| message.message)
        else {
            panic!("a note comes first");
        };
        assert_eq!(first.what, "1");
        assert_eq!(sent_numbers(&mut queue), [1]);
    }

    #[test]
    fn the_message_about_a_failed_attempt_is_shortened() {
        use tenon_proto::agent::v1::{Ended, Refused};

        let refused = |length| {
            let refused = Refused { message: "x".repeat(length), ..Refused::default() };
            let outcome = Some(Outcome::Refused(refused));
            report::What::Ended(Ended { outcome, ..Ended::default() })
        };
        let mut what = refused(MAX_MESSAGE_BYTES + 1);
        shorten_message(&mut what);
        assert!(what == refused(MAX_MESSAGE_BYTES));
    }
}
