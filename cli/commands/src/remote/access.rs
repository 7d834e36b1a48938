//! The credentials with which this process connects to clusters. They are set once at the start,
//! because every command may need them.

use std::path::Path;
use std::sync::OnceLock;

use tenon_client::Access;
use tenon_process::exit::{Exit, Failure};

use super::saved_tokens::{Credentials, saved_login};

static ACCESS: OnceLock<Access> = OnceLock::new();

/// Stores the credentials from `--token` and `--ca`, so that all later connections use them.
/// Without `--token`, uses the token and the trust that `tenon login` has saved for `server`.
pub fn set_access(
    token: Option<&str>,
    ca: Option<&Path>,
    server: Option<&str>,
) -> Result<(), Failure> {
    let credentials = match token.filter(|token| !token.trim().is_empty()) {
        Some(token) => Credentials { token: Some(token.to_owned()), ..Credentials::default() },
        None => saved_login(server).unwrap_or_default(),
    };
    let access = credentials.to_access(read_authorities(ca)?)?;
    // This function is only called once, so that the value cannot be set already.
    let _ = ACCESS.set(access);
    Ok(())
}

/// Reads the file of `--ca`.
pub fn read_authorities(ca: Option<&Path>) -> Result<Option<String>, Failure> {
    let read = |path: &Path| {
        tenon_input::read_text(path).map_err(|error| {
            Failure::new(Exit::Usage, format!("cannot read {}: {error}", path.display()))
        })
    };
    ca.map(read).transpose()
}

/// Returns the credentials for connections to clusters.
pub fn access() -> Access {
    ACCESS.get().cloned().unwrap_or_default()
}
