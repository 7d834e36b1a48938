//! Authentication and authorisation in a cluster: the certificate authority, certificates, tokens,
//! roles, and the replicated record of all of them.
//!
//! This crate does no network I/O. It only reads random numbers, and the files in which a
//! coordinator or agent stores its certificate ([`files`]). The module [`tls`] creates TLS
//! configurations for other crates.
//!
//! The replicated record contains no secrets: it has only hashes of tokens, and the authority's
//! private key is encrypted by the caller.

#![forbid(unsafe_code)]

mod api_token;
mod authority;
mod certificate;
pub mod codes;
mod error;
mod expiry;
pub mod files;
mod grants;
mod identity;
mod people;
mod pools;
mod public;
mod random;
mod reset;
mod role;
mod state;
pub mod tls;
mod token;

pub use api_token::{ApiToken, TokenOwner};
pub use authority::{Authority, SigningRequest};
pub use certificate::{COORDINATOR, Certificate, Subject};
pub use error::{Error, Result};
pub use expiry::CertificateExpiries;
pub use grants::{Grants, Scope};
pub use identity::{Identity, SharedIdentity};
pub use people::{LOGIN_TIMEOUT_MS, NewSession, PendingLogin, PeopleChange, Person};
pub use pools::{
    POOL_LABEL, PoolAgent, PoolChange, PoolJoin, PoolLimits, PoolToken, Pools, is_pool_serial,
    parse_network,
};
pub use public::PublicCertificate;
pub use random::bytes as random_bytes;
pub use reset::AdminReset;
pub use role::{Grant, Role, UnknownRole};
pub use state::{
    AgentCertificates, AuthorityRecord, Change, ChangeError, ChangeResult, JoinToken, JoinTokenUse,
    Trust,
};
pub use token::{Fingerprint, Secret, SecretHash, Token, TokenKind};

/// A time in milliseconds since the Unix epoch.
pub type Millis = i64;
