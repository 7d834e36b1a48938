//! Drops step output that must not be stored, because a run has reached its output limit or the
//! cluster has little disk space. The limit counts the JSON events that consumers must read.
//!
//! The leader replaces such output with a note with the number of dropped lines. This happens
//! before the output is added to the log, so that all coordinators store the same, regardless of
//! their release and options. Agents that support it are also told to stop sending output.

use std::collections::{HashMap, HashSet};

use tenon_engine::RunId;
use tenon_journal::output::{Dropped, format_size};
use tenon_proto::agent::v1::{
    AgentMessage, AttemptId, Output, OutputOrder, Report, RunSpec, agent_message::Message as Says,
    report,
};
use tenon_proto::executor::v1 as executor;

use super::status::CoordinatorStatus;
use crate::coordinator::Coordinator;
use crate::duties::SessionId;
use crate::replica::OutputSize;

/// The message shown to users when step output is dropped because the disks are nearly full.
const DISKS_FULL_REASON: &str = "the disks of the coordinators are nearly full";

/// Decides which step output is added to the Raft log, and which is dropped. Only the leader uses
/// it.
#[derive(Default)]
pub(super) struct OutputFilter {
    /// The size of each run's output, including accepted output that is not applied yet.
    accepted: HashMap<RunId, OutputSize>,
    /// For each agent session, the runs whose output the agent was told to drop. An empty run ID
    /// means all runs.
    ordered: HashMap<SessionId, HashSet<String>>,
    /// Maps each pending executor call, keyed by session and call ID, to its run.
    calls: HashMap<(SessionId, u64), RunId>,
}

impl OutputFilter {
    /// Forgets a closed session. The agent will resend its unapplied reports in a new session, and
    /// their output is counted again then.
    pub fn detach(&mut self, session: SessionId) {
        self.ordered.remove(&session);
        self.calls.retain(|(called, _), _| *called != session);
        self.accepted.clear();
    }

    /// Records which run an executor call belongs to, until the executor responds.
    pub fn call(&mut self, session: SessionId, message: &executor::CoordinatorMessage) {
        if let Some(executor::coordinator_message::Message::Call(call)) = &message.message
            && let Some(run) = call.attempt.as_ref().and_then(|it| it.run_id.parse().ok())
        {
            self.calls.insert((session, call.id), run);
        }
    }

    /// Blanks out the log lines in an executor's response if they must not be stored. The line
    /// count is preserved because it determines the position in the log.
    pub fn filter_answer(
        &mut self,
        session: SessionId,
        answer: &mut executor::Answer,
        coordinator: &Coordinator,
        standing: &CoordinatorStatus,
    ) {
        let called = self.calls.remove(&(session, answer.call));
        let told = || answer.attempt.as_ref()?.run_id.parse().ok();
        let Some(run) = called.or_else(told) else { return };
        let Some(stored) = coordinator.replica().output_size(run) else { return };
        let Some(output) = &mut answer.output else { return };
        let Err(reason) = self.count_output(run, stored, None, standing) else { return };
        let bytes = output.lines.iter().map(String::len).sum::<usize>() as u64;
        output.lines.iter_mut().for_each(String::clear);
        if let Some(first) = output.lines.first_mut().filter(|_| bytes > 0) {
            *first = format!("[tenon] {} dropped: {reason}", format_size(bytes));
        }
    }

    /// Accepts and counts a chunk of step output, or returns the reason for dropping it.
    ///
    /// `stored` is the size of the run's stored output. An executor's lines are only counted there.
    fn count_output(
        &mut self,
        run: RunId,
        stored: OutputSize,
        output: Option<&Output>,
        standing: &CoordinatorStatus,
    ) -> Result<(), String> {
        if standing.storage.is_short_of_disk() {
            return Err(DISKS_FULL_REASON.to_owned());
        }
        let accepted = self.accepted.entry(run).or_default();
        accepted.stored = accepted.stored.max(stored.stored);
        accepted.streamed = accepted.streamed.max(stored.streamed);
        match standing.storage.output_limit() {
            Some(limit) if accepted.streamed >= limit => {
                Err(format!("the run has reached its output limit of {}", format_size(limit)))
            }
            _ => {
                let size = output.map(|output| OutputSize::from_chunk(output.lines, &output.chunk));
                let size = size.unwrap_or_default();
                accepted.stored += size.stored;
                accepted.streamed = accepted.streamed.saturating_add(size.streamed);
                Ok(())
            }
        }
    }

