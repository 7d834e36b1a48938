//! Lists the forms in which programs write a complete text: unchanged, in base64, and escaped for
//! URLs, JSON and XML.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};

use super::match_scope::{MIN_LENGTH, MIN_LENGTH_ANYWHERE, MatchScope};

/// The lengths of lines in the base64 output of the programs `base64` and `openssl`.
const BASE64_LINE_LENGTHS: [usize; 2] = [76, 64];
/// Maximum length in bytes of a secret text whose URL-encoded form is masked too.
const MAX_URL_TEXT_LENGTH: usize = 4 << 10;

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
        add(url_escape(text, b"0123456789ABCDEF", false));
        add(url_escape(text, b"0123456789abcdef", false));
        add(url_escape(text, b"0123456789ABCDEF", true));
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
    let escape = |part: &[u8]| url_escape(part, b"0123456789ABCDEF", false);
    text.split(|byte| *byte == b'/').map(escape).collect::<Vec<_>>().join(&b'/')
}

fn url_escape(text: &[u8], digits: &[u8; 16], plus_for_space: bool) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(text.len());
    for &byte in text {
        if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
            escaped.push(byte);
        } else if byte == b' ' && plus_for_space {
            escaped.push(b'+');
        } else {
            let (high, low) = (usize::from(byte >> 4), usize::from(byte & 15));
            escaped.extend([b'%', digits[high], digits[low]]);
        }
    }
    escaped
}
