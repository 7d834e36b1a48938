//! Decodes files in UTF-8, or in UTF-16 with a byte order mark.

use std::char::REPLACEMENT_CHARACTER;

use encoding_rs::UTF_8;

use super::likely_cause::place;
use super::{Diagnostic, Source};

impl Source {
    /// Decodes the content of a YAML file, and removes its byte order mark. The error contains the
    /// position of the first invalid character.
    pub fn from_bytes(name: impl Into<String>, bytes: &[u8]) -> Result<Source, Box<Diagnostic>> {
        let (text, encoding, is_malformed) = UTF_8.decode(bytes);
        let source = Source { name: name.into(), text: text.as_ref().into() };
        // YAML forbids the null character. It results from decoding UTF-32, or UTF-16 without a
        // byte order mark.
        let is_invalid = |c| c == '\0' || is_malformed && c == REPLACEMENT_CHARACTER;
        let Some(at) = text.find(is_invalid) else { return Ok(source) };
        let message = if text[at..].starts_with('\0') {
            "the text contains a null character; the file may be in UTF-32, or in UTF-16 without a byte order mark".to_owned()
        } else {
            format!("the text is not valid {} from this position", encoding.name())
        };
        Err(Box::new(Diagnostic::invalid_encoding(source, place(&text, at, 0), message)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a: é😀\u{fffd}\n";

    fn utf_16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn the_byte_order_mark_selects_the_encoding() {
        let marked = format!("\u{feff}{TEXT}");
        for bytes in [
            TEXT.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf_16(&marked, u16::to_le_bytes),
            utf_16(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(&*Source::from_bytes("a.yaml", &bytes).unwrap().text, TEXT);
        }
        assert_eq!(&*Source::from_bytes("a.yaml", b"").unwrap().text, "");
        assert_eq!(&*Source::from_bytes("a.yaml", b"a").unwrap().text, "a");
    }

    #[test]
    fn other_encodings_are_rejected() {
        let utf_32 = |to_bytes: fn(u32) -> [u8; 4]| -> Vec<u8> {
            "\u{feff}a: b\n".chars().map(u32::from).flat_map(to_bytes).collect()
        };
        for bytes in [
            utf_16("a: b\n", u16::to_le_bytes),
            utf_16(TEXT, u16::to_be_bytes),
            utf_32(u32::to_le_bytes),
            utf_32(u32::to_be_bytes),
        ] {
            let shown = Source::from_bytes("a.yaml", &bytes).unwrap_err().render(false);
            assert!(
                shown.contains("UTF-32") && shown.contains("save the file as UTF-8"),
                "{shown}"
            );
            assert!(!shown.contains('\0'), "{shown:?}");
        }
    }

    #[test]
    fn truncated_files_are_rejected() {
        let error = Source::from_bytes("a.yaml", b"\xff\xfea\0\n\0b\0c").unwrap_err();
        assert_eq!((error.span.line, error.span.column), (2, 2));
        assert!(error.message.contains("UTF-16"), "{}", error.message);
    }
}
