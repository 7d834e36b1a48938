//! Converts stored events to JSON lines.
//!
//! The stored header of an event is already its JSON line. For step output, there is a line for
//! each line of output: the keys of the header, followed by `stream` and `line`. The key `partial`
//! follows if the line continues in the next event, and `dropped` if the line is a note about
//! output that was not stored.
//!
//! The result only depends on the stored data. Therefore, live output and the replay are equal.

use tenon_journal::output::{self, Dropped, Stream};

use crate::time_formatter::TimeFormatter;
use tenon_history::StoredEvent;

/// Converts stored events to JSON lines. Reuses its buffers to be fast.
#[derive(Debug, Default)]
pub struct JsonLineWriter {
    time_formatter: TimeFormatter,
}

/// The JSON header shared by all lines in a chunk of output. It is split around the numbers that
/// change from line to line.
pub(crate) struct OutputHeader<'a> {
    /// The beginning of the header: `{"kind":"step-log","time":"`
    start: &'a str,
    seq: u64,
    run_seq: u64,
    /// The rest of the header after the `runSeq` value, excluding the closing brace.
    pub(crate) rest: &'a str,
    pub(crate) sidecar: bool,
}

impl JsonLineWriter {
    /// Creates a converter.
    pub fn new() -> JsonLineWriter {
        JsonLineWriter::default()
    }

    /// Appends an event to `out` as JSON lines. Output lines with a sequence number up to `since`
    /// are skipped. Returns an error message if the record is corrupt.
    pub fn write(
        &mut self,
        stored: &StoredEvent,
        since: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        self.write_part(stored, since, out, usize::MAX).map(drop)
    }

    /// Like [`JsonLineWriter::write`], but stops between two lines of output once `out` has
    /// `max_bytes`. Returns whether the event is complete.
    pub fn write_part(
        &mut self,
        stored: &StoredEvent,
        since: u64,
        out: &mut Vec<u8>,
        max_bytes: usize,
    ) -> Result<bool, String> {
        if stored.chunk().is_empty() {
            out.extend_from_slice(stored.header());
            out.push(b'\n');
            return Ok(true);
        }
        let header = std::str::from_utf8(stored.header()).map_err(|error| error.to_string())?;
        let frame = header.strip_suffix('}').and_then(OutputHeader::parse);
        let frame = frame.ok_or("the header of the step output is invalid")?;
        let chunk = output::unpack(stored.chunk()).map_err(|error| error.to_string())?;
        let dropped = Dropped::from_note(stored.chunk());
        out.reserve(max_bytes.min(chunk.len() * (header.len() + 64) + stored.chunk().len()));
        let mut number = itoa::Buffer::new();
        for (position, line) in (0..).zip(chunk.lines()) {
            let seq = frame.seq + position;
            if seq <= since {
                continue;
            }
            if out.len() >= max_bytes {
                return Ok(false);
            }
            out.extend_from_slice(frame.start.as_bytes());
            self.time_formatter.write(line.time_ms, out);
            out.extend_from_slice(b"\",\"seq\":");
            out.extend_from_slice(number.format(seq).as_bytes());
            out.extend_from_slice(b",\"runSeq\":");
            out.extend_from_slice(number.format(frame.run_seq + position).as_bytes());
            out.extend_from_slice(frame.rest.as_bytes());
            out.extend_from_slice(match (frame.sidecar, line.stream) {
                (false, Stream::Stdout) => b",\"stream\":\"stdout\",\"line\":\"".as_slice(),
                (false, Stream::Stderr) => b",\"stream\":\"stderr\",\"line\":\"",
                (true, Stream::Stdout) => b",\"stream\":\"sidecar-stdout\",\"line\":\"",
                (true, Stream::Stderr) => b",\"stream\":\"sidecar-stderr\",\"line\":\"",
            });
            escape(line.text, out);
            out.push(b'"');
            if line.partial {
                out.extend_from_slice(b",\"partial\":true");
            }
            // A note has only one line.
            if let Some(Dropped { lines, bytes }) = dropped {
                out.extend_from_slice(b",\"dropped\":{\"lines\":");
                out.extend_from_slice(number.format(lines).as_bytes());
                out.extend_from_slice(b",\"bytes\":");
                out.extend_from_slice(number.format(bytes).as_bytes());
                out.push(b'}');
            }
            out.extend_from_slice(b"}\n");
        }
        Ok(true)
    }
}

