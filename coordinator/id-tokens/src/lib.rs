//! ID tokens for steps: their claims, the signing keys and the OpenID Connect discovery documents.
//!
//! This crate has no clock and no network access. All times are in seconds since 1970.

#![forbid(unsafe_code)]

mod claims;
pub mod codes;
mod issuer;
mod key;

pub use claims::AttemptIdentity;
pub use issuer::{DISCOVERY_PATH, Issuer, KEY_SET_PATH, KeyState, SignedToken};
pub use key::{Algorithm, SigningKey};

/// The reason why a setting or key is invalid, or why a token cannot be issued.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The URL cannot be used as the issuer.
    #[error(
        "invalid issuer URL; it must begin with https:// or http://, and must not contain a user \
         name, a query or spaces"
    )]
    InvalidUrl,
    /// The private key cannot be used.
    #[error(
        "the private key cannot sign ID tokens; use an unencrypted PEM file with an RSA key of \
         2048, 3072 or 4096 bits, or with a P-256 key in PKCS #8 format"
    )]
    InvalidKey,
    /// The cluster would have to generate an RSA key.
    #[error(
        "the current key is an RSA key, and the cluster cannot generate RSA keys; supply the new \
         key with `tenon id-tokens rotate --key-file FILE`"
    )]
    RsaKeyNeeded,
    /// The cluster has no issuer URL.
    #[error(
        "this cluster does not issue ID tokens; an admin can enable them with `tenon id-tokens \
         set --issuer URL`"
    )]
    NoIssuer,
    /// The run belongs to a pull request from a fork of the named repository.
    #[error(
        "pull requests from forks get no ID tokens and no external secrets; an admin can allow \
         them with `tenon id-tokens set --allow-forks {0}`"
    )]
    Fork(String),
    /// A listener has started the run for a pull request from a fork.
    #[error(
        "pull requests from forks get no ID tokens and no external secrets; an admin can allow \
         them only for a repository, not for a listener"
    )]
    ForkOfListener,
    /// The cryptography library has failed, for example because it got no random numbers.
    #[error("cannot generate a key or a signature for ID tokens")]
    Cryptography,
}

impl Error {
    /// Returns the stable code of the error in the API.
    pub fn code(&self) -> &'static str {
        match self {
            Error::InvalidUrl => codes::INVALID_ISSUER,
            Error::InvalidKey | Error::RsaKeyNeeded => codes::INVALID_KEY,
            Error::NoIssuer => codes::CONFLICT_NO_ISSUER,
            Error::Fork(_) | Error::ForkOfListener => codes::DENIED_FORK,
            Error::Cryptography => codes::INTERNAL_CRYPTOGRAPHY,
        }
    }
}
