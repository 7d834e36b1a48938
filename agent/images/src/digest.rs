//! SHA-256 digests, which identify manifests, configurations and layers.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{Error, Result};

const PREFIX: &str = "sha256:";

/// A valid digest: `sha256:` and 64 lowercase hexadecimal digits. It is safe to use in file names
/// and URLs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Digest(String);

impl Digest {
    /// Returns `None` if the text is not a valid digest.
    pub(crate) fn parse(text: &str) -> Option<Digest> {
        Digest::from_hex(text.strip_prefix(PREFIX)?)
    }

    /// Returns `None` if the text does not consist of 64 lowercase hexadecimal digits.
    pub(crate) fn from_hex(hex: &str) -> Option<Digest> {
        let is_hex = hex.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        (is_hex && hex.len() == 64).then(|| Digest(format!("{PREFIX}{hex}")))
    }

    pub(crate) fn compute(bytes: impl AsRef<[u8]>) -> Digest {
        Digest::finish(Sha256::new_with_prefix(bytes))
    }

    pub(crate) fn finish(hasher: Sha256) -> Digest {
        Digest(format!("{PREFIX}{}", hex::encode(hasher.finalize())))
    }

    pub(crate) fn hex(&self) -> &str {
        &self.0[PREFIX.len()..]
    }

    /// Returns an error if `actual` differs from this digest. `subject` names the checked data.
    pub(crate) fn verify(&self, actual: &Digest, subject: &str) -> Result<()> {
        if self == actual {
            return Ok(());
        }
        Err(Error::invalid(format!("{subject} has the digest {actual}, but {self} was expected"))
            .with_help("the image is damaged or was modified; push or export it again"))
    }
}

impl TryFrom<String> for Digest {
    type Error = String;

    fn try_from(text: String) -> Result<Digest, String> {
        Digest::parse(&text).ok_or_else(|| format!("{text:?} is not a SHA-256 digest"))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}
