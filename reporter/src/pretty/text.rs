//! Formats text for terminals: calculates its width, shortens it, and removes control characters
//! from the output of steps.

use std::borrow::Cow;

use textwrap::{Options, WordSplitter};
use unicode_width::UnicodeWidthStr;

use super::escape::{RESET, escape_controls, is_terminal_control};

/// Returns the number of columns that a text needs in a single line, with its control characters
/// escaped.
pub fn width(text: &str) -> usize {
    escape_controls(text).width()
}

/// Formats a text as a single line of at most `columns` columns, with its control characters
/// escaped. A shortened text ends with `…`.
pub fn truncate(text: &str, columns: usize) -> Cow<'_, str> {
    let text = escape_controls(text);
    if text.width() <= columns {
        return text;
    }
    let mut short = String::new();
    for c in text.chars() {
        let length = short.len();
        short.push(c);
        // The width of a text can differ from the sum of the widths of its characters.
        if short.width() + 1 > columns {
            short.truncate(length);
            break;
        }
    }
    if columns > 0 {
        short.push('…');
    }
    Cow::Owned(short)
}

/// Shortens a text or adds spaces, so that it has exactly `columns` columns.
pub fn pad(text: &str, columns: usize) -> String {
    let text = truncate(text, columns);
    let blanks = columns.saturating_sub(text.width());
    format!("{text}{}", " ".repeat(blanks))
}

/// Wraps a text into lines of at most `columns` columns. A longer word is not split and gets its
/// own line. Consecutive white space becomes a single space.
pub fn wrap(text: &str, columns: usize) -> Vec<String> {
    let options =
        Options::new(columns).break_words(false).word_splitter(WordSplitter::NoHyphenation);
    let mut lines = Vec::new();
    for line in text.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        lines.extend(textwrap::wrap(&words.join(" "), &options).into_iter().map(Cow::into_owned));
    }
    lines
}

/// Returns the first line of a text, for example for a table cell.
pub fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

/// Formats a duration, such as `0.4s`, `12.3s`, `3m07s` or `2h05m`.
pub fn duration(millis: i64) -> String {
    let millis = millis.max(0);
    let seconds = millis / 1000;
    match seconds {
        0..60 => format!("{}.{}s", seconds, millis % 1000 / 100),
        60..3600 => format!("{}m{:02}s", seconds / 60, seconds % 60),
        _ => format!("{}h{:02}m", seconds / 3600, seconds / 60 % 60),
    }
}

/// Strips control characters and escape sequences from an output line, so that it cannot manipulate
/// the terminal.
///
/// Colours are kept if `color` is true. If carriage returns overwrite the line, as in a progress
/// bar, only the final text is kept.
pub fn remove_control_characters(line: &str, color: bool) -> Cow<'_, str> {
    if !line.contains(|c| c != '\t' && is_terminal_control(c)) {
        return Cow::Borrowed(line);
    }
    let line = line.trim_end_matches('\r');
    let line = line.rsplit('\r').next().unwrap_or_default();
    let mut out = String::with_capacity(line.len());
    let mut colored = false;
    let mut rest = line;
    while let Some(c) = rest.chars().next() {
        rest = &rest[c.len_utf8()..];
        match c {
            '\x1b' => {
                let (sequence, after) = rest.split_at(sequence_length(rest));
                rest = after;
                if color && is_color_sequence(sequence) {
                    out.push('\x1b');
                    out.push_str(sequence);
                    colored = true;
                }
            }
            '\t' => out.push('\t'),
            c if is_terminal_control(c) => {}
            c => out.push(c),
        }
    }
    if colored {
        out.push_str(RESET);
    }
    Cow::Owned(out)
}

/// Returns whether an escape sequence, without its escape character, only selects colours. Other
/// sequences that end with `m` change the settings of the keyboard.
fn is_color_sequence(sequence: &str) -> bool {
    let codes = sequence.strip_prefix('[').and_then(|rest| rest.strip_suffix('m'));
    codes.is_some_and(|codes| codes.chars().all(|c| c.is_ascii_digit() || c == ';' || c == ':'))
}

