//! Cryptographically secure random bytes, and their hexadecimal form.

use crate::error::{Error, Result};

/// Returns `N` cryptographically secure random bytes from the operating system.
pub fn bytes<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    let provider = crate::tls::crypto_provider();
    provider.secure_random.fill(&mut bytes).map_err(|_| Error::Random)?;
    Ok(bytes)
}

/// Parses exactly `N` bytes from lower-case hexadecimal digits. Returns `None` for any other text.
pub fn unhex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let is_lower_case = !text.bytes().any(|digit| digit.is_ascii_uppercase());
    let mut bytes = [0; N];
    (is_lower_case && hex::decode_to_slice(text, &mut bytes).is_ok()).then_some(bytes)
}
