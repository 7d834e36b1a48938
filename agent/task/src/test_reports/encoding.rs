//! Decodes test reports. XML files can declare their encoding.

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

/// The number of bytes at the beginning of a test report in which an XML declaration is searched.
const MAX_DECLARATION_BYTES: usize = 200;

/// Converts a test report to text. The encoding follows from the byte order mark or the XML
/// declaration, and is UTF-8 without them.
pub fn decode(bytes: &[u8]) -> String {
    let encoding = match bytes {
        [b'<', 0, ..] => UTF_16LE,
        [0, b'<', ..] => UTF_16BE,
        _ => declared_encoding(bytes).unwrap_or(UTF_8),
    };
    // A byte order mark takes precedence.
    encoding.decode(bytes).0.into_owned()
}

/// Returns the encoding in an XML declaration such as `<?xml version="1.0" encoding="ISO-8859-1"?>`.
fn declared_encoding(bytes: &[u8]) -> Option<&'static Encoding> {
    let start = &bytes[..bytes.len().min(MAX_DECLARATION_BYTES)];
    let start = String::from_utf8_lossy(start);
    let (declaration, _) = start.trim_start().strip_prefix("<?xml")?.split_once("?>")?;
    let (_, value) = declaration.split_once("encoding")?;
    let value = value.trim_start().strip_prefix('=')?.trim_start();
    let label = value.split(['"', '\'']).nth(1)?;
    // The declaration itself is in ASCII, so the file cannot be in UTF-16.
    Encoding::for_label(label.as_bytes()).filter(|encoding| encoding.is_ascii_compatible())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_decoded_as_they_declare() {
        let report =
            |encoding: &str| format!("<?xml version='1.0' encoding='{encoding}'?><a>é</a>");
        let latin = |encoding| -> Vec<u8> {
            report(encoding).chars().map(|c| u8::try_from(u32::from(c)).unwrap()).collect()
        };
        let wide = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(bytes).collect()
        };
        let utf_16 = report("UTF-16");
        for bytes in [
            report("UTF-8").into_bytes(),
            report("unknown").into_bytes(),
            // Some tools declare UTF-16, but write UTF-8.
            utf_16.clone().into_bytes(),
            "\u{feff}<a>é</a>".to_owned().into_bytes(),
            "1..1\nok 1 é\n".to_owned().into_bytes(),
            latin("ISO-8859-1"),
            latin("windows-1252"),
            wide(&utf_16, u16::to_le_bytes),
            wide(&utf_16, u16::to_be_bytes),
            wide(&format!("\u{feff}{utf_16}"), u16::to_le_bytes),
        ] {
            let text = decode(&bytes);
            assert!(text.contains('é') && !text.contains('\u{feff}'), "{text}");
        }
        assert_eq!(decode(b""), "");
    }
}
