//! Batches of lines from the event stream. Large batches are split into messages of limited size.

use bytes::Bytes;
use tenon_proto::control::v1::EventBatch;

/// Approximate maximum size, in bytes, of a message with events. The limit is necessary because
/// decompressed step output can be many times larger than the stored record.
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// Lines of the event stream that are sent to a client together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LineBatch {
    /// The events as JSON objects, each followed by a newline.
    pub text: Bytes,
    /// The sequence number of the last event examined for this batch. A client can resume after it
    /// without missing events.
    pub last_seq: u64,
}

impl LineBatch {
    /// Splits off the leading lines as a new batch of at most [`MAX_MESSAGE_BYTES`]. The batch
    /// always has at least one line. Returns `None` if no lines are left.
    pub fn take_message(&mut self) -> Option<LineBatch> {
        if self.text.is_empty() {
            return None;
        }
        let end = |text: &[u8]| text.iter().rposition(|byte| *byte == b'\n');
        let cut = match self.text.len() > MAX_MESSAGE_BYTES {
            false => self.text.len(),
            true => match end(&self.text[..MAX_MESSAGE_BYTES]) {
                Some(end) => end + 1,
                None => {
                    let first = self.text.iter().position(|byte| *byte == b'\n');
                    first.map_or(self.text.len(), |end| end + 1)
                }
            },
        };
        let text = self.text.split_to(cut);
        let last_seq = match self.text.is_empty() {
            true => self.last_seq,
            false => seq_of_last_line(&text),
        };
        Some(LineBatch { text, last_seq })
    }

    /// Converts the batch to a protobuf message without copying the data. The trailing newline of
    /// each line is omitted.
    pub fn to_message(&self) -> EventBatch {
        let mut lines = Vec::new();
        let mut start = 0;
        for (at, _) in self.text.iter().enumerate().filter(|(_, byte)| **byte == b'\n') {
            lines.push(self.text.slice(start..at));
            start = at + 1;
        }
        EventBatch { lines, last_seq: self.last_seq, ..EventBatch::default() }
    }
}

/// Returns the sequence number of the last event in a text with complete lines.
pub fn seq_of_last_line(text: &[u8]) -> u64 {
    text.rsplit(|byte| *byte == b'\n').nth(1).and_then(parse_seq).unwrap_or_default()
}

/// Extracts the sequence number from an event's JSON text. Relies on `seq` always being the third
/// key, after `kind` and `time`.
pub fn parse_seq(line: &[u8]) -> Option<u64> {
    const KEY: &[u8] = b"\"seq\":";
    let at = line.windows(KEY.len()).position(|window| window == KEY)? + KEY.len();
    let digits = line[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    std::str::from_utf8(&line[at..at + digits]).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_split_between_lines() {
        let line = |seq: u64, bytes: usize| {
            let text = "x".repeat(bytes);
            format!("{{\"kind\":\"k\",\"time\":\"t\",\"seq\":{seq},\"line\":\"{text}\"}}\n")
        };
        let lines = [
            line(1, MAX_MESSAGE_BYTES / 2),
            line(2, MAX_MESSAGE_BYTES),
            line(3, 1),
            line(4, MAX_MESSAGE_BYTES * 2),
            line(5, 1),
        ];
        let mut rest = LineBatch { text: lines.concat().into(), last_seq: 9 };
        let mut pieces = Vec::new();
        while let Some(piece) = rest.take_message() {
            pieces.push((piece.text.len(), piece.last_seq));
        }
        let sizes: Vec<usize> = lines.iter().map(String::len).collect();
        let want = [(sizes[0], 1), (sizes[1], 2), (sizes[2], 3), (sizes[3], 4), (sizes[4], 9)];
        assert_eq!(pieces, want);
    }
}
