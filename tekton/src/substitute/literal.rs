//! Keeps text from a Git event, such as a title, from being read as a variable.
//!
//! The text passes through params into `env`, `command` and `args`, where `$(NAME)` would insert a
//! Secret. An escape sequence cannot prevent this, because other fields would show it.

/// The invisible character that follows a `$` which starts no variable. The agent removes it when
/// it expands `$(NAME)`.
pub const LITERAL_MARK: char = '\u{2060}';

/// Adds [`LITERAL_MARK`] to each `$` that could start a variable or an escape sequence.
pub fn mark_as_literal(text: &str) -> String {
    let mut marked = String::with_capacity(text.len());
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        marked.push(character);
        if character == '$' && matches!(characters.peek(), Some('(' | '$') | None) {
            marked.push(LITERAL_MARK);
        }
    }
    marked
}
