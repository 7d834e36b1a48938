//! Decodes the values of a Secret like Kubernetes.
//!
//! Values in `data` are base64, values in `stringData` are plain text and take precedence. Errors
//! contain the name of the key, but never a value.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{GeneralPurpose, PAD};

use crate::k8s::Secret;

/// Like Go's decoder, this one ignores the unused bits of the last character.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&STANDARD, PAD.with_decode_allow_trailing_bits(true));

/// The error for a Secret that contains invalid base64 in `data`. It never contains the value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidBase64 {
    /// The name of the Secret with the invalid value.
    pub secret: String,
    /// The key of the invalid value in `data`.
    pub key: String,
    /// The byte offset of the first invalid character in the value.
    pub at: usize,
}

impl std::fmt::Display for InvalidBase64 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Secret \"{}\": data.{}: illegal base64 data at input byte {}; use stringData for plain text",
            self.secret, self.key, self.at
        )
    }
}

impl std::error::Error for InvalidBase64 {}

/// Returns the decoded values of a Secret by their keys. If `data` and `stringData` contain the
/// same key, the value in `stringData` is used.
pub fn values(secret: &Secret) -> Result<BTreeMap<String, Vec<u8>>, InvalidBase64> {
    let mut values = BTreeMap::new();
    for (key, text) in &secret.data {
        let value = decode_base64(text).map_err(|at| InvalidBase64 {
            secret: secret.metadata.name.clone(),
            key: key.clone(),
            at,
        })?;
        values.insert(key.clone(), value);
    }
    for (key, text) in &secret.string_data {
        values.insert(key.clone(), text.clone().into_bytes());
    }
    Ok(values)
}

/// Decodes a base64 text with padding. Line breaks are ignored, as in Kubernetes. If the text is
/// invalid, the error is the byte offset of the first invalid character.
pub fn decode_base64(text: &str) -> Result<Vec<u8>, usize> {
    BASE64.decode(text.replace(['\r', '\n'], "")).map_err(|_| find_invalid_offset(text))
}

/// Returns the offset that Kubernetes reports for an invalid base64 text: that of the first
/// character which is neither a digit nor the padding of the digits. The errors of the crate
/// `base64` can point to other characters.
fn find_invalid_offset(text: &str) -> usize {
    let symbols = || text.char_indices().filter(|(_, c)| !matches!(c, '\r' | '\n'));
    let digits = symbols().take_while(|(_, c)| STANDARD.as_str().contains(*c)).count();
    let max_padding = if digits % 4 >= 2 { 4 - digits % 4 } else { 0 };
    let padding = symbols().skip(digits).take(max_padding).take_while(|(_, c)| *c == '=').count();
    symbols().nth(digits + padding).map_or(text.len(), |(at, _)| at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn string_data_overrides_data() {
        let secret = Secret {
            data: [("a".to_owned(), "b2xk".to_owned()), ("b".to_owned(), "eA==\n".to_owned())]
                .into(),
            string_data: [("a".to_owned(), "new".to_owned())].into(),
            ..Secret::default()
        };
        let values = values(&secret).unwrap();
        assert_eq!(values["a"], b"new");
        assert_eq!(values["b"], b"x");
    }

    #[test]
    fn base64_is_decoded_like_in_go() {
        for (text, expected) in [
            ("", Ok(&b""[..])),
            ("Zg==", Ok(b"f")),
            ("Zm8=", Ok(b"fo")),
            ("Zm9v", Ok(b"foo")),
            ("Zm\n9v\r\n", Ok(b"foo")),
            ("Zh=\n=", Ok(b"f")),
            ("Zm\n9v Zg==", Err(5)),
            ("a b!?", Err(1)),
            ("Zg=a", Err(3)),
            ("Zg=", Err(3)),
            ("Zg", Err(2)),
            ("Z", Err(1)),
            ("Zm9v!", Err(4)),
            ("Zg==Zg==", Err(4)),
            ("====", Err(0)),
        ] {
            assert_eq!(decode_base64(text).as_deref(), expected.as_ref().copied(), "{text:?}");
        }
    }
}