/// Returns the length of the escape sequence at the beginning of `text`, without the escape
/// character.
fn sequence_length(text: &str) -> usize {
    let bytes = text.as_bytes();
    match bytes.first() {
        // CSI sequence: parameters and intermediate bytes, followed by a final byte.
        Some(b'[') => {
            let body = bytes[1..].iter().take_while(|byte| (0x20..0x40).contains(*byte)).count();
            let last = bytes.get(1 + body).is_some_and(|byte| (0x40..0x7f).contains(byte));
            1 + body + usize::from(last)
        }
        // OSC, DCS, APC and PM sequences: end with BEL, ST, or the end of the line.
        Some(b']' | b'P' | b'_' | b'^') => match text.find(['\x07', '\u{9c}']) {
            Some(end) => end + text[end..].chars().next().map_or(0, char::len_utf8),
            None => text.find("\x1b\\").map_or(text.len(), |end| end + 2),
        },
        Some(byte) if (0x20..0x7f).contains(byte) => 1,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn long_text_is_shortened() {
        for (text, columns, want) in [
            ("build", 5, "build"),
            ("build", 4, "bui…"),
            ("日本語", 5, "日本…"),
            ("日本語", 4, "日…"),
            ("abc", 1, "…"),
            ("abc", 0, ""),
            ("a\nb\x1b", 10, r"a\nb\u{1b}"),
        ] {
            assert_eq!(truncate(text, columns), want, "{text} in {columns}");
        }
        assert_eq!(pad("日", 4), "日  ");
    }

    #[test]
    fn text_is_wrapped_at_width() {
        assert_eq!(wrap("no agent has\nroom", 8), ["no agent", "has", "room"]);
        assert_eq!(wrap("a http://long:7070 b", 6), ["a", "http://long:7070", "b"]);
        assert_eq!(wrap(" use\t --dry-run\n\n日本 語", 6), ["use", "--dry-run", "", "日本", "語"]);
        assert!(wrap("", 5).is_empty());
    }

    #[test]
    fn durations_have_suitable_units() {
        for (millis, want) in [
            (-5, "0.0s"),
            (99, "0.0s"),
            (450, "0.4s"),
            (59_999, "59.9s"),
            (60_000, "1m00s"),
            (187_000, "3m07s"),
            (7_500_000, "2h05m"),
        ] {
            assert_eq!(duration(millis), want);
        }
    }

    #[test]
    fn escape_sequences_are_removed() {
        for (line, color, want) in [
            ("plain äöü", true, "plain äöü"),
            ("a\tb", true, "a\tb"),
            ("\x1b[31mred\x1b[0m", true, "\x1b[31mred\x1b[0m\x1b[0m"),
            ("\x1b[31mred", false, "red"),
            ("\x1b[2J\x1b[Hgone", true, "gone"),
            ("\x1b]0;title\x07text", true, "text"),
            ("\x1b]0;title\x1b\\text", true, "text"),
            ("10%\r50%\r100%\r", true, "100%"),
            ("bell\x07 \u{9b}31m", true, "bell 31m"),
            ("\x1b[>4;2ma\u{202e}b", true, "ab"),
            ("\x1b", true, ""),
            ("\x1b[", true, ""),
        ] {
            assert_eq!(remove_control_characters(line, color), want, "{line:?}");
        }
    }

    proptest! {
        #[test]
        fn only_color_sequences_remain(line in "(?s)[\\x00-\\x7f\u{80}-\u{ff}]{0,40}") {
            let with_colors = remove_control_characters(&line, true);
            let without_colors = remove_control_characters(&line, false);
            prop_assert!(!without_colors.chars().any(|c| c.is_control() && c != '\t'), "{:?}", without_colors);
            for (at, _) in with_colors.match_indices('\x1b') {
                prop_assert!(with_colors[at + 1..].starts_with('['), "{:?}", with_colors);
            }
        }

        #[test]
        fn truncated_text_fits(text in ".{0,30}", columns in 0usize..20) {
            prop_assert!(width(&truncate(&text, columns)) <= columns);
        }
    }
}
