//! The command `tenon events`: prints the event stream as JSON lines, or one short line per event.

use std::time::Duration;

use serde_json::Value;
use tenon_history::StoredEvent;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::SubscribeRequest;
use tenon_query::event_filter::EventFilter;
use tenon_reporter::filter::Filter;
use tenon_reporter::follow::EventDisplay;
use tenon_reporter::json::JsonLineWriter;
use tenon_reporter::pretty::{Paint, Style, pad, truncate};

use crate::args::{EventStart, EventsArgs, EventsOutput};
use crate::event_kinds::parse_kinds;
use crate::run_source::{RunEvents, RunSource};

pub fn print_events(runs: &dyn RunSource, args: &EventsArgs) -> Result<Exit, Failure> {
    parse_kinds(&args.kind)?;
    let mut request = SubscribeRequest {
        since: match args.since {
            EventStart::After(seq) => seq,
            EventStart::Now => 0,
        },
        since_now: args.since == EventStart::Now,
        follow: args.follow,
        limit: args.limit,
        run: String::new(),
        namespace: args.namespace.clone().unwrap_or_default(),
        kinds: args.kind.clone(),
        tasks: args.task.clone(),
        steps: args.step.clone(),
        pipelines: args.pipeline.clone(),
        repositories: args.repository.clone(),
        labels: args.label.clone(),
        statuses: args.status.clone(),
        accepts_chunks: false,
    };
    // A cluster checks the namespace itself, and local runs ignore it.
    let filters = SubscribeRequest { namespace: String::new(), ..request.clone() };
    EventFilter::new(filters).map_err(|fault| Failure { exit: Exit::Usage, ..fault.into() })?;
    if let Some(run) = &args.run {
        request.run = runs.find(run)?.id;
    }
    let mut show: Box<dyn EventDisplay> = match args.output {
        EventsOutput::Json => Box::new(JsonLineWriter::new()),
        EventsOutput::Pretty => {
            let (style, columns) = (terminal::stdout_style(), terminal::size().columns);
            Box::new(ShortLines { lines: JsonLineWriter::new(), style, columns })
        }
    };
    let source = runs.subscribe(request)?;
    let events = RunEvents { source, filter: Filter::default(), follow: args.follow };
    events.show(&mut *show, &mut terminal::event_output()).map_err(name_since_flag)?;
    Ok(Exit::Success)
}

/// Adapts a coordinator's hint about the parameter `since` to the command line.
fn name_since_flag(failure: Failure) -> Failure {
    Failure {
        hint: failure.hint.map(|hint| hint.replace("with since=", "with --since ")),
        ..failure
    }
}

/// Formats each event as one short line, which is cut at the width of the terminal.
struct ShortLines {
    lines: JsonLineWriter,
    style: Style,
    columns: usize,
}

impl EventDisplay for ShortLines {
    fn event(
        &mut self,
        stored: &StoredEvent,
        filter: &Filter,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let mut lines = Vec::new();
        self.lines.event(stored, filter, &mut lines)?;
        for line in lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            match serde_json::from_slice(line) {
                Ok(event) => out.extend_from_slice(self.format_event(&event).as_bytes()),
                // Lines that are not valid JSON are printed unchanged.
                Err(_) => out.extend_from_slice(line),
            }
            out.push(b'\n');
        }
        Ok(())
    }

    fn pace(&self) -> Duration {
        Duration::from_millis(200)
    }
}

impl ShortLines {
    fn format_event(&self, event: &Value) -> String {
        let text = |key: &str| event[key].as_str().unwrap_or_default();
        let kind = text("kind");
        let time = text("time").get(11..19).unwrap_or_default();
        let place: Vec<&str> = ["pipelineRun", "taskRun", "step"]
            .into_iter()
            .map(text)
            .filter(|part| !part.is_empty())
            .collect();
        // The name of a TaskRun begins with the name of its PipelineRun, which is therefore
        // omitted.
        let place = match place[..] {
            [run, task, ..] if task.starts_with(run) => place[1..].join("/"),
            _ => place.join("/"),
        };
        let mut words = Vec::new();
        for key in ["status", "reason", "agent", "node", "line", "message"] {
            // The agent is only shown in events about agents and at the start of a task.
            let shown = key != "agent" || kind.starts_with("agent-") || kind == "task-start";
            if shown && !text(key).is_empty() {
                words.push(text(key));
            }
        }
        let head =
            format!("{time} {:>7} {} ", event["seq"].as_u64().unwrap_or_default(), pad(kind, 13));
        let tail =
            [place.as_str(), &words.join(" ")].join(if place.is_empty() { "" } else { "  " });
        let width = self.columns.saturating_sub(head.chars().count()).max(20);
        let paint = match text("status") {
            "" => None,
            "succeeded" => Some(Paint::GOOD),
            "skipped" | "not-run" => Some(Paint::DIM),
            _ => Some(Paint::BAD),
        };
        // This output is for people, so it may be cut to the width of the terminal.
        let tail = truncate(&tail, width);
        match paint {
            Some(paint) => head + &self.style.paint(paint, &tail),
            None => head + &tail,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_lines_fit_the_terminal() {
        let pretty =
            ShortLines { lines: JsonLineWriter::new(), style: Style::new(false), columns: 60 };
        let event = serde_json::json!({
            "kind": "task-end", "time": "2026-01-01T10:20:30.123Z", "seq": 42, "runSeq": 7,
            "pipelineRun": "r", "taskRun": "r-t", "status": "failed", "reason": "Failed",
            "agent": "a1", "message": "x".repeat(200),
        });
        let line = pretty.format_event(&event);
        assert!(
            line.starts_with("10:20:30      42 task-end      r-t  failed Failed xxx"),
            "{line}"
        );
        assert!(line.chars().count() <= 60, "{line}");
    }
}
