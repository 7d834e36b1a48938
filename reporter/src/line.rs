//! Converts JSON lines back to stored events. Events from another machine can thus be displayed
//! like local ones.

use std::borrow::Cow;

use serde::Deserialize;
use tenon_engine::Time;
use tenon_journal::output::{ChunkBuilder, Dropped, Stream};

use crate::json::OutputHeader;
use tenon_history::StoredEvent;

/// Marks where the per-line fields begin in a JSON output line. Everything before this marker is
/// shared by all lines of a chunk.
const OUTPUT_KEYS: &str = ",\"stream\":\"";

/// The prefixes that identify a JSON line as step or sidecar output.
const OUTPUT_LINE_STARTS: [&str; 2] = ["{\"kind\":\"step-log\"", "{\"kind\":\"sidecar-log\""];

/// The JSON keys that differ for each output line of a step.
#[derive(Deserialize)]
struct OutputLine<'a> {
    time: Time,
    #[serde(borrow)]
    stream: Cow<'a, str>,
    #[serde(borrow)]
    line: Cow<'a, str>,
    #[serde(default)]
    partial: bool,
    #[serde(default)]
    dropped: Option<DroppedAmount>,
}

/// The number of output lines and bytes that were dropped instead of stored.
#[derive(Deserialize)]
struct DroppedAmount {
    lines: u64,
    bytes: u64,
}

/// Converts JSON lines to [`StoredEvent`] events. Reuses its buffers to be fast.
#[derive(Default)]
pub struct EventParser {
    chunk: Option<ChunkBuilder>,
}

impl EventParser {
    /// Wraps a JSON line in an event that prints the line unchanged.
    pub fn verbatim(line: &[u8]) -> Result<StoredEvent, String> {
        create_event(line, &[])
    }

    /// Creates the event for a chunk of output. `header` has the keys that its lines share.
    pub fn with_chunk(header: &[u8], chunk: &[u8]) -> Result<StoredEvent, String> {
        create_event(header, chunk)
    }

    /// Parses the next event from `lines` and advances the slice past it. `lines` must not be
    /// empty.
    ///
    /// Consecutive output lines from the same chunk are merged back into one event, as the terminal
    /// display requires. Returns an error message if a line is invalid.
    pub fn event(&mut self, lines: &mut &[impl AsRef<[u8]>]) -> Result<StoredEvent, String> {
        let (first, rest) = lines.split_first().ok_or("there is no line")?;
        let Some(header) = parse_shared_header(first.as_ref()) else {
            *lines = rest;
            return create_event(first.as_ref(), &[]);
        };
        let frame = OutputHeader::parse(header);
        let chunk = self.chunk.get_or_insert_default();
        let dropped = add_line(chunk, first.as_ref())?;
        *lines = rest;
        while dropped.is_none()
            && let (Some(frame), Some((next, rest))) = (&frame, lines.split_first())
        {
            let one = parse_shared_header(next.as_ref()).and_then(OutputHeader::parse);
            let goes_on = one.is_some_and(|one| frame.is_followed_by(chunk.lines().into(), &one));
            // The problem is reported when the line becomes the first one.
            if !goes_on || add_line(chunk, next.as_ref()).is_err() {
                break;
            }
            *lines = rest;
        }
        let (_, mut packed) = chunk.finish();
        if let Some(dropped) = dropped {
            dropped.mark_note(&mut packed);
        }
        create_event(&[header.as_bytes(), b"}"].concat(), &packed)
    }
}

/// Returns the shared header prefix of a JSON output line, or `None` if the line is another kind of
/// event.
fn parse_shared_header(line: &[u8]) -> Option<&str> {
    let line = std::str::from_utf8(line).ok()?;
    if !OUTPUT_LINE_STARTS.iter().any(|kind| line.starts_with(kind)) {
        return None;
    }
    // A quote within a value is escaped, so this text can only be the key.
    line.find(OUTPUT_KEYS).map(|at| &line[..at])
}

/// Adds a JSON output line to a chunk. If the line reports dropped output, returns the dropped line
/// and byte counts. Such a line needs a chunk of its own.
fn add_line(chunk: &mut ChunkBuilder, line: &[u8]) -> Result<Option<Dropped>, String> {
    let line: OutputLine<'_> = serde_json::from_slice(line).map_err(|error| error.to_string())?;
    let dropped = line.dropped.map(|it| Dropped { lines: it.lines, bytes: it.bytes });
    if dropped.is_some() && !chunk.is_empty() {
        return Err("a note about dropped output must not follow other lines".to_owned());
    }
    let stream = match &*line.stream {
        "stderr" | "sidecar-stderr" => Stream::Stderr,
        _ => Stream::Stdout,
    };
    chunk
        .push(line.time.0, stream, line.partial, &line.line)
        .map_err(|_| "the line is too long".to_owned())?;
    Ok(dropped)
}

