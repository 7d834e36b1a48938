//! Decodes test reports in UTF-8, or in UTF-16 with a byte order mark.

use std::borrow::Cow;

use encoding_rs::UTF_8;

/// Converts a test report to text, and returns a warning if the text is invalid. Invalid bytes are
/// replaced and not rejected, because reports include the output of tests, which can be binary.
pub fn decode(bytes: &[u8]) -> (Cow<'_, str>, Option<String>) {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    let defect = if text.contains('\0') {
        Some("it contains null characters, like UTF-16 without a byte order mark".to_owned())
    } else {
        is_malformed.then(|| format!("bytes that are not valid {} were replaced", encoding.name()))
    };
    (text, defect.map(|defect| format!("{defect}; let the tests write UTF-8")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf_16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn the_byte_order_mark_selects_the_encoding() {
        // Some tools declare UTF-16, but write UTF-8.
        let report = "<?xml version='1.0' encoding='UTF-16'?><a>é</a>";
        let marked = format!("\u{feff}{report}");
        for bytes in [
            report.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf_16(&marked, u16::to_le_bytes),
            utf_16(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes), (report.into(), None));
        }
        assert_eq!(decode(b""), ("".into(), None));
    }

    #[test]
    fn other_encodings_cause_a_warning() {
        let (text, warning) = decode(b"<?xml version='1.0' encoding='ISO-8859-1'?><a>\xe9</a>");
        assert!(text.ends_with("<a>\u{fffd}</a>"), "{text}");
        assert!(warning.unwrap().contains("not valid UTF-8"));
        let warning = decode(&utf_16("<a/>", u16::to_le_bytes)).1;
        assert!(warning.unwrap().contains("UTF-16 without a byte order mark"));
    }
}
