//! Detects Secrets in a file, because an error message must never quote their content (invariant
//! 9). This applies to the source line, and to text that the YAML parser repeats in its messages.
//!
//! The search uses the text instead of the syntax tree, because invalid documents often have no
//! tree. In case of doubt, the whole document up to the next `---` counts as secret.

/// Number of bytes after a `kind` key to search for the word `Secret`.
const MAX_KIND_LENGTH: usize = 64;

/// Returns true if the document at the byte offset `at` contains a Secret, so that error messages
/// must not quote it.
pub(super) fn is_secret(text: &str, at: usize) -> bool {
    let document = document_around(text, at);
    // This fast check is enough for most files.
    if !document.contains("Secret") {
        return false;
    }
    document.match_indices(['k', 'K']).any(|(at, _)| {
        let Some((word, rest)) = document[at..].split_at_checked(4) else { return false };
        word.eq_ignore_ascii_case("kind") && names_secret(rest)
    })
}

/// Returns the text of the YAML document at the byte offset `at`, which ends at the next line
/// `---`.
pub(super) fn document_around(text: &str, at: usize) -> &str {
    let is_border = |line: &str| {
        let rest = line.strip_prefix("---");
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(char::is_whitespace))
    };
    let bytes = text.as_bytes();
    let line_start = |at: usize| {
        let before = bytes[..at].iter().rposition(|byte| *byte == b'\n');
        before.map_or(0, |line_break| line_break + 1)
    };
    let mut start = line_start(at.min(text.len()));
    let mut end = start;
    while start > 0 && !is_border(&text[start..]) {
        start = line_start(start - 1);
    }
    for (index, line) in text[end..].split_inclusive('\n').enumerate() {
        if index > 0 && is_border(line) {
            break;
        }
        end += line.len();
    }
    &text[start..end]
}

/// Returns true if the word `kind` is followed by the value `Secret`. `rest` is the text after it.
fn names_secret(rest: &str) -> bool {
    let rest = rest.trim_start_matches(['"', '\'', ' ', '\t']);
    let Some(value) = rest.strip_prefix(':') else { return false };
    let value: String = value.trim_start().chars().take(MAX_KIND_LENGTH).collect();
    let value = value.split(['\n', ',', '}']).next().unwrap_or_default();
    let mut words = value.split(|c: char| !c.is_alphanumeric());
    words.any(|word| matches!(word, "Secret" | "SecretList"))
}

/// Replaces all quoted parts of an error message with `***`, because they could be secret values.
pub(super) fn without_quotes(message: &str) -> String {
    let mut out = String::with_capacity(message.len());
    let mut rest = message;
    while let Some(at) = rest.find(['`', '\'', '"']) {
        let (before, quoted) = rest.split_at(at);
        let (quote, quoted) = quoted.split_at(1);
        out.push_str(before);
        let Some(end) = quoted.rfind(quote) else {
            return out + "***";
        };
        out.push_str("***");
        rest = &quoted[end + 1..];
    }
    out + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_detected_in_the_whole_document() {
        let text = "kind: Task\na: 1\n--- # next\ndata: {b: 2}\nkind: Secret\n---\nkind: ConfigMap\nc: 3\n";
        for (place, secret) in [("a: 1", false), ("b: 2", true), ("c: 3", false)] {
            assert_eq!(is_secret(text, text.find(place).unwrap()), secret, "{place}");
        }
        assert!(!is_secret("", 0) && !is_secret("kind", 4));
    }

    #[test]
    fn secrets_are_detected_in_any_notation() {
        for secret in [
            "kind: Secret",
            "Kind : 'Secret'",
            "{\"apiVersion\":\"v1\",\"kind\":\"Secret\",\"data\":{",
            "{\"kind\":\n  \"Secret\"",
            "kind: !!str Secret # x",
            "kind: List\nitems:\n- kind: Secret",
            "kind: SecretList\nitems:\n- data:",
        ] {
            assert!(is_secret(secret, 0), "{secret}");
        }
        for plain in [
            "kind: SecretX",
            "kind: Task\nname: Secret",
            "{\"kind\":\"Task\",\"a\":\"Secret\"}",
            "kind:\n",
        ] {
            assert!(!is_secret(plain, 0), "{plain}");
        }
    }

    #[test]
    fn quoted_text_is_removed() {
        for (message, expected) in [
            ("cannot decode !!str `pa`ss` as a !!int", "cannot decode !!str *** as a !!int"),
            ("unknown anchor 'pass", "unknown anchor ***"),
            ("nothing quoted", "nothing quoted"),
        ] {
            assert_eq!(without_quotes(message), expected);
        }
    }
}
