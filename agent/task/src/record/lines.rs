//! Splits an output stream into lines, masks Secrets, and hides `::add-mask::` commands.
//!
//! A newline ends a line and is removed; carriage returns are kept. Lines longer than 64 KiB are
//! returned in parts. All parts but the last are marked as partial. Invalid UTF-8 is replaced by
//! U+FFFD. The memory consumption is limited by the sizes of a frame, a part and the longest
//! Secret.

use std::collections::VecDeque;
use std::io::BufRead as _;

use super::mark::IncompleteLine;
use super::mask_commands::{find_command, find_unfinished_command, hide_command};
use super::masker::MAX_REQUESTED_VALUE_BYTES;
use crate::mask::Masker;

/// The maximum length of an output line in bytes. Longer lines are returned in parts.
pub const LONGEST_LINE: usize = 64 << 10;

/// The position of a command's output in the record file of its container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutputPosition {
    /// The offset in the record file of the frame that contains the output.
    pub frame: u64,
    /// The index of the first byte within the output of the frame.
    pub byte: u32,
}

impl OutputPosition {
    pub(super) fn plus(self, bytes: usize) -> OutputPosition {
        OutputPosition {
            byte: self.byte.saturating_add(u32::try_from(bytes).unwrap_or(u32::MAX)),
            ..self
        }
    }
}

/// Splits the output stream of a command into lines.
#[derive(Default)]
pub struct LineSplitter {
    /// The bytes after the last newline. They are not returned until the rest of the line has
    /// arrived.
    pending: Vec<u8>,
    /// Where the buffered bytes came from, as pairs of file position and byte count.
    places: VecDeque<(OutputPosition, usize)>,
    /// The time at which the command wrote the first byte of the buffered line.
    pending_since: i64,
    /// Whether a part of the current line was already returned, because the line is too long or was
    /// interrupted.
    continued: bool,
    /// The last byte of this line that was already emitted, if known. Secret masking uses it to
    /// detect word boundaries.
    before: Option<u8>,
    masked: Vec<u8>,
}

impl LineSplitter {
    /// Returns the position in the record file at which the current, incomplete line starts.
    pub fn pending(&self) -> IncompleteLine {
        let first = self.places.front();
        IncompleteLine {
            frame: first.map(|(at, _)| at.frame),
            byte: first.map_or(0, |(at, _)| at.byte),
            since_ms: self.pending_since,
            continued: self.continued,
        }
    }

    /// Resumes from the state saved by a previous reader. If that reader stopped mid-line, the
    /// caller must then pass the partial line to [`LineSplitter::restore`].
    pub fn resume(&mut self, pending: &IncompleteLine) {
        self.pending_since = pending.since_ms;
        self.continued = pending.continued;
    }

