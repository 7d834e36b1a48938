//! Formats the output of a run like `tkn`: each line begins with the names of its task and step.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use tenon_engine::{Event, Kind, RunId};
use tenon_fault::Result;
use tenon_history::StoredEvent;
use tenon_journal::output::Line;
use tenon_node::Handle;
use tenon_proto::control::v1::SubscribeRequest;
use tenon_reporter::logs::Records as _;
use tenon_service::run_records::RunRecords;
use tokio::time::Instant;

use crate::api::{Api, RequestContext};
use crate::events::event_buffer::{DecodedEvent, DecodedEvents};
use crate::events::subscription::{StreamItem, Subscription};

/// Approximate maximum size, in bytes, of the pieces in which the output of a run is sent.
const MAX_PIECE_BYTES: usize = 32 << 10;

/// Formats the output of a run as text. Each line begins with the names of its task and step.
#[derive(Clone, Default)]
struct OutputFormatter {
    /// True if the output comes from a single TaskRun, in which case lines are not prefixed with
    /// the task name.
    is_of_task: bool,
    /// The task and step that printed the last line, if that line is unterminated. The next event
    /// may continue it.
    incomplete_line: Option<(String, String)>,
}

impl OutputFormatter {
    fn line(&mut self, event: &Event, line: Line<'_>, text: &mut Vec<u8>) {
        let task = event.task.as_deref().unwrap_or_default();
        let step = event.step.as_deref().unwrap_or_default();
        let goes_on =
            self.incomplete_line.as_ref().is_some_and(|(one, other)| one == task && other == step);
        if !goes_on {
            if self.incomplete_line.is_some() {
                text.push(b'\n');
            }
            let prefix = match self.is_of_task {
                true => format!("[{step}] "),
                false => format!("[{task} : {step}] "),
            };
            text.extend_from_slice(prefix.as_bytes());
        }
        text.extend_from_slice(line.text.as_bytes());
        if !line.partial {
            text.push(b'\n');
        }
        self.incomplete_line = line.partial.then(|| (task.to_owned(), step.to_owned()));
    }
}

/// Computes the size in bytes of a run's output as text, keyed by TaskRun name. The empty key holds
/// the total. Returns `None` if the deadline `until` passes.
pub(super) fn measure_output(
    node: &Handle,
    run: RunId,
    until: Instant,
) -> Result<Option<BTreeMap<String, u64>>> {
    let mut counted: BTreeMap<String, (OutputFormatter, u64)> = BTreeMap::new();
    let whole = || (OutputFormatter::default(), 0);
    counted.insert(String::new(), whole());
    let (mut text, mut is_late) = (Vec::new(), false);
    let mut records = RunRecords { source: node.events(), run };
    records.visit(1, &mut |_, record| {
        is_late = Instant::now() >= until;
        // Unreadable records are skipped here. A client that reads the output itself gets the
        // error.
        let stored = StoredEvent::new(record.to_vec()).ok().filter(|it| !it.chunk().is_empty());
        let output = stored.and_then(|stored| DecodedEvent::new(&stored).ok());
        if let Some(output) = output
            && output.event.kind == Kind::StepLog
            && output.event.run_id == Some(run)
        {
            for name in ["", output.event.task_run.as_deref().unwrap_or_default()] {
                let of_task = || (OutputFormatter { is_of_task: true, incomplete_line: None }, 0);
                let (writer, bytes) = counted.entry(name.to_owned()).or_insert_with(of_task);
                for line in output.lines() {
                    text.clear();
                    writer.line(&output.event, line, &mut text);
                    *bytes += text.len() as u64;
                }
            }
        }
        if is_late { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    let sizes = counted.into_iter().map(|(name, (_, bytes))| (name, bytes));
    Ok((!is_late).then(|| sizes.collect()))
}

/// Reads the output of a run, and returns it as text.
pub struct RunOutput {
    subscription: Subscription<DecodedEvents>,
    writer: OutputFormatter,
    text: Bytes,
}

impl RunOutput {
    /// Opens a reader for the output that a run, or one of its TaskRuns, has printed so far.
    pub(super) async fn open(
        api: &Api,
        run: RunId,
        task_run: Option<String>,
        context: &RequestContext,
    ) -> Result<RunOutput> {
        let is_of_task = task_run.is_some();
        let request = SubscribeRequest {
            run: run.to_string(),
            kinds: vec!["step-log".to_owned()],
            tasks: task_run.into_iter().collect(),
            ..SubscribeRequest::default()
        };
        let subscription = api.subscribe(request, context).await?;
        let writer = OutputFormatter { is_of_task, incomplete_line: None };
        Ok(RunOutput { subscription, writer, text: Bytes::new() })
    }

    /// Returns the next piece of the run's output as text, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        while self.text.is_empty() {
            let mut writer = self.writer.clone();
            let format = move |events: Vec<DecodedEvent>| {
                let mut text = Vec::new();
                for output in &events {
                    output.lines().for_each(|line| writer.line(&output.event, line, &mut text));
                }
                (Bytes::from(text), writer)
            };
            match self.subscription.next_with(format).await? {
                StreamItem::Batch(formatted) => (self.text, self.writer) = formatted,
                StreamItem::Idle(_) => {}
                StreamItem::End => return Ok(None),
            }
        }
        Ok(Some(self.text.split_to(MAX_PIECE_BYTES.min(self.text.len()))))
    }
}
