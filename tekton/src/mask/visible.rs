//! Removes terminal escape sequences, such as colours, so that they cannot hide a secret from the
//! search.

use std::ops::Range;

pub const ESCAPE: u8 = 0x1b;
const BELL: u8 = 0x07;
/// Some terminals need this byte after the sequence that ends all colours.
const SHIFT_IN: u8 = 0x0f;

/// Output without its escape sequences.
pub struct VisibleText {
    pub bytes: Vec<u8>,
    /// For each sequence, the positions of the next byte in `bytes` and in the original output.
    gaps: Vec<(usize, usize)>,
}

impl VisibleText {
    pub fn of(output: &[u8]) -> VisibleText {
        let mut text = VisibleText { bytes: Vec::with_capacity(output.len()), gaps: Vec::new() };
        let mut end = 0;
        for (number, part) in output.split(|byte| *byte == ESCAPE).enumerate() {
            let hidden = if number == 0 { 0 } else { sequence_length(part) };
            text.gaps.push((text.bytes.len(), end + hidden));
            text.bytes.extend_from_slice(&part[hidden..]);
            end += part.len() + 1;
        }
        text
    }

    /// Returns the position of a visible byte in the original output.
    pub fn original_position(&self, position: usize) -> usize {
        let before = &self.gaps[..self.gaps.partition_point(|(visible, _)| *visible <= position)];
        before.last().map_or(position, |(visible, original)| original + (position - visible))
    }

    /// Returns the part of the original output that contains a range of visible bytes.
    pub fn original_range(&self, range: &Range<usize>) -> Range<usize> {
        self.original_position(range.start)..self.original_position(range.end.saturating_sub(1)) + 1
    }
}

/// Returns the length of the sequence that follows an escape character. It can be incomplete, and
/// never contains a line break.
fn sequence_length(text: &[u8]) -> usize {
    let skip = |from: usize, most: usize, accepts: fn(&u8) -> bool| {
        from + text.iter().skip(from).take(most).take_while(|byte| accepts(byte)).count()
    };
    let body = match text.first() {
        Some(b'[') => skip(1, usize::MAX, |byte| (0x20..0x40).contains(byte)),
        // These sequences contain a string, such as the target of a hyperlink.
        Some(b']' | b'P' | b'_' | b'^') => {
            skip(1, usize::MAX, |byte| *byte != BELL && *byte != b'\n')
        }
        _ => skip(0, usize::MAX, |byte| (0x20..0x30).contains(byte)),
    };
    let end = skip(body, 1, |byte| *byte == BELL || byte.is_ascii_graphic());
    skip(end, 1, |byte| *byte == SHIFT_IN)
}
