//! Escapes the characters with which text from users could control a terminal.
//!
//! [`escape_controls`] does the escaping. Table cells pass through it when they are measured or
//! shortened, and all other output when it is added to a [`TerminalText`].

use std::borrow::Cow;

use super::style::Style;
use super::text::remove_control_characters;

/// The escape sequence that ends all colours.
pub(super) const RESET: &str = "\x1b[0m";

/// Returns whether a character can control a terminal, break a line, or change the direction of
/// the text around it.
pub fn is_terminal_control(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// Escapes line breaks and all other control characters, so that a text fits into a single line.
pub fn escape_controls(text: &str) -> Cow<'_, str> {
    if !text.contains(is_terminal_control) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for character in text.chars() {
        if is_terminal_control(character) {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

/// Text that is safe to write to a terminal. Its only control characters are line breaks, tabs and
/// colours.
#[derive(Debug)]
pub struct TerminalText {
    style: Style,
    text: String,
}

impl TerminalText {
    /// Creates an empty text. It can only contain colours if `style` enables them.
    pub fn new(style: Style) -> TerminalText {
        TerminalText { style, text: String::new() }
    }

    /// Appends a text and escapes its control characters, except for line breaks, tabs and the
    /// colours that Tenon itself uses. A colour does not extend to later text.
    pub fn push_str(&mut self, mut text: &str) {
        let mut is_colored = false;
        while let Some(position) = text.find(['\n', '\t', '\x1b']) {
            let (before, rest) = text.split_at(position);
            let before =
                before.strip_suffix('\r').filter(|_| rest.starts_with('\n')).unwrap_or(before);
            self.text.push_str(&escape_controls(before));
            let color = own_color_length(rest).filter(|_| self.style.has_color());
            let (control, after) = rest.split_at(color.unwrap_or(1));
            if control == "\x1b" {
                self.text.push_str(&escape_controls(control));
            } else {
                self.text.push_str(control);
            }
            if color.is_some() {
                is_colored = control != RESET;
            }
            text = after;
        }
        self.text.push_str(&escape_controls(text));
        if is_colored {
            self.text.push_str(RESET);
        }
    }

    /// Appends a line of a step's output, with a line break. It keeps all of its colours.
    pub fn push_log_line(&mut self, line: &str) {
        self.text.push_str(&remove_control_characters(line, self.style.has_color()));
        self.text.push('\n');
    }

    /// Returns the text.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Removes all text.
    pub fn clear(&mut self) {
        self.text.clear();
    }
}

/// Returns the length of the escape sequence at the beginning of a text, if it only selects a font
/// weight, an underline or a text colour. Such a sequence cannot hide text.
fn own_color_length(text: &str) -> Option<usize> {
    let rest = text.strip_prefix("\x1b[")?;
    let length = rest.bytes().take_while(|byte| byte.is_ascii_digit() || *byte == b';').count();
    let is_own = |code: &str| matches!(code.parse::<u8>(), Ok(0..=2 | 4 | 31..=36 | 91..=96));
    (rest[length..].starts_with('m') && rest[..length].split(';').all(is_own)).then_some(length + 3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_line_breaks_tabs_and_own_colors_are_kept() {
        for (text, color, expected) in [
            ("a\tä\r\nb\n", false, "a\tä\nb\n"),
            ("a\rb\x07\x7f", true, r"a\rb\u{7}\u{7f}"),
            ("\x1b]0;title\u{9c}\u{9b}2J", true, r"\u{1b}]0;title\u{9c}\u{9b}2J"),
            ("gpj.\u{202e}exe\u{2066}", true, r"gpj.\u{202e}exe\u{2066}"),
            ("\x1b[1;31mred\x1b[0m", true, "\x1b[1;31mred\x1b[0m"),
            ("\x1b[31mred", true, "\x1b[31mred\x1b[0m"),
            ("\x1b[31mred", false, r"\u{1b}[31mred"),
            ("\x1b[8mhidden\x1b[2J\x1b[", true, r"\u{1b}[8mhidden\u{1b}[2J\u{1b}["),
        ] {
            let mut safe = TerminalText::new(Style::new(color));
            safe.push_str(text);
            assert_eq!(safe.as_str(), expected, "{text:?}");
        }
    }
}
