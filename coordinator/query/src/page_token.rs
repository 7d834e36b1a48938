//! Page tokens for lists of runs, of Kubernetes objects, and of records in Tekton Results.
//!
//! A token is the URL-safe Base64 form of these parts: 8 bytes of a hash of the request's
//! parameters, the 16 bytes of a run ID, and 8 bytes (big endian) for each further number.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use sha2::{Digest, Sha256};
use tenon_engine::RunId;
use ulid::Ulid;

/// A pagination cursor that marks the end of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageToken<const N: usize> {
    /// The run to which the last item on the page belongs.
    pub run: RunId,
    /// Additional list-specific cursor values, such as the sort time.
    pub numbers: [u64; N],
}

/// The reasons why a page token is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PageTokenError {
    /// The string is not a valid page token for this kind of list.
    #[error("the page token is invalid")]
    Malformed,
    /// The token was created for a request with other parameters.
    #[error("the page token belongs to a request with other filters")]
    OtherRequest,
}

impl<const N: usize> PageToken<N> {
    /// Encodes the token as a string. `parameters` are the request parameters that must stay the
    /// same across pages.
    pub fn encode(&self, parameters: &[u8]) -> String {
        let mut bytes = Sha256::digest(parameters)[..8].to_vec();
        bytes.extend(self.run.0.to_bytes());
        bytes.extend(self.numbers.iter().flat_map(|number| number.to_be_bytes()));
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Parses the text of a token. Fails if the token was created with other `parameters`.
    pub fn decode(text: &str, parameters: &[u8]) -> Result<Self, PageTokenError> {
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| PageTokenError::Malformed)?;
        let (hash, rest) = bytes.split_first_chunk::<8>().ok_or(PageTokenError::Malformed)?;
        let (run, rest) = rest.split_first_chunk::<16>().ok_or(PageTokenError::Malformed)?;
        let (numbers, []) = rest.as_chunks::<8>() else { return Err(PageTokenError::Malformed) };
        let numbers = <[[u8; 8]; N]>::try_from(numbers).map_err(|_| PageTokenError::Malformed)?;
        if hash[..] != Sha256::digest(parameters)[..8] {
            return Err(PageTokenError::OtherRequest);
        }
        let run = RunId(Ulid::from_bytes(*run));
        Ok(PageToken { run, numbers: numbers.map(u64::from_be_bytes) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_only_valid_for_the_same_list_and_parameters() {
        let token = PageToken { run: RunId(Ulid::from_parts(1, 2)), numbers: [u64::MAX, 3] };
        let text = token.encode(b"a");
        assert_eq!(PageToken::decode(&text, b"a"), Ok(token));
        assert_eq!(PageToken::<2>::decode(&text, b"b"), Err(PageTokenError::OtherRequest));
        assert_eq!(PageToken::<1>::decode(&text, b"a"), Err(PageTokenError::Malformed));
        for text in ["", "%%", "AAAA", &text[..text.len() - 2]] {
            assert_eq!(PageToken::<2>::decode(text, b"a"), Err(PageTokenError::Malformed));
        }
    }
}