    /// Refills the buffer with a partial line that a previous reader had already read. Emits no
    /// lines.
    pub fn restore(&mut self, at: OutputPosition, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.places.push_back((at, bytes.len()));
            self.pending.extend_from_slice(bytes);
        }
    }

    /// Appends output and calls `line` for each complete line. The callback receives the timestamp,
    /// whether the line is partial, and the text.
    ///
    /// `time_ms` is when the output was written, and `at` is its position in the record file.
    pub fn push(
        &mut self,
        masker: &Masker,
        time_ms: i64,
        at: OutputPosition,
        bytes: &[u8],
        mut line: impl FnMut(i64, bool, &str),
    ) {
        let Some(end) = bytes.iter().rposition(|&byte| byte == b'\n') else {
            self.keep(time_ms, at, bytes);
            self.return_parts(masker, &mut line);
            return;
        };
        let (whole, rest) = bytes.split_at(end + 1);
        self.masked.clear();
        if self.pending.is_empty() {
            masker.mask_part(self.before, whole, whole.len(), &mut self.masked);
            self.pending_since = time_ms;
        } else {
            self.pending.extend_from_slice(whole);
            self.mask_pending(masker, self.pending.len());
        }
        self.return_lines(time_ms, &mut line);
        if !rest.is_empty() {
            self.keep(time_ms, at.plus(end + 1), rest);
        }
    }

    /// Passes the last line of the stream to `line`, even if it has no newline. Called at the end
    /// of the stream.
    pub fn finish(&mut self, masker: &Masker, mut line: impl FnMut(i64, bool, &str)) {
        if self.pending.is_empty() && !self.continued {
            return;
        }
        self.mask_pending(masker, self.pending.len());
        self.masked.push(b'\n');
        self.return_lines(self.pending_since, &mut line);
    }

    /// Flushes the buffered partial line to `line` before the other output stream prints. Bytes
    /// that could be the start of a Secret stay buffered.
    pub fn interrupt(&mut self, masker: &Masker, mut line: impl FnMut(i64, bool, &str)) {
        let safe = self.safe_length(masker);
        let safe = char_boundary(&self.pending, safe);
        if safe == 0 {
            return;
        }
        self.mask_pending(masker, safe);
        line(self.pending_since, true, &String::from_utf8_lossy(&self.masked));
        self.continued = true;
    }

    /// Returns the number of buffered bytes that can be part of neither a Secret nor a command.
    fn safe_length(&self, masker: &Masker) -> usize {
        // After a longer command, the whole output is hidden.
        let from = self.pending.len().saturating_sub(MAX_REQUESTED_VALUE_BYTES * 3 / 2);
        let command = find_unfinished_command(&self.pending[from..]);
        let end = command.map_or(self.pending.len(), |start| from + start);
        masker.safe_length_after(self.before, &self.pending[..end])
    }

    /// Moves the first `length` buffered bytes to `self.masked`, masking any Secrets in them.
    fn mask_pending(&mut self, masker: &Masker, length: usize) {
        self.masked.clear();
        masker.mask_part(self.before, &self.pending, length, &mut self.masked);
        if let Some(last) = length.checked_sub(1) {
            self.before = self.pending.get(last).copied();
        }
        self.drop_first(length);
    }

    fn keep(&mut self, time_ms: i64, at: OutputPosition, bytes: &[u8]) {
        if self.pending.is_empty() {
            self.pending_since = time_ms;
        }
        self.restore(at, bytes);
    }

    fn drop_first(&mut self, mut count: usize) {
        self.pending.drain(..count);
        while let Some((at, length)) = self.places.front_mut() {
            if count < *length {
                *at = at.plus(count);
                *length -= count;
                return;
            }
            count -= *length;
            self.places.pop_front();
        }
    }

    /// Calls `line` for each line whose Secrets were already masked.
    fn return_lines(&mut self, time_ms: i64, line: &mut impl FnMut(i64, bool, &str)) {
        let masked = std::mem::take(&mut self.masked);
        let text = masked.strip_suffix(b"\n").unwrap_or(&masked);
        let mut time = self.pending_since;
        let has_command = find_command(text).is_some();
        for one in split_lines(text) {
            let shown = if has_command { hide_command(one) } else { Some(one.into()) };
            // A line whose start was already returned needs an end.
            let is_continued = std::mem::take(&mut self.continued);
            if shown.is_none() && !is_continued {
                continue;
            }
            let mut rest = shown.as_deref().unwrap_or_default();
            while rest.len() > LONGEST_LINE {
                let (part, after) = rest.split_at(char_boundary(rest, LONGEST_LINE));
                line(time, true, &String::from_utf8_lossy(part));
                rest = after;
            }
            line(time, false, &String::from_utf8_lossy(rest));
            time = time_ms;
        }
        self.before = None;
        self.masked = masked;
    }

    /// Emits the leading parts of an unfinished line that exceeds the length limit. Bytes that
    /// could be the start of a Secret stay buffered.
    fn return_parts(&mut self, masker: &Masker, line: &mut impl FnMut(i64, bool, &str)) {
        while self.pending.len() > LONGEST_LINE + masker.longest() {
            let safe = self.safe_length(masker).max(1);
            self.mask_pending(masker, char_boundary(&self.pending, safe));
            let masked = std::mem::take(&mut self.masked);
            let mut rest = &masked[..];
            while !rest.is_empty() {
                let end = char_boundary(rest, LONGEST_LINE.min(rest.len()));
                let (part, after) = rest.split_at(end);
                line(self.pending_since, true, &String::from_utf8_lossy(part));
                rest = after;
            }
            self.masked = masked;
            self.continued = true;
        }
    }
}

/// Splits a text at its newlines. Unlike `split`, `skip_until` compares many bytes at once.
fn split_lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut unread = Some(text);
    std::iter::from_fn(move || {
        let text = unread?;
        let mut rest = text;
        let length = rest.skip_until(b'\n').ok()?;
        let line = text[..length].strip_suffix(b"\n");
        unread = line.and(Some(rest));
        line.or(Some(text))
    })
}

