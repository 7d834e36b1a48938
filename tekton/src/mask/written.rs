//! Lists the forms in which programs write a complete text: unchanged, in base64, and escaped for
//! URLs, JSON and XML.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

use super::match_scope::{MIN_LENGTH, MIN_LENGTH_ANYWHERE, MatchScope};

/// The lengths of lines in the base64 output of the programs `base64` and `openssl`.
const BASE64_LINE_LENGTHS: [usize; 2] = [76, 64];
/// Maximum length in bytes of a secret text whose URL-encoded form is masked too.
const MAX_URL_TEXT_LENGTH: usize = 4 << 10;
/// The characters that programs escape in a part of a URL.
const URL_ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Calls `add` with each form in which programs write a secret text, such as base64 or JSON.
pub fn forms(text: &[u8], scope: MatchScope, add: &mut dyn FnMut(Vec<u8>)) {
    add(text.to_vec());
    // `echo "$SECRET" | base64` encodes a line break at the end too.
    for whole in [text, &[text, b"\n"].concat()] {
        add(STANDARD.encode(whole).into_bytes());
        add(STANDARD_NO_PAD.encode(whole).into_bytes());
    }
    // For short texts, parts of a longer base64 string would match too often.
    if scope == MatchScope::Anywhere {
        base64_inside(text, add);
    }
    if text.len() <= MAX_URL_TEXT_LENGTH {
        let escaped = percent_encode(text, URL_ESCAPED).to_string();
        add(escaped.as_bytes().to_vec());
        add(lower_case_escapes(&escaped));
        add(escaped.replace("%20", "+").into_bytes());
    }
    if let Ok(text) = std::str::from_utf8(text) {
        let json = serde_json::Value::from(text).to_string();
        let json = &json[1..json.len() - 1];
        add(json.as_bytes().to_vec());
        // Go escapes these characters in JSON.
        let marks = [("&", "\\u0026"), ("<", "\\u003c"), (">", "\\u003e")];
        let go = marks.iter().fold(json.to_owned(), |text, (mark, code)| text.replace(mark, code));
        add(go.into_bytes());
        for xml in [quick_xml::escape::escape(text), quick_xml::escape::partial_escape(text)] {
            if let Cow::Owned(xml) = xml {
                add(xml.into_bytes());
            }
        }
    }
}

/// Calls `add` with the base64 fragments that reveal a secret embedded in longer encoded data.
/// There are three fragments, one for each possible byte alignment.
pub fn base64_inside(text: &[u8], add: &mut dyn FnMut(Vec<u8>)) {
    for alignment in 0..3 {
        let mut padded = vec![0; alignment];
        padded.extend_from_slice(text);
        // The first and last characters also depend on neighbouring bytes, so they are omitted.
        let first = (alignment * 8).div_ceil(6);
        let last = padded.len() * 8 / 6;
        for encoded in [STANDARD_NO_PAD.encode(&padded), URL_SAFE_NO_PAD.encode(&padded)] {
            let form = &encoded.as_bytes()[first..last];
            if form.len() >= MIN_LENGTH {
                add(form.to_vec());
            }
        }
    }
}

/// Calls `add` with each line of the base64 text that programs write for a secret file.
pub fn base64_lines(file: &[u8], add: &mut dyn FnMut(Vec<u8>)) {
    let encoded = STANDARD.encode(file);
    for length in BASE64_LINE_LENGTHS.into_iter().filter(|&length| encoded.len() > length) {
        for line in encoded.as_bytes().chunks(length) {
            if MatchScope::for_text(line) == Some(MatchScope::Anywhere) {
                add(line.to_vec());
            }
        }
    }
}

/// Calls `add` with the parts into which line breaks can split a secret inside longer base64 text,
/// as in the output of `echo "user:$TOKEN" | base64`.
pub fn base64_wrapped(text: &[u8], add: &mut dyn FnMut(Vec<u8>)) {
    for alignment in 0..3 {
        let mut padded = vec![0; alignment];
        padded.extend_from_slice(text);
        let encoded = STANDARD_NO_PAD.encode(&padded);
        let first = (alignment * 8).div_ceil(6);
        let form = encoded.as_bytes().get(first..padded.len() * 8 / 6).unwrap_or_default();
        for length in BASE64_LINE_LENGTHS {
            // A line ends after a group of four characters.
            for line_end in (4..=length).step_by(4) {
                let (head, rest) = form.split_at(form.len().min(line_end - first));
                let parts = std::iter::once(head).chain(rest.chunks(length));
                for part in parts.filter(|part| part.len() >= MIN_LENGTH_ANYWHERE) {
                    add(part.to_vec());
                }
            }
        }
    }
}

/// Returns a text as Python's `urllib.parse.quote` writes it, which does not escape `/`.
pub fn url_path(text: &[u8]) -> Vec<u8> {
    const PATH_ESCAPED: &AsciiSet = &URL_ESCAPED.remove(b'/');
    percent_encode(text, PATH_ESCAPED).to_string().into_bytes()
}

/// Converts the two digits of each escape in a percent-encoded text to lower case.
fn lower_case_escapes(escaped: &str) -> Vec<u8> {
    let mut bytes = escaped.as_bytes().to_vec();
    for (at, _) in escaped.match_indices('%') {
        bytes[at + 1..at + 3].make_ascii_lowercase();
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_forms_differ_only_in_their_escapes() {
        let (text, mut found) = ("Aä/B %20~".as_bytes(), Vec::new());
        forms(text, MatchScope::Anywhere, &mut |form| found.push(form));
        for form in ["A%C3%A4%2FB%20%2520~", "A%c3%a4%2fB%20%2520~", "A%C3%A4%2FB+%2520~"] {
            assert!(found.contains(&form.as_bytes().to_vec()), "{form}");
        }
        assert_eq!(url_path(text), b"A%C3%A4/B%20%2520~");
    }
}