    /// Removes the data about a run that has ended.
    pub fn forget(&mut self, run: RunId) {
        self.accepted.remove(&run);
    }

    /// Returns the number of output bytes that were accepted but not yet stored. `stored` looks up
    /// the stored size of a run.
    pub fn bytes_under_way(&self, stored: impl Fn(RunId) -> Option<OutputSize>) -> u64 {
        let of_run = |(run, accepted): (&RunId, &OutputSize)| {
            Some(accepted.stored.saturating_sub(stored(*run)?.stored))
        };
        self.accepted.iter().filter_map(of_run).sum()
    }

    /// Filters an agent's message, replacing step output that must not be stored with a note.
    /// Returns the messages that tell the agent to stop or resume sending output.
    ///
    /// `previous` is the last unprocessed message from the same agent. If it ends with a note about
    /// dropped output, that note is merged into the next one, so that the log has fewer notes.
    pub fn filter(
        &mut self,
        session: SessionId,
        previous: Option<&mut AgentMessage>,
        message: &mut AgentMessage,
        coordinator: &Coordinator,
        standing: &CoordinatorStatus,
    ) -> Vec<RunSpec> {
        if !coordinator.is_leading() {
            self.accepted.clear();
            return Vec::new();
        }
        let stored = |run: RunId| coordinator.replica().output_size(run);
        let previous = previous.and_then(|previous| reports_of(previous).last_mut());
        let refused = self.replace_output(previous, reports_of(message), standing, stored);
        self.take_new_orders(session, refused, standing.storage.is_short_of_disk())
    }

    /// Replaces dropped step output with a note for the user. Returns the reason for dropping it,
    /// for each affected run.
    fn replace_output<'a>(
        &mut self,
        mut previous: Option<&'a mut Report>,
        reports: &'a mut [Report],
        standing: &CoordinatorStatus,
        stored: impl Fn(RunId) -> Option<OutputSize>,
    ) -> HashMap<String, String> {
        let is_short = standing.storage.is_short_of_disk();
        let mut refused = HashMap::new();
        for report in reports {
            if let Some(report::What::Output(output)) = &mut report.what
                && let Some(attempt) = &report.attempt
                && let Ok(run) = attempt.run_id.parse::<RunId>()
                && let Some(stored) = stored(run)
                && let Err(reason) = self.count_output(run, stored, Some(output), standing)
            {
                let mut dropped = Dropped::from_chunk(output.lines, &output.chunk);
                if let Some(earlier) = previous.and_then(|it| take_note(it, attempt, output)) {
                    dropped += earlier;
                }
                output.chunk = dropped.to_note(report.time_ms, &reason);
                output.lines = 1;
                let run = if is_short { String::new() } else { run.to_string() };
                refused.insert(run, reason);
            }
            previous = Some(report);
        }
        refused
    }

    /// Returns the messages that tell the session's agent to stop or resume sending output.
    /// Instructions that the agent already has are omitted.
    fn take_new_orders(
        &mut self,
        session: SessionId,
        refused: HashMap<String, String>,
        is_short: bool,
    ) -> Vec<RunSpec> {
        let ordered = self.ordered.entry(session).or_default();
        let order = |run_id, dropped_because| RunSpec {
            run_id,
            output: Some(OutputOrder { dropped_because }),
            ..RunSpec::default()
        };
        let mut orders = Vec::new();
        if !is_short && ordered.remove("") {
            orders.push(order(String::new(), String::new()));
        }
        let new = refused.into_iter().filter(|(run, _)| ordered.insert(run.clone()));
        orders.extend(new.map(|(run, reason)| order(run, reason)));
        orders
    }
}

fn reports_of(message: &mut AgentMessage) -> &mut [Report] {
    match &mut message.message {
        Some(Says::Report(report)) => std::slice::from_mut(report),
        Some(Says::Reports(reports)) => &mut reports.reports,
        _ => &mut [],
    }
}

/// Removes a note about dropped output from `report`, and returns the dropped lines and bytes.
/// Returns `None` unless the note and `output` belong to the same container.
///
/// The report stays in its message, because an agent's reports must be numbered without gaps.
fn take_note(report: &mut Report, attempt: &AttemptId, output: &Output) -> Option<Dropped> {
    let Some(report::What::Output(note)) = &report.what else { return None };
    let is_same_container = report.attempt.as_ref() == Some(attempt)
        && (&note.container, note.sidecar) == (&output.container, output.sidecar);
    let dropped = Dropped::from_note(&note.chunk).filter(|_| is_same_container)?;
    report.what = None;
    Some(dropped)
}