/// Returns the last position at or before `at` at which the text can be split without dividing a
/// UTF-8 character.
fn char_boundary(bytes: &[u8], at: usize) -> usize {
    if at >= bytes.len() {
        return bytes.len();
    }
    let is_boundary = |index: &usize| (bytes[*index] as i8) >= -0x40;
    (at.saturating_sub(3)..=at).rev().find(is_boundary).filter(|&index| index > 0).unwrap_or(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(masker: &Masker, chunks: &[&[u8]]) -> Vec<(i64, bool, String)> {
        let mut lines = LineSplitter::default();
        let mut seen = Vec::new();
        for (time, chunk) in chunks.iter().enumerate() {
            lines.push(
                masker,
                time as i64,
                OutputPosition::default(),
                chunk,
                |time, partial, text| {
                    seen.push((time, partial, text.to_owned()));
                },
            );
        }
        lines.finish(masker, |time, partial, text| {
            seen.push((time, partial, text.to_owned()));
        });
        seen
    }

    fn texts(masker: &Masker, chunks: &[&[u8]]) -> Vec<String> {
        let lines = split(masker, chunks);
        lines.into_iter().map(|(_, _, text)| text).collect()
    }

    #[test]
    fn interrupted_lines_keep_possible_secrets_back() {
        for (secrets, parts) in [
            (Masker::default(), vec![(true, "doing it hun"), (false, "ter2 done")]),
            // The word may continue in the next block, so it could still be a Secret.
            (Masker::new([&b"hunting"[..]]), vec![(true, "doing it "), (false, "hunter2 done")]),
            (Masker::new([&b"hunter2"[..]]), vec![(true, "doing it "), (false, "*** done")]),
        ] {
            let mut lines = LineSplitter::default();
            let mut seen = Vec::new();
            let mut see = |_, partial, text: &str| seen.push((partial, text.to_owned()));
            lines.push(&secrets, 1, OutputPosition::default(), b"doing it hun", &mut see);
            lines.interrupt(&secrets, &mut see);
            lines.push(&secrets, 2, OutputPosition::default(), b"ter2 done\n", &mut see);
            let parts: Vec<_> =
                parts.into_iter().map(|(partial, text)| (partial, text.to_owned())).collect();
            assert_eq!(seen, parts);
        }
    }

    #[test]
    fn output_is_split_into_lines() {
        let none = Masker::default();
        assert_eq!(
            split(&none, &[b"a\nb", b"c\r\n\n", b"last"]),
            [
                (0, false, "a".to_owned()),
                (0, false, "bc\r".to_owned()),
                (1, false, String::new()),
                (2, false, "last".to_owned()),
            ]
        );
        assert_eq!(texts(&none, &[b"\xff\xfe\n"]), ["\u{fffd}\u{fffd}"]);
        assert_eq!(texts(&none, &[]), Vec::<String>::new());
        assert_eq!(texts(&none, &["ä".as_bytes().split_at(1).0, b"\xa4\n"]), ["ä"]);
    }

    #[test]
    fn long_lines_are_returned_in_parts() {
        let masker = Masker::new([&b"secret-value"[..]]);
        let mut text = "ö".repeat(500_000);
        text.push_str("secret-value");
        text.push_str(&"x".repeat(100_000));
        let chunks: Vec<&[u8]> = text.as_bytes().chunks(65_536).collect();
        for end in ["", "\n"] {
            let mut chunks = chunks.clone();
            chunks.push(end.as_bytes());
            let lines = split(&masker, &chunks);
            let whole: String = lines.iter().map(|(_, _, text)| text.as_str()).collect();
            assert_eq!(whole, text.replace("secret-value", "***"));
            let (last, others) = lines.split_last().unwrap();
            assert!(!last.1 && others.iter().all(|line| line.1));
            assert!(lines.iter().all(|line| line.2.len() <= LONGEST_LINE));
        }
    }

    proptest::proptest! {
        #[test]
        fn secrets_are_masked_across_blocks(
            before in "[a-c\n]{0,20}",
            after in "[a-c\n]{0,20}",
            cuts in proptest::collection::vec(0usize..60, 0..6),
        ) {
            let secret = "s3cr3t-v4lue";
            let masker = Masker::new([secret.as_bytes()]);
            let text = format!("{before}{secret}{after}");
            let mut cuts: Vec<usize> = cuts.into_iter().map(|cut| cut.min(text.len())).collect();
            cuts.extend([0, text.len()]);
            cuts.sort_unstable();
            let chunks: Vec<&[u8]> = cuts.windows(2).map(|w| &text.as_bytes()[w[0]..w[1]]).collect();
            let joined = texts(&masker, &chunks).join("\n");
            let expected = text.replace(secret, "***");
            proptest::prop_assert_eq!(joined, expected.strip_suffix('\n').unwrap_or(&expected));
        }
    }
}
