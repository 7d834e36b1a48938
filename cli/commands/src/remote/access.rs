//! The credentials with which this process connects to clusters. They are set once at the start,
//! because every command may need them.

use std::path::Path;
use std::sync::OnceLock;

use tenon_client::Access;

use crate::exit::{Exit, Failure};
use crate::{input, login};

static ACCESS: OnceLock<Access> = OnceLock::new();

/// Stores the credentials from `--token` and `--ca`, so that all later connections use them.
/// Without `--token`, uses the token that `tenon login` has saved for `server`.
pub fn set_access(
    token: Option<&str>,
    ca: Option<&Path>,
    server: Option<&str>,
) -> Result<(), Failure> {
    let token = token.filter(|token| !token.trim().is_empty()).map(str::to_owned);
    let token = token.or_else(|| login::saved_token(server));
    let authority = match ca {
        Some(path) => Some(input::read_text(path).map_err(|error| {
            Failure::new(Exit::Usage, format!("cannot read {}: {error}", path.display()))
        })?),
        None => None,
    };
    let access = Access::of_user(token.as_deref(), authority.as_deref())?;
    // This function is only called once, so that the value cannot be set already.
    let _ = ACCESS.set(access);
    Ok(())
}

/// Returns the credentials for connections to clusters.
pub fn access() -> Access {
    ACCESS.get().cloned().unwrap_or_default()
}
