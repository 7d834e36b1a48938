//! Assigns sequence numbers to events. All events of runs pass through [`EventBuffer`]. Therefore
//! `seq` is strictly increasing across all runs, and `runSeq` has no gaps within a run (invariant
//! 3).

use serde::{Deserialize, Serialize};

use crate::cancellation::Cancellation;
use crate::event::{Event, Kind};
use crate::run_context::RunDescription;
use crate::{Rules, RunId, Submission, Time, TraceContext};

/// The events that the current command has caused so far, and the next sequence number.
#[derive(Debug)]
pub(crate) struct EventBuffer {
    next_seq: u64,
    events: Vec<Event>,
    /// If true, the current command neither starts tasks nor ends runs. The next tick does so.
    pub(crate) delays_runs: bool,
}

impl EventBuffer {
    pub(crate) fn starting_at(next_seq: u64) -> Self {
        EventBuffer { next_seq, events: Vec::new(), delays_runs: false }
    }

    /// Assigns the next sequence numbers to an event and adds it to the list. An event with output
    /// uses one number for each line.
    pub(crate) fn push(&mut self, header: &mut EventHeader, mut event: Event) {
        let numbers = event.output.as_ref().map_or(1, |output| u64::from(output.lines.max(1)));
        event.seq = self.next_seq;
        event.run_seq = Some(header.next_run_seq);
        self.next_seq += numbers;
        header.next_run_seq += numbers;
        self.events.push(event);
    }

    /// Returns the next free sequence number and all events.
    pub(crate) fn finish(self) -> (u64, Vec<Event>) {
        (self.next_seq, self.events)
    }
}

/// The values that all events of a run have in common, such as the ID of the run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct EventHeader {
    pub(crate) run: RunId,
    pub(crate) namespace: String,
    pub(crate) pipeline: Option<String>,
    pub(crate) pipeline_run: Option<String>,
    pub(crate) trace: TraceContext,
    /// `None` if the run has no context.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) description: Option<Box<RunDescription>>,
    /// Set from the cancellation of the run until its `run-end` event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cancellation: Option<Box<Cancellation>>,
    next_run_seq: u64,
}

impl EventHeader {
    pub(crate) fn new(run: RunId, trace: TraceContext) -> Self {
        EventHeader {
            run,
            namespace: String::new(),
            pipeline: None,
            pipeline_run: None,
            trace,
            description: None,
            cancellation: None,
            next_run_seq: 1,
        }
    }

    /// Describes the run according to its current submission, which changes when its remote objects
    /// have been fetched.
    pub(crate) fn describe(&mut self, submission: &Submission, now: Time) {
        let accepted = self.description.as_ref().map_or(now, |earlier| earlier.accepted);
        self.description = RunDescription::new(submission, accepted);
    }

    /// See [`crate::run_context::RunContext::generation`].
    pub(crate) fn generation(&self) -> Option<u32> {
        self.description.as_ref()?.generation()
    }

    pub(crate) fn rules(&self) -> Rules {
        Rules::of_generation(self.generation())
    }

    /// See [`crate::run_context::RunContext::is_local`].
    pub(crate) fn is_local(&self) -> bool {
        self.description.as_ref().is_some_and(|description| description.is_local())
    }

    /// See [`crate::run_context::RunContext::local_claims`].
    pub(crate) fn has_local_claim(&self, name: &str) -> bool {
        self.description.as_ref().is_some_and(|description| description.has_local_claim(name))
    }

    /// See [`crate::run_context::RunContext::defined_claims`].
    pub(crate) fn defines_claim(&self, name: &str) -> bool {
        self.description.as_ref().is_some_and(|description| description.defines_claim(name))
    }

    /// Returns the run whose task has started this run. `None` for a rerun.
    pub(crate) fn parent_run(&self) -> Option<RunId> {
        self.description.as_ref()?.parent_run()
    }

    /// Returns the name that all runs of the pipeline share. Empty if the run has no context.
    pub(crate) fn pipeline_name(&self) -> &str {
        self.description.as_ref().and_then(|it| it.pipeline_name.as_deref()).unwrap_or_default()
    }

    /// See [`crate::run_context::RunContext::project`].
    pub(crate) fn project(&self) -> Option<&str> {
        self.description.as_ref()?.project()
    }

    pub(crate) fn trace_state(&self) -> Option<&str> {
        self.description.as_ref()?.trace_state.as_deref()
    }

    /// Creates an event of this run that has no sequence numbers yet.
    pub(crate) fn event(&self, kind: Kind, time: Time) -> Event {
        let is_output = matches!(kind, Kind::StepLog | Kind::SidecarLog);
        Event {
            trace_state: self.trace_state().filter(|_| !is_output).map(str::to_owned),
            run_id: Some(self.run),
            namespace: Some(self.namespace.clone()),
            pipeline: self.pipeline.clone(),
            pipeline_run: self.pipeline_run.clone(),
            trace_id: Some(self.trace.trace_id.clone()),
            trace_flags: (!self.trace.sampled).then(|| "00".to_owned()),
            ..Event::new(kind, time)
        }
    }
}

/// Converts a text to a `String`, or to `None` if it is empty, because events omit empty values.
pub(crate) fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}
