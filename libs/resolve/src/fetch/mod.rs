//! Fetches the objects of a plan. Each module implements one resolver.

pub(crate) mod cluster;
pub(crate) mod command;
pub(crate) mod forge;
pub(crate) mod git;
pub(crate) mod http;
pub(crate) mod hub;
mod layer;
pub(crate) mod registry;

use sha2::{Digest as _, Sha256};

use crate::error::{Error, ErrorKind, Result};

/// Maximum size of a fetched object in bytes. It is the same as in Tekton's HTTP resolver.
pub(crate) const MAX_OBJECT_SIZE: usize = 1 << 20;

pub(crate) fn too_large(what: &str) -> Error {
    Error::new(
        ErrorKind::Unusable,
        format!("{what} exceeds maximum allowed size of {MAX_OBJECT_SIZE} bytes"),
    )
}

pub(crate) fn text(bytes: Vec<u8>, what: &str) -> Result<String> {
    String::from_utf8(bytes)
        .map_err(|_| Error::new(ErrorKind::Unusable, format!("{what} is not valid UTF-8")))
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    hex(&Sha256::digest(bytes))
}
