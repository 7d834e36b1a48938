//! Decides whether a secret text is masked anywhere, only as a whole word, or not at all.
//!
//! Secrets also contain normal settings. Masking `5432` or `test` inside other words would protect
//! nothing, and make the output unreadable.

/// Minimum length in bytes of a secret text that is masked. Shorter texts would match too much
/// normal output.
pub const MIN_LENGTH: usize = 4;

/// Minimum length in bytes of a secret text that is also masked inside words. Shorter texts are
/// only masked as whole words.
pub const MIN_LENGTH_ANYWHERE: usize = 8;
/// Like [`MIN_LENGTH_ANYWHERE`], but for secrets that mix letters and digits. These rarely occur
/// inside normal words.
const MIN_MIXED_LENGTH_ANYWHERE: usize = 6;

/// Texts that are often in Secrets, but are not secret: switches such as `true`, log levels and
/// local addresses. They are never masked.
const NEVER_MASKED: [&str; 37] = [
    "true",
    "false",
    "yes",
    "no",
    "null",
    "nil",
    "none",
    "on",
    "off",
    "enable",
    "enabled",
    "disable",
    "disabled",
    "default",
    "undefined",
    "auto",
    "always",
    "never",
    "require",
    "required",
    "prefer",
    "latest",
    "trace",
    "debug",
    "info",
    "warn",
    "warning",
    "error",
    "http",
    "https",
    "utf8",
    "utf-8",
    "localhost",
    "127.0.0.1",
    "0.0.0.0",
    "::1",
    "example.com",
];

/// Long words that are often in Secrets, but also in normal output. They are only masked as whole
/// words.
const COMMON_WORDS: [&str; 21] = [
    "administrator",
    "anonymous",
    "application",
    "changeme",
    "container",
    "database",
    "develop",
    "development",
    "external",
    "frontend",
    "integration",
    "internal",
    "kubernetes",
    "password",
    "postgres",
    "postgresql",
    "production",
    "registry",
    "repository",
    "sandbox",
    "username",
];

/// Whether a secret text is masked anywhere in the output, or only as a whole word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MatchScope {
    /// The text is masked anywhere, even inside words.
    Anywhere,
    /// The text is only masked where no letter, digit, `_` or `-` is next to it.
    WholeWord,
}

impl MatchScope {
    /// Returns where a secret text is masked, or `None` if it is not masked at all. The text must
    /// have no white space around it.
    pub fn for_text(text: &[u8]) -> Option<MatchScope> {
        if text.len() < MIN_LENGTH || is_never_masked(text) {
            return None;
        }
        let is_common =
            COMMON_WORDS.iter().any(|common| text.eq_ignore_ascii_case(common.as_bytes()));
        let is_word = is_common || is_short(text) || is_address(text);
        Some(if is_word { MatchScope::WholeWord } else { MatchScope::Anywhere })
    }

    /// Returns true if this scope allows masking the match at `start..end` in `bytes`. `before` is
    /// the output byte that precedes `bytes`.
    pub fn allows_match(self, before: Option<u8>, bytes: &[u8], start: usize, end: usize) -> bool {
        let before = start.checked_sub(1).map_or(before, |at| bytes.get(at).copied());
        let after = bytes.get(end).copied();
        self == MatchScope::Anywhere || ![before, after].into_iter().flatten().any(is_word_byte)
    }
}

/// Returns true if a text may be secret, but is too short to be masked. The user then gets a
/// warning.
pub fn is_too_short(text: &[u8]) -> bool {
    !text.is_empty() && text.len() < MIN_LENGTH && !is_never_masked(text)
}

fn is_short(text: &[u8]) -> bool {
    let has = |kind: fn(&u8) -> bool| text.iter().any(kind);
    let is_mixed = has(u8::is_ascii_alphabetic) && has(u8::is_ascii_digit);
    text.len() < if is_mixed { MIN_MIXED_LENGTH_ANYWHERE } else { MIN_LENGTH_ANYWHERE }
}

/// Returns true for IP addresses and version numbers. They are only masked as whole words, because
/// `10.0.0.1` is also part of `10.0.0.12`.
fn is_address(text: &[u8]) -> bool {
    text.contains(&b'.') && text.iter().all(|byte| byte.is_ascii_digit() || b".:".contains(byte))
}

fn is_never_masked(text: &[u8]) -> bool {
    NEVER_MASKED.iter().any(|harmless| text.eq_ignore_ascii_case(harmless.as_bytes()))
}

/// Returns true if the byte is part of a word: a letter, a digit, `_`, `-` or a part of a non-ASCII
/// character.
fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-' || !byte.is_ascii()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_common_texts_have_a_limited_scope() {
        for text in ["true", "No", "NULL", "off", "localhost", "info", "abc", "7", ""] {
            assert_eq!(MatchScope::for_text(text.as_bytes()), None, "{text}");
        }
        for text in ["test", "5432", "ab12", "summer", "Postgres", "10.0.0.5", "1234567", "a b c"] {
            assert_eq!(
                MatchScope::for_text(text.as_bytes()),
                Some(MatchScope::WholeWord),
                "{text}"
            );
        }
        for text in ["hunter2", "made-up-password", "12345678", "correcthorse", "s3cr3t"] {
            assert_eq!(MatchScope::for_text(text.as_bytes()), Some(MatchScope::Anywhere), "{text}");
        }
        assert!(is_too_short(b"abc") && !is_too_short(b"no") && !is_too_short(b""));
    }

    #[test]
    fn whole_words_are_detected() {
        for (text, expected) in [
            ("test", true),
            ("a test.", true),
            ("/test?x", true),
            ("latest", false),
            ("tests", false),
            ("unit-test", false),
            ("test_db", false),
            ("testé", false),
        ] {
            let start = text.find("test").unwrap();
            let found = MatchScope::WholeWord.allows_match(None, text.as_bytes(), start, start + 4);
            assert_eq!(found, expected, "{text}");
            assert!(MatchScope::Anywhere.allows_match(None, text.as_bytes(), start, start + 4));
        }
        assert!(!MatchScope::WholeWord.allows_match(Some(b'a'), b"test", 0, 4));
    }
}