#[cfg(test)]
mod tests {
    use tenon_journal::output::{ChunkBuilder, Stream, unpack};
    use tenon_proto::agent::v1::StepEnded;

    use super::*;

    fn standing_with(output_limit: Option<u64>, is_short: bool) -> CoordinatorStatus {
        let standing = CoordinatorStatus::default();
        standing.storage.set_output_limit(output_limit);
        standing.storage.set_short_of_disk(is_short);
        standing
    }

    fn streamed(bytes: u64) -> Option<OutputSize> {
        Some(OutputSize { stored: 0, streamed: bytes })
    }

    fn output(run: RunId, container: &str) -> Report {
        let mut chunk = ChunkBuilder::new();
        chunk.push(1, Stream::Stdout, false, "a line").unwrap();
        let (lines, chunk) = chunk.finish();
        let container = container.to_owned();
        let attempt = AttemptId { run_id: run.to_string(), ..AttemptId::default() };
        let output = Output { container, lines, chunk, ..Output::default() };
        let what = Some(report::What::Output(output));
        Report { attempt: Some(attempt), what, ..Report::default() }
    }

    /// Renders each report as a string: its output lines, a note with the number of dropped lines,
    /// or an empty string if it has no content.
    fn remaining_texts(reports: &[Report]) -> Vec<String> {
        let text = |report: &Report| match &report.what {
            Some(report::What::Output(output)) => match Dropped::from_note(&output.chunk) {
                Some(dropped) => format!("{} dropped", dropped.lines),
                None => unpack(&output.chunk).unwrap().text().to_owned(),
            },
            Some(_) => "other".to_owned(),
            None => String::new(),
        };
        reports.iter().map(text).collect()
    }

    #[test]
    fn output_over_the_limit_becomes_one_note_per_container() {
        let (mut filter, run) = (OutputFilter::default(), RunId::default());
        let ended = Report {
            what: Some(report::What::StepEnded(StepEnded::default())),
            ..output(run, "a")
        };
        let mut reports = ["a", "a", "a", "a", "b"].map(|name| output(run, name)).to_vec();
        reports.push(ended);
        let refused =
            filter.replace_output(None, &mut reports, &standing_with(Some(1000), false), |_| {
                streamed(500)
            });
        assert_eq!(
            remaining_texts(&reports),
            ["a line", "a line", "", "2 dropped", "1 dropped", "other"]
        );
        assert!(refused[&run.to_string()].contains("output limit of 1 kB"), "{refused:?}");
        assert_eq!(filter.take_new_orders(1, refused.clone(), false).len(), 1);
        assert_eq!(filter.take_new_orders(1, refused, false), [], "it knows");
    }

    #[test]
    fn notes_of_consecutive_messages_are_combined() {
        let (mut filter, run) = (OutputFilter::default(), RunId::default());
        let status = standing_with(Some(1000), false);
        let mut first = [output(run, "a"), output(run, "a")];
        let mut second = [output(run, "a")];
        filter.replace_output(None, &mut first, &status, |_| streamed(1000));
        filter.replace_output(first.last_mut(), &mut second, &status, |_| streamed(1000));
        assert_eq!(remaining_texts(&first), ["", ""]);
        assert_eq!(remaining_texts(&second), ["3 dropped"]);
    }

    #[test]
    fn output_is_stored_again_when_there_is_disk_space() {
        let (mut filter, run) = (OutputFilter::default(), RunId::default());
        let mut reports = [output(run, "a")];
        let refused =
            filter.replace_output(None, &mut reports, &standing_with(None, true), |_| streamed(0));
        assert_eq!(remaining_texts(&reports), ["1 dropped"]);
        assert_eq!(filter.take_new_orders(1, refused, true)[0].run_id, "");
        let mut reports = [output(run, "a")];
        let refused =
            filter.replace_output(None, &mut reports, &standing_with(None, false), |_| {
                streamed(u64::MAX / 2)
            });
        assert_eq!(remaining_texts(&reports), ["a line"]);
        let orders = filter.take_new_orders(1, refused, false);
        assert_eq!(orders[0].output, Some(OutputOrder::default()));
    }

    #[test]
    fn output_of_finished_runs_is_not_changed() {
        let mut filter = OutputFilter::default();
        let mut reports = [output(RunId::default(), "a")];
        filter.replace_output(None, &mut reports, &standing_with(Some(0), true), |_| None);
        assert_eq!(remaining_texts(&reports), ["a line"]);
    }
}
