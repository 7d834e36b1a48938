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
/// Maximum estimated memory of a parsed JSON response in bytes.
const MAX_JSON_MEMORY: usize = 64 << 20;
/// The estimated memory of a parsed JSON object in bytes.
const OBJECT_MEMORY: usize = 640;
/// The estimated memory of any other parsed JSON value in bytes.
const VALUE_MEMORY: usize = 128;

/// Returns an error if a JSON response would need too much memory after parsing.
fn check_json_memory(json: &[u8]) -> Result<()> {
    let memory = json.iter().map(|byte| match *byte {
        b'{' => OBJECT_MEMORY,
        b'[' | b',' => VALUE_MEMORY,
        _ => 0,
    });
    if memory.sum::<usize>() <= MAX_JSON_MEMORY {
        return Ok(());
    }
    let limit = MAX_JSON_MEMORY >> 20;
    let message =
        format!("the values in the response of the server exceed the limit of {limit} MiB");
    Err(Error::new(ErrorKind::Unusable, message))
}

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

pub(crate) fn sha256(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_with_too_many_objects_are_refused() {
        assert!(check_json_memory("{},".repeat(1_000).as_bytes()).is_ok());
        assert!(check_json_memory("{},".repeat(100_000).as_bytes()).is_err());
    }
}