impl<'a> OutputHeader<'a> {
    /// Parses a header without its closing brace. Returns `None` if it does not start with `kind`,
    /// `time`, `seq` and `runSeq`.
    pub(crate) fn parse(header: &'a str) -> Option<OutputHeader<'a>> {
        const TIME: &str = "\"time\":\"";
        let time = header.find(TIME)? + TIME.len();
        let start = &header[..time];
        let (_, after) = header[time..].split_once("\",\"seq\":")?;
        let (seq, after) = after.split_once(",\"runSeq\":")?;
        let digits = after.find(|c: char| !c.is_ascii_digit()).unwrap_or(after.len());
        Some(OutputHeader {
            start,
            seq: seq.parse().ok()?,
            run_seq: after[..digits].parse().ok()?,
            rest: &after[digits..],
            sidecar: start.starts_with("{\"kind\":\"sidecar-log\""),
        })
    }

    /// Returns whether `line` is in the same output chunk as this header and comes exactly `lines`
    /// lines after it.
    pub(crate) fn is_followed_by(&self, lines: u64, line: &OutputHeader<'_>) -> bool {
        let numbers = (self.seq.checked_add(lines), self.run_seq.checked_add(lines));
        numbers == (Some(line.seq), Some(line.run_seq))
            && (self.start, self.rest) == (line.start, line.rest)
    }
}

/// The escape character for each byte in a JSON string. 0 means that the byte is not escaped, and
/// `u` stands for `\u00XX`.
const ESCAPE_CHARACTERS: [u8; 256] = {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 0x20 {
        table[byte] = b'u';
        byte += 1;
    }
    table[0x08] = b'b';
    table[0x09] = b't';
    table[0x0a] = b'n';
    table[0x0c] = b'f';
    table[0x0d] = b'r';
    table[b'"' as usize] = b'"';
    table[b'\\' as usize] = b'\\';
    table
};

/// Appends the escaped content of a JSON string. The result is the same as that of `serde_json`.
pub fn escape(text: &str, out: &mut Vec<u8>) {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    let bytes = text.as_bytes();
    let mut copied = 0;
    for (position, byte) in bytes.iter().enumerate() {
        let escape = ESCAPE_CHARACTERS[usize::from(*byte)];
        if escape == 0 {
            continue;
        }
        out.extend_from_slice(&bytes[copied..position]);
        copied = position + 1;
        if escape == b'u' {
            let digits = [HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]];
            out.extend_from_slice(b"\\u00");
            out.extend_from_slice(&digits);
        } else {
            out.extend_from_slice(&[b'\\', escape]);
        }
    }
    out.extend_from_slice(&bytes[copied..]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{chunk, event, stored};
    use proptest::prelude::*;
    use tenon_engine::Kind;
    use tenon_journal::output::Stream::{Stderr, Stdout};

    proptest! {
        #[test]
        fn escaping_equals_serde_json(text in "(?s).{0,60}") {
            let mut ours = vec![b'"'];
            escape(&text, &mut ours);
            ours.push(b'"');
            prop_assert_eq!(String::from_utf8(ours).unwrap(), serde_json::to_string(&text).unwrap());
        }
    }

    fn text(stored: &StoredEvent, since: u64) -> String {
        let mut out = Vec::new();
        JsonLineWriter::new().write(stored, since, &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn events_without_output_are_written_unchanged() {
        let mut start = event(Kind::StepStart, 7);
        start.step = Some("build".into());
        assert_eq!(
            text(&stored(&start), 0),
            format!("{}\n", serde_json::to_string(&start).unwrap())
        );
    }

    #[test]
    fn each_output_line_becomes_a_json_line() {
        let mut log = event(Kind::StepLog, 10);
        log.step = Some("build".into());
        log.output = Some(chunk(&[
            (1_700_000_000_001, Stdout, false, "plain"),
            (1_700_000_000_999, Stderr, true, "a \"quoted\"\ttab \u{1b}[1m \u{2028}"),
            (1_700_000_001_000, Stderr, false, ""),
        ]));
        let common = r#""runId":"01HF7YAT00000000000000000A","namespace":"default","pipeline":"p","pipelineRun":"p-run","task":"t","taskRun":"p-run-t","attempt":1,"step":"build""#;
        let want = [
            format!(
                r#"{{"kind":"step-log","time":"2023-11-14T22:13:20.001Z","seq":10,"runSeq":10,{common},"stream":"stdout","line":"plain"}}"#
            ),
            format!(
                r#"{{"kind":"step-log","time":"2023-11-14T22:13:20.999Z","seq":11,"runSeq":11,{common},"stream":"stderr","line":"a \"quoted\"\ttab \u001b[1m {}","partial":true}}"#,
                '\u{2028}'
            ),
            format!(
                r#"{{"kind":"step-log","time":"2023-11-14T22:13:21.000Z","seq":12,"runSeq":12,{common},"stream":"stderr","line":""}}"#
            ),
        ];
        let stored = stored(&log);
        assert_eq!(text(&stored, 0), want.join("\n") + "\n");
        assert_eq!(text(&stored, 11), format!("{}\n", want[2]));
        assert_eq!(text(&stored, 12), "");
    }

    #[test]
    fn dropped_output_note_contains_counts() {
        let mut log = event(Kind::StepLog, 1);
        let note = Dropped { lines: 20, bytes: 3000 }.to_note(0, "why");
        log.output = Some(tenon_engine::event::Output { lines: 1, chunk: note });
        let text = text(&stored(&log), 0);
        let end =
            r#""line":"[tenon] 20 lines (3 kB) dropped: why","dropped":{"lines":20,"bytes":3000}}"#;
        assert_eq!(text.trim_end().split_once(r#""stderr","#).unwrap().1, end);
    }

    #[test]
    fn sidecar_output_has_separate_stream_names() {
        let mut log = event(Kind::SidecarLog, 1);
        log.output = Some(chunk(&[(0, Stdout, false, "x"), (0, Stderr, false, "y")]));
        let text = text(&stored(&log), 0);
        assert!(text.contains(r#""stream":"sidecar-stdout","line":"x""#), "{text}");
        assert!(text.contains(r#""stream":"sidecar-stderr","line":"y""#), "{text}");
    }

    #[test]
    fn damaged_record_returns_an_error() {
        for (header, chunk) in [(&b"{}"[..], &b"x"[..]), (b"\xff", b"x"), (b"{\"time\":\"", b"")] {
            let mut record = (header.len() as u32).to_le_bytes().to_vec();
            record.extend_from_slice(header);
            record.extend_from_slice(chunk);
            let stored = StoredEvent::new(record).unwrap();
            let result = JsonLineWriter::new().write(&stored, 0, &mut Vec::new());
            assert_eq!(result.is_err(), !chunk.is_empty());
        }
    }
}
