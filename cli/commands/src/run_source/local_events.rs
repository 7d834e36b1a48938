//! The event stream of a local run, with the filters that coordinators apply.

use std::time::Duration;

use tenon_history::{Error, ReadResult, RunReader, StoredEvent};
use tenon_process::exit::Failure;
use tenon_proto::control::v1::SubscribeRequest;
use tenon_query::event_filter::{EventFilter, EventHeader};
use tenon_query::run_events::{RunMatcher, Selection};
use tenon_reporter::follow::Source;
use tenon_reporter::json::JsonLineWriter;
use tenon_reporter::line::EventParser;

/// Returns the JSON lines of a local run that a request selects, one at a time.
pub struct LocalEvents {
    reader: RunReader,
    filter: EventFilter,
    matcher: RunMatcher,
    writer: JsonLineWriter,
    /// The lines of the current record, of which `returned_bytes` were already returned.
    lines: Vec<u8>,
    returned_bytes: usize,
    /// The number of records that were read.
    records: u64,
    /// True while the events that precede "now" are skipped.
    is_before_now: bool,
    /// The number of lines that the filter's limit still allows.
    remaining: u64,
}

impl LocalEvents {
    pub fn new(reader: RunReader, request: SubscribeRequest) -> Result<LocalEvents, Failure> {
        let is_before_now = request.since_now;
        // Only clusters have namespaces.
        let filter = EventFilter::new(SubscribeRequest { namespace: String::new(), ..request })?;
        Ok(LocalEvents {
            reader,
            remaining: filter.limit.unwrap_or(u64::MAX),
            filter,
            matcher: RunMatcher::default(),
            writer: JsonLineWriter::new(),
            lines: Vec::new(),
            returned_bytes: 0,
            records: 0,
            is_before_now,
        })
    }

    /// Replaces the current lines with the selected lines of a record.
    fn select_lines(&mut self, stored: &StoredEvent) -> Result<(), String> {
        self.lines.clear();
        self.returned_bytes = 0;
        let json = stored.header();
        let head: EventHeader<'_> =
            serde_json::from_slice(json).map_err(|error| error.to_string())?;
        // The matcher sees the whole run, so it never needs a search for the start.
        let selection = self.matcher.select(&self.filter, &head, json);
        let is_match = selection.map_err(|fault| fault.to_string())? == Selection::Included;
        let may_be_new = head.seq > self.filter.since || !stored.chunk().is_empty();
        if is_match && may_be_new && !self.is_before_now {
            self.writer.write(stored, self.filter.since, &mut self.lines)?;
        }
        Ok(())
    }

    fn damaged(&self, detail: String) -> Error {
        Error::Record { run: self.run(), index: self.records, detail }
    }
}

impl Source for LocalEvents {
    fn next(&mut self, mut timeout: Duration) -> Result<ReadResult, Error> {
        while self.remaining > 0 {
            let rest = &self.lines[self.returned_bytes..];
            if let Some(length) = rest.iter().position(|byte| *byte == b'\n') {
                let line = EventParser::verbatim(&rest[..length]);
                self.returned_bytes += length + 1;
                self.remaining -= 1;
                return line.map(ReadResult::Event).map_err(|detail| self.damaged(detail));
            }
            match self.reader.next(std::mem::take(&mut timeout))? {
                ReadResult::Event(stored) => {
                    self.select_lines(&stored).map_err(|detail| self.damaged(detail))?;
                    self.records += 1;
                }
                no_event => {
                    self.is_before_now = false;
                    return Ok(no_event);
                }
            }
        }
        Ok(ReadResult::End)
    }

    fn run(&self) -> String {
        self.reader.run().to_string()
    }
}