fn create_event(header: &[u8], chunk: &[u8]) -> Result<StoredEvent, String> {
    let length = u32::try_from(header.len()).map_err(|_| "the line is too long".to_owned())?;
    StoredEvent::new([&length.to_le_bytes(), header, chunk].concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{chunk, event, stored as fixture};
    use crate::json::JsonLineWriter;
    use tenon_engine::Kind;

    fn lines(stored: &StoredEvent) -> Vec<Vec<u8>> {
        let mut out = Vec::new();
        JsonLineWriter::new().write(stored, 0, &mut out).unwrap();
        let lines = out.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        lines.map(<[u8]>::to_vec).collect()
    }

    #[test]
    fn restored_output_lines_are_identical() {
        let mut log = event(Kind::StepLog, 10);
        log.step = Some("build \",\"stream\":\"".into());
        log.output = Some(chunk(&[
            (1_700_000_000_001, Stream::Stdout, false, "plain"),
            (1_700_000_000_999, Stream::Stderr, true, "a \"quoted\"\ttab ,\"stream\":\"x\""),
        ]));
        let mut restore = EventParser::default();
        for line in lines(&fixture(&log)) {
            let restored = restore.event(&mut &[&line][..]).unwrap();
            assert!(!restored.chunk().is_empty());
            let verbatim = EventParser::verbatim(&line).unwrap();
            assert_eq!(lines(&restored), lines(&verbatim));
            assert_eq!(lines(&verbatim), [line]);
        }
    }

    #[test]
    fn consecutive_lines_become_one_chunk() {
        let log = |seq: u64, step: &str| {
            let mut log = event(Kind::StepLog, seq);
            log.step = Some(step.into());
            log.output = Some(chunk(&[
                (1_700_000_000_001, Stream::Stdout, false, "one"),
                (1_700_000_000_999, Stream::Stderr, false, "two"),
            ]));
            lines(&fixture(&log))
        };
        let end = serde_json::to_vec(&event(Kind::StepEnd, 12)).unwrap();
        // Lines of other steps, missing numbers and other events must start a new chunk.
        let all = [
            log(6, "a"),
            log(8, "a"),
            log(10, "b"),
            vec![end],
            log(13, "b"),
            log(16, "b"),
            log(18, "b"),
        ]
        .concat();
        let mut restore = EventParser::default();
        let (mut rest, mut taken, mut back) = (&all[..], Vec::new(), Vec::new());
        while !rest.is_empty() {
            let before = rest.len();
            let stored = restore.event(&mut rest).unwrap();
            taken.push(before - rest.len());
            back.extend(lines(&stored));
        }
        assert_eq!(taken, [4, 2, 1, 2, 4]);
        assert_eq!(back, all);
    }

    #[test]
    fn dropped_output_note_is_restored_separately() {
        let note = |seq: u64, chunk: Vec<u8>| {
            let mut log = event(Kind::StepLog, seq);
            log.output = Some(tenon_engine::event::Output { lines: 1, chunk });
            lines(&fixture(&log))
        };
        let text = |text| chunk(&[(1_700_000_000_001, Stream::Stderr, false, text)]).chunk;
        let dropped = Dropped { lines: 3, bytes: 9 }.to_note(1_700_000_000_001, "why");
        let all = [note(6, text("a")), note(7, dropped), note(8, text("b"))].concat();
        let (mut rest, mut restore) = (&all[..], EventParser::default());
        for line in &all {
            assert_eq!(lines(&restore.event(&mut rest).unwrap()), std::slice::from_ref(line));
        }
    }

    #[test]
    fn events_without_output_are_restored() {
        let end = event(Kind::RunEnd, 3);
        let line = serde_json::to_vec(&end).unwrap();
        let restored = EventParser::default().event(&mut &[&line][..]).unwrap();
        assert_eq!(restored.event().unwrap(), end);
        assert_eq!(lines(&restored), [line]);
    }

    #[test]
    fn invalid_lines_return_an_error() {
        for rest in [r#","stream":"stdout"}"#, r#","time":"now","stream":"stdout","line":""}"#] {
            let line = format!("{{\"kind\":\"step-log\"{rest}");
            assert!(EventParser::default().event(&mut &[&line][..]).is_err(), "{line}");
        }
    }
}
