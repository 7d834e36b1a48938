//! Displays the events of a run, while it is in progress or later. Reads events, passes them to a
//! [`EventDisplay`], and writes the result in few, large writes.
//!
//! The loop ends after `run-end`, or when no process writes the run any more.

use std::io::{self, Write};
use std::time::Duration;

use tenon_engine::Kind;

use crate::filter::Filter;
use crate::{Error, Result};
use tenon_history::{ReadResult, RunReader, StoredEvent};

/// Maximum amount of text that is collected before it is written to the output, in bytes.
const MAX_BUFFER_SIZE: usize = 256 << 10;

/// A source for the events of a run.
pub trait Source {
    /// Returns the next event. While the run is in progress, waits for it up to `timeout`.
    fn next(&mut self, timeout: Duration) -> Result<ReadResult>;

    /// Returns the run ID for use in messages. A source that covers several runs returns an empty
    /// string, and reading then continues past `run-end` events.
    fn run(&self) -> String;
}

impl Source for RunReader {
    fn next(&mut self, timeout: Duration) -> Result<ReadResult> {
        RunReader::next(self, timeout)
    }

    fn run(&self) -> String {
        RunReader::run(self).to_string()
    }
}

/// Renders events as text.
pub trait EventDisplay {
    /// Renders an event and appends the text to `out`. Events excluded by the filter can still
    /// update the display's state. Returns an error message if the record is corrupt.
    fn event(
        &mut self,
        stored: &StoredEvent,
        filter: &Filter,
        out: &mut Vec<u8>,
    ) -> Result<(), String>;

    /// Called periodically while no events arrive. Appends any updates to `out`, such as a redrawn
    /// progress display.
    fn idle(&mut self, out: &mut Vec<u8>) {
        let _ = out;
    }

    /// Appends the text that removes the progress display, so that another program can write to the
    /// terminal.
    fn hide(&mut self, out: &mut Vec<u8>) {
        let _ = out;
    }

    /// Appends the final text after the last event.
    fn end(&mut self, out: &mut Vec<u8>) {
        let _ = out;
    }

    /// Returns how often [`EventDisplay::idle`] is called while there are no events.
    fn pace(&self) -> Duration {
        Duration::from_secs(1)
    }
}

/// The reason why [`follow`] has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowResult {
    /// The run has ended.
    Ended,
    /// There are no more events at the moment. The run is in progress or was interrupted.
    NoMore,
    /// The output pipe was closed before the run ended.
    Closed,
}

/// Displays a run, starting with its first event. With `wait`, waits for new events until the run
/// ends.
pub fn follow(
    source: &mut dyn Source,
    filter: &Filter,
    show: &mut dyn EventDisplay,
    output: &mut dyn Write,
    wait: bool,
) -> Result<FollowResult> {
    let mut out = Vec::new();
    let mut index = 0;
    let is_of_one = !source.run().is_empty();
    let finish = loop {
        // Only while there are no new events, the display is updated and the collected text is
        // written.
        let mut next = source.next(Duration::ZERO);
        if matches!(next, Ok(ReadResult::Idle)) && wait {
            show.idle(&mut out);
            if !flush(output, &mut out)? {
                return Ok(FollowResult::Closed);
            }
            next = source.next(show.pace());
        }
        if next.is_err() {
            // A consumer continues after the error, so it needs all events before it.
            flush(output, &mut out)?;
        }
        match next? {
            ReadResult::Event(stored) => {
                let last = is_of_one && is_run_end(&stored);
                show.event(&stored, filter, &mut out).map_err(|detail| Error::Record {
                    run: source.run(),
                    index,
                    detail,
                })?;
                index += 1;
                if last {
                    break FollowResult::Ended;
                }
                if out.len() >= MAX_BUFFER_SIZE && !flush(output, &mut out)? {
                    return Ok(FollowResult::Closed);
                }
            }
            ReadResult::Idle if wait => {}
            ReadResult::Idle | ReadResult::End => break FollowResult::NoMore,
        }
    };
    show.end(&mut out);
    match flush(output, &mut out)? {
        // It does not matter that the output was closed, because the run has ended.
        false if finish != FollowResult::Ended => Ok(FollowResult::Closed),
        _ => Ok(finish),
    }
}

/// Returns whether an event is a `run-end` event. Only checks the beginning of the header, which
/// contains the kind of the event.
fn is_run_end(stored: &StoredEvent) -> bool {
    let name = serde_json::to_string(&Kind::RunEnd).unwrap_or_default();
    stored
        .header()
        .strip_prefix(b"{\"kind\":")
        .is_some_and(|rest| rest.starts_with(name.as_bytes()))
}

