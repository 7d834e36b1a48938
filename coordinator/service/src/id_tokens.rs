//! Reads the stored settings and keys for ID tokens.

use tenon_fault::{Fault, Result};
use tenon_id_tokens::Issuer;
use tenon_replica::command::ID_TOKEN_ISSUER;
use tenon_replica::replica::ObjectKey;

use crate::{ReadState, stored};

/// Returns the key under which the settings are stored.
pub fn issuer_key() -> ObjectKey {
    ObjectKey::new(ID_TOKEN_ISSUER, "", "issuer")
}

/// Returns the settings and keys with their version. They are empty until an admin sets them.
pub async fn read_issuer(node: impl ReadState + 'static) -> Result<(Issuer, u64)> {
    let Some(stored) = stored::read::<Issuer>(node, issuer_key()).await? else {
        return Ok((Issuer::default(), 0));
    };
    let unreadable = || Fault::internal("cannot parse the stored settings for ID tokens");
    Ok((stored.value.ok_or_else(unreadable)?, stored.version))
}
