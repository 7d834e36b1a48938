//! Decodes files in UTF-8, UTF-16 and UTF-32. The first bytes determine the encoding, as defined in
//! the YAML specification.

use std::char::{REPLACEMENT_CHARACTER, decode_utf16};

use super::likely_cause::place;
use super::{Diagnostic, Source};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Encoding {
    Utf8,
    Utf16 { little: bool },
    Utf32 { little: bool },
}

impl Encoding {
    /// Detects the text encoding of a file from its byte order mark, or from zero bytes around the
    /// first character.
    fn detect(bytes: &[u8]) -> Encoding {
        match bytes {
            [0, 0, 0xfe, 0xff, ..] | [0, 0, 0, 1..=255, ..] => Encoding::Utf32 { little: false },
            [0xff, 0xfe, 0, 0, ..] | [1..=255, 0, 0, 0, ..] => Encoding::Utf32 { little: true },
            [0xfe, 0xff, ..] | [0, 1..=255, ..] => Encoding::Utf16 { little: false },
            [0xff, 0xfe, ..] | [1..=255, 0, ..] => Encoding::Utf16 { little: true },
            _ => Encoding::Utf8,
        }
    }
}

impl Source {
    /// Decodes the content of a YAML file in UTF-8, UTF-16 or UTF-32. The error contains the
    /// position of the first invalid character.
    pub fn from_bytes(name: impl Into<String>, bytes: &[u8]) -> Result<Source, Box<Diagnostic>> {
        let encoding = Encoding::detect(bytes);
        let (text, error_offset) = match encoding {
            Encoding::Utf8 => match std::str::from_utf8(bytes) {
                Ok(text) => (text.to_owned(), None),
                Err(error) => {
                    (String::from_utf8_lossy(bytes).into_owned(), Some(error.valid_up_to()))
                }
            },
            Encoding::Utf16 { little } => {
                let units = bytes.chunks(2).map(|pair| match *pair {
                    [a, b] if little => u16::from_le_bytes([a, b]),
                    [a, b] => u16::from_be_bytes([a, b]),
                    // A single byte at the end becomes an invalid surrogate, so that truncated
                    // files are rejected.
                    _ => 0xd800,
                });
                collect(decode_utf16(units).map(Result::ok))
            }
            Encoding::Utf32 { little } => collect(bytes.chunks(4).map(|four| {
                let four = <[u8; 4]>::try_from(four).ok()?;
                let code = if little { u32::from_le_bytes(four) } else { u32::from_be_bytes(four) };
                char::from_u32(code)
            })),
        };
        let source = Source { name: name.into(), text: text.into() };
        match error_offset {
            None => Ok(source),
            Some(at) => {
                let name = match encoding {
                    Encoding::Utf8 => "UTF-8",
                    Encoding::Utf16 { .. } => "UTF-16",
                    Encoding::Utf32 { .. } => "UTF-32",
                };
                let span = place(&source.text, at, 0);
                Err(Box::new(Diagnostic::invalid_encoding(source, span, name)))
            }
        }
    }
}

/// Collects decoded characters into a string. Also returns the offset of an invalid character
/// (`None`), if there is one.
fn collect(chars: impl Iterator<Item = Option<char>>) -> (String, Option<usize>) {
    let mut text = String::new();
    let mut error_offset = None;
    for c in chars {
        if c.is_none() {
            error_offset.get_or_insert(text.len());
        }
        text.push(c.unwrap_or(REPLACEMENT_CHARACTER));
    }
    (text, error_offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_encodings_of_yaml_are_decoded() {
        let text = "a: é😀\n";
        let utf16: Vec<u16> = text.encode_utf16().collect();
        let wide = |little: bool| -> Vec<u8> {
            let bytes = |unit: &u16| if little { unit.to_le_bytes() } else { unit.to_be_bytes() };
            utf16.iter().flat_map(bytes).collect()
        };
        let wider = |little: bool| -> Vec<u8> {
            let bytes =
                |c| if little { u32::from(c).to_le_bytes() } else { u32::from(c).to_be_bytes() };
            text.chars().flat_map(bytes).collect()
        };
        for (mark, bytes) in [
            (&b""[..], text.as_bytes().to_vec()),
            (b"\xef\xbb\xbf", text.as_bytes().to_vec()),
            (b"\xff\xfe", wide(true)),
            (b"\xfe\xff", wide(false)),
            (b"\xff\xfe\0\0", wider(true)),
            (b"\0\0\xfe\xff", wider(false)),
        ] {
            for mark in [mark, b""] {
                let source = Source::from_bytes("a.yaml", &[mark, &bytes].concat()).unwrap();
                assert_eq!(source.text.trim_start_matches('\u{feff}'), text);
            }
        }
        assert_eq!(&*Source::from_bytes("a.yaml", b"").unwrap().text, "");
        assert_eq!(&*Source::from_bytes("a.yaml", b"a").unwrap().text, "a");
    }

    #[test]
    fn truncated_files_are_rejected() {
        let error_offset = Source::from_bytes("a.yaml", b"\xff\xfea\0\n\0b\0c").unwrap_err();
        assert_eq!((error_offset.span.line, error_offset.span.column), (2, 2));
        assert!(error_offset.message.contains("UTF-16"), "{}", error_offset.message);
    }
}