/// Writes and clears `out`. Returns `false` if the reader has closed the output.
fn flush(output: &mut dyn Write, out: &mut Vec<u8>) -> Result<bool> {
    if out.is_empty() {
        return Ok(true);
    }
    let written = output.write_all(out).and_then(|()| output.flush());
    out.clear();
    match written {
        Ok(()) => Ok(true),
        Err(error) if is_closed(&error) => Ok(false),
        Err(source) => Err(Error::Io { action: "write", path: "<stdout>".into(), source }),
    }
}

/// Returns whether a write failed because the output pipe or terminal was closed. A closed terminal
/// is reported as a generic I/O error.
fn is_closed(error: &io::Error) -> bool {
    /// `EIO`, which has the same number on all Linux platforms.
    const INPUT_OUTPUT_ERROR: i32 = 5;
    error.kind() == io::ErrorKind::BrokenPipe || error.raw_os_error() == Some(INPUT_OUTPUT_ERROR)
}

impl EventDisplay for crate::json::JsonLineWriter {
    fn event(
        &mut self,
        stored: &StoredEvent,
        filter: &Filter,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        if filter.is_open() || filter.admits(&stored.event()?) {
            self.write(stored, filter.since, out)?;
        }
        Ok(())
    }
}

/// Provides the current state of a terminal to a display.
pub trait Terminal {
    /// Returns the current size of the terminal.
    fn size(&self) -> crate::pretty::Size;
    /// Returns the current time.
    fn now(&self) -> tenon_engine::Time;
    /// Returns progress updates for waiting tasks since the last call. Each tuple is (TaskRun name,
    /// activity, completed amount, total amount).
    fn progress(&mut self) -> Vec<(String, String, u64, u64)> {
        Vec::new()
    }
    /// Returns the latest notice for the user.
    fn note(&self) -> String {
        String::new()
    }
}

/// Displays runs on a terminal with [`crate::pretty::Pretty`].
pub struct Screen<T> {
    pretty: crate::pretty::Pretty,
    terminal: T,
    live: bool,
    text: String,
}

impl<T: Terminal> Screen<T> {
    /// Creates a display for a terminal.
    pub fn new(options: crate::pretty::Options, terminal: T) -> Screen<T> {
        Screen {
            pretty: crate::pretty::Pretty::new(options),
            terminal,
            live: options.live,
            text: String::new(),
        }
    }

    fn frame(&mut self, out: &mut Vec<u8>) {
        let (now, size) = (self.terminal.now(), self.terminal.size());
        self.pretty.frame(now, size, &mut self.text);
        out.extend_from_slice(self.text.as_bytes());
        self.text.clear();
    }
}

impl<T: Terminal> EventDisplay for Screen<T> {
    fn event(
        &mut self,
        stored: &StoredEvent,
        filter: &Filter,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        let event = stored.event()?;
        let shown = filter.is_open() || filter.admits(&event);
        let size = self.terminal.size();
        self.pretty.event(&event, stored.chunk(), shown.then_some(filter.since), size)?;
        if self.pretty.pending() >= MAX_BUFFER_SIZE {
            self.frame(out);
        }
        Ok(())
    }

    fn idle(&mut self, out: &mut Vec<u8>) {
        for (task_run, what, done, total) in self.terminal.progress() {
            self.pretty.progress(&task_run, &what, done, total);
        }
        self.pretty.note(&self.terminal.note());
        self.frame(out);
    }

    fn hide(&mut self, out: &mut Vec<u8>) {
        self.pretty.hide(self.terminal.size(), &mut self.text);
        out.extend_from_slice(self.text.as_bytes());
        self.text.clear();
    }

    fn end(&mut self, out: &mut Vec<u8>) {
        let size = self.terminal.size();
        self.pretty.close(size, &mut self.text);
        out.extend_from_slice(self.text.as_bytes());
        self.text.clear();
    }

    fn pace(&self) -> Duration {
        match self.live {
            true => Duration::from_millis(100),
            false => Duration::from_secs(1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{event, stored};
    use crate::json::JsonLineWriter;

    /// Returns one event, and then fails.
    struct FailingSource(Option<StoredEvent>);

    impl Source for FailingSource {
        fn next(&mut self, _: Duration) -> Result<ReadResult> {
            let gone = || Error::Elsewhere("the next events are gone".into());
            self.0.take().map(ReadResult::Event).ok_or_else(gone)
        }

        fn run(&self) -> String {
            String::new()
        }
    }

    #[test]
    fn the_events_before_an_error_are_printed() {
        let mut source = FailingSource(Some(stored(&event(Kind::TaskEnd, 7))));
        let (mut writer, mut output) = (JsonLineWriter::new(), Vec::new());
        assert!(follow(&mut source, &Filter::default(), &mut writer, &mut output, false).is_err());
        assert!(output.starts_with(br#"{"kind":"task-end""#));
    }
}
